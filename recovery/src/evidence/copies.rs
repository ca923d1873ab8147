//! Whether a log has replicas, and the marker of one that has none.

use std::path::Path;

use alluvium_segment::{FileKind, Io, Listing, PartitionDirName, files};

use super::recorded::shows_host;
use crate::durable::{exists, remove, write_file};
use crate::{DurableOffset, FileAction, FileError, sync_directory};

/// Whether another replica has a log's records. A program declares it, or else
/// [`assumed`](Self::assumed) decides.
///
/// | | `Sole` | `Replicated` | `Undeclared` |
/// |---|---|---|---|
/// | An append returns, by default | On disk | In the page cache | On disk |
/// | Recovery finds corruption in synced data | Keeps it | Truncates the log | Keeps it |
/// | Synced records are missing at the end | Reports them | Reuses their offsets | Reports them |
/// | High watermark at startup | The durable offset | The stored one | The stored one |
/// | A manager's disk is full | Retries | Goes offline | Retries |
/// | A checkpointed directory is missing | Reports the loss | Ignores it | Ignores it |
/// | `append_records` | Allowed | Refused | Refused |
/// | The calls of a replication protocol | Refused | Allowed | Refused |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Copies {
    /// The log can fetch lost records again, as Kafka assumes.
    Replicated,
    /// The log is the only copy of its records. A new log is one by default.
    #[doc(alias = "unreplicated", alias = "only")]
    Sole,
    /// The log exists without the marker of an only copy, so it may be either.
    Undeclared,
}

impl Copies {
    /// Returns whether the log is the only copy.
    #[must_use]
    pub const fn is_sole(self) -> bool {
        matches!(self, Self::Sole)
    }

    /// Returns whether a replica can restore what the log loses.
    #[must_use]
    pub const fn is_replicated(self) -> bool {
        matches!(self, Self::Replicated)
    }

    /// Returns how to treat the log in `dir` if its program declares nothing.
    ///
    /// A log is an only copy if its files say so, if it has no segment yet, or if no host has used
    /// it. It then has no high watermark that a replication protocol could have held back. Any
    /// other log is `Undeclared`, also on a Kafka broker's disk, where a partition can have one
    /// replica. `has_host` is for a caller that knows of a host which leaves no file.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a file cannot be examined.
    pub fn assumed(dir: &Path, has_host: bool) -> Result<Self, FileError> {
        if let Some(copies) = Self::of_partition(dir)? {
            return Ok(if copies.is_sole() { copies } else { Self::Undeclared });
        }
        let listing = Listing::read(dir).map_err(|e| FileError::io(dir, FileAction::List, e))?;
        let is_new = listing.names(FileKind::Log).next().is_none();
        Ok(if !is_new && (has_host || shows_host(dir)?) { Self::Undeclared } else { Self::Sole })
    }

    /// Returns whether the logs in a log directory have replicas, or `None` if only
    /// [`of_partition`](Self::of_partition) can tell.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the directory cannot be examined.
    pub fn of_log_dir(dir: &Path) -> Result<Option<Self>, FileError> {
        if has_any(dir, &[files::METADATA_LOG, files::BOOTSTRAP, files::CLUSTER_MARKER])? {
            return Ok(Some(Self::Replicated));
        }
        if Self::is_marked_sole(dir)? {
            return Ok(Some(Self::Sole));
        }
        if has_any(dir, &[files::META_PROPERTIES])? {
            return Ok(None);
        }
        // The released stores wrote no marker.
        Ok(Self::has_store_files(dir)?.then_some(Self::Sole))
    }

    /// Returns whether a log directory has a file that only a store creates.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the directory cannot be examined.
    pub fn has_store_files(dir: &Path) -> Result<bool, FileError> {
        let state_log = PartitionDirName::new(files::STORE_STATE_TOPIC, 0).to_string();
        Ok(has_any(dir, &[files::RESERVE, &state_log])? || has_any(dir, &files::JOURNAL)?)
    }

    /// Returns whether the log in `dir` is replicated or the only copy, or `None` if its files
    /// allow both. The parent of `dir` must be its log directory: `docs/reference/node.md#copies`.
    ///
    /// A cluster's files decide first, then the only-copy marker, then `meta.properties`, and last
    /// the files that only a store or an only copy writes.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a file cannot be examined.
    pub fn of_partition(dir: &Path) -> Result<Option<Self>, FileError> {
        let log_dir = dir.parent().unwrap_or(dir);
        if let Some(copies) = Self::of_log_dir(log_dir)? {
            return Ok(Some(copies));
        }
        if Self::is_marked_sole(dir)? {
            return Ok(Some(Self::Sole));
        }
        if has_any(log_dir, &[files::META_PROPERTIES])? {
            // Our standalone broker also formats its directories.
            return Ok((!has_any(log_dir, &[files::BROKER_TOPICS])?).then_some(Self::Replicated));
        }
        // Only an only copy writes this file, and a crash leaves it behind.
        Ok(has_any(dir, &[files::DURABLE_OFFSET])?.then_some(Self::Sole))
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
    /// `Undeclared` changes nothing.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a system call fails.
    pub fn record(self, io: &Io, dir: &Path) -> Result<(), FileError> {
        if self.is_replicated() {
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

/// Returns whether `dir` has one of the names. A dangling symlink counts, because its target may be
/// on an unmounted disk.
pub(super) fn has_any(dir: &Path, names: &[&str]) -> Result<bool, FileError> {
    for name in names {
        if exists(&dir.join(name))? {
            return Ok(true);
        }
    }
    Ok(false)
}
