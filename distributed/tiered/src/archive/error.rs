//! Errors of backup and restore.

use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;

use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::repair::RepairError;
use alluvium_log_manager::repair::install::InstallError;
use alluvium_log_manager::{LogError, Offset};
use alluvium_recovery::FileError;
use alluvium_segment::LockError;

use crate::TieredError;

/// An error from backing up, reading or restoring a partition. It never contains credentials.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// No segment holds a range of offsets inside the log.
    #[error("{url} has a gap: no segment holds offsets {}..{}", offsets.start, offsets.end)]
    Gap {
        /// The partition's URL.
        url: String,
        /// The missing offsets.
        offsets: Range<Offset>,
    },
    /// The broker changed the partition during every attempt to copy it.
    #[error("{} kept changing; run the backup again to resume", .0.display())]
    Changed(PathBuf),
    /// The operation is impossible or unsafe.
    #[error("{subject}: {reason}")]
    Refused {
        /// The URL or path.
        subject: String,
        /// The cause.
        reason: String,
    },
    /// A request failed, or an object or segment is missing or corrupt.
    #[error(transparent)]
    Tiered(#[from] TieredError),
    /// The source partition cannot be read.
    #[error(transparent)]
    Source(#[from] RepairError),
    /// A state file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The destination is in use.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The restored log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A topic config is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The source partition has lost records.
    #[error("{0}; `alluvium salvage` accepts the loss")]
    Missing(MissingOffsets),
    /// The partition does not fit the destination.
    #[error(transparent)]
    Install(InstallError),
}

impl From<InstallError> for ArchiveError {
    fn from(error: InstallError) -> Self {
        match error {
            InstallError::Exists(path) => Self::refused(
                path.display(),
                "already exists; --replace keeps it under another name",
            ),
            InstallError::Lock(error) => Self::Lock(error),
            InstallError::File(error) => Self::File(error),
            InstallError::Log(error) => Self::Log(error),
            error => Self::Install(error),
        }
    }
}

impl ArchiveError {
    /// Returns the URL or path of the missing or corrupt data, or `None` for any other failure.
    #[must_use]
    pub fn damaged(&self) -> Option<&str> {
        match self {
            Self::Gap { url: object, .. }
            | Self::Tiered(TieredError::Missing { object } | TieredError::Corrupt { object, .. }) => {
                Some(object)
            }
            Self::Missing(missing) => Some(&missing.partition),
            _ => None,
        }
    }

    pub(super) fn refused(subject: impl Display, reason: impl Into<String>) -> Self {
        Self::Refused { subject: subject.to_string(), reason: reason.into() }
    }
}
