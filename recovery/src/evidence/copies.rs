//! Whether a log has replicas, and the marker of one that has none.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;

use alluvium_segment::{Io, PartitionDirName, files};

use super::recorded::{dir_name, stored_config};
use crate::durable::{exists, remove, write_file};
use crate::{DurableOffset, FileAction, FileError, Properties, sync_directory};

/// Whether another replica has a log's records. [`Copies::of_partition`] reads it from a disk.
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
    #[doc(hidden)]
    pub fn has_store_files(dir: &Path) -> Result<bool, FileError> {
        let state_log = PartitionDirName::new(files::STORE_STATE_TOPIC, 0).to_string();
        Ok(has_any(dir, &[files::RESERVE, &state_log])? || has_any(dir, &files::JOURNAL)?)
    }

    /// Returns whether the log in `dir` is replicated or the only copy, or `None` if its files
    /// allow both. The parent of `dir` must be its log directory: `docs/reference/node.md#copies`.
    ///
    /// A cluster's files decide first, then the only-copy marker, then `meta.properties`, and last
    /// the traces of a store or of an only copy. A log without any of these is replicated.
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
            return Ok(Some(Self::Replicated));
        }
        // Only an only copy writes this file, and a crash leaves it behind.
        if has_any(dir, &[files::DURABLE_OFFSET])? {
            return Ok(Some(Self::Sole));
        }
        let is_tracked = has_any(dir, &[files::FIRST_SEGMENT])?;
        let is_standalone = has_any(dir, &[files::LOG_STATE])? && !files::is_managed(log_dir);
        // Every log of a store is partition 0, and has a stored config.
        let is_like_store = !is_standalone
            && dir_name(dir).is_none_or(|name| name.partition == 0)
            && has_any(dir, &[files::STORED_CONFIG])?;
        if is_like_store && stored_config(dir)?.as_ref().is_some_and(has_store_defaults) {
            return Ok(Some(Self::Sole));
        }
        let is_unclear = is_tracked
            || (is_like_store && !has_any(dir, &[files::PARTITION_METADATA, files::LOG_STATE])?);
        Ok((!is_unclear).then_some(Self::Replicated))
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

/// Returns whether a config has at least two of the defaults in which a store differs from Kafka.
/// The stored config is synced, and every backup has it.
fn has_store_defaults(config: &Properties) -> bool {
    let defaults =
        [("flush.ms", "1000"), ("max.message.bytes", "16777216"), ("file.delete.delay.ms", "0")];
    defaults.into_iter().filter(|(key, value)| config.value(key) == Some(value)).count() >= 2
}

/// Returns whether `dir` has one of the names. A dangling symlink counts, because its target may be
/// on an unmounted disk.
pub(super) fn has_any(dir: &Path, names: &[&str]) -> Result<bool, FileError> {
    for path in names.iter().map(|name| dir.join(name)) {
        match path.symlink_metadata() {
            Ok(_) => return Ok(true),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => {}
            Err(error) => return Err(FileError::io(&path, FileAction::Open, error)),
        }
    }
    Ok(false)
}
