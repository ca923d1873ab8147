//! Whether a log has replicas, and the marker of one that has none.

use std::path::Path;

use alluvium_segment::{Io, files};

use crate::durable::{exists, remove, write_file};
use crate::{DurableOffset, FileError, sync_directory};

/// Whether another replica has a log's records. `PartitionPath::copies` in `alluvium-node` resolves
/// it from a disk.
///
/// | | `Replicated` | `Sole` |
/// |---|---|---|
/// | Recovery finds corruption in synced data | Truncates the log | Keeps it, and later records |
/// | Synced records are missing at the end | Reuses their offsets | Reports and skips them |
/// | High watermark at startup | The stored one | The durable offset |
/// | A checkpointed directory is missing | Ignored | Reported as a lost log |
/// | After each sync | Nothing | Stores the [`DurableOffset`] |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Copies {
    /// The log can fetch lost records again, as Kafka assumes.
    #[default]
    Replicated,
    /// The log is the only copy of its records, as in a store.
    #[doc(alias = "unreplicated", alias = "only")]
    Sole,
}

impl Copies {
    /// Returns whether the log is the only copy.
    #[must_use]
    pub const fn is_sole(self) -> bool {
        matches!(self, Self::Sole)
    }

    /// Returns `Sole` if `is_sole`, and otherwise `Replicated`.
    #[must_use]
    pub const fn sole_if(is_sole: bool) -> Self {
        if is_sole { Self::Sole } else { Self::Replicated }
    }

    /// Returns whether a log directory or partition directory is marked as the only copy.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if that cannot be determined.
    pub fn is_marked_sole(dir: &Path) -> Result<bool, FileError> {
        exists(&dir.join(files::ONLY_COPY))
    }

    /// Durably creates or removes the marker of a log directory or partition directory.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a system call fails.
    pub fn record(self, io: &Io, dir: &Path) -> Result<(), FileError> {
        if !self.is_sole() {
            // A replicated log never writes this file, so it counts as a marker too.
            DurableOffset::remove(io, dir)?;
        }
        let marker = dir.join(files::ONLY_COPY);
        match (self, exists(&marker)?) {
            (Self::Sole, false) => write_file(io, &marker, &[], false)?,
            (Self::Replicated, true) => remove(io, &marker)?,
            _ => return Ok(()),
        }
        sync_directory(io, dir)
    }
}
