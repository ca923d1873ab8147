//! Reads everything that a partition directory and its log directory record about a log.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_segment::{Io, PartitionDir, PartitionDirName, files};

use super::copies::has_any;
use super::offsets::read_checkpoint;
use super::{Copies, Evidence, StoredOffsets};
use crate::{CheckpointKind, FileAction, FileError, Properties};

/// What is recorded on disk about a log that is not open.
///
/// [`load`](crate::load) and offline compaction use it for each option that their caller has not
/// set. `Log` and `LogManager` call the same readers, with checkpoints that they have cached.
///
/// # Examples
///
/// ```
/// use alluvium_recovery::evidence::Recorded;
/// use alluvium_recovery::{Copies, Io};
///
/// let (log_dir, io) = (tempfile::tempdir()?, Io::new());
/// let dir = log_dir.path().join("orders-0");
/// std::fs::create_dir(&dir)?;
/// Copies::Sole.record(&io, log_dir.path())?;
/// assert_eq!(Recorded::read(&io, &dir)?.copies, Some(Copies::Sole));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recorded {
    /// The partition directory, as its log directory lists it.
    pub path: PathBuf,
    /// The result of [`Copies::of_partition`].
    pub copies: Option<Copies>,
    /// The offsets in the checkpoints and the state file.
    pub offsets: StoredOffsets,
    /// The content of the other side files.
    pub evidence: Evidence,
    /// Whether records below the first local segment may be in remote storage.
    pub may_be_tiered: bool,
    /// Whether a `Log`, a manager or a broker has used the log.
    pub has_host: bool,
}

impl Recorded {
    /// Reads the files of the partition directory `dir` and of its log directory.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a file is unreadable. A corrupt file only loses its content.
    pub fn read(io: &Io, dir: &Path) -> Result<Self, FileError> {
        let path =
            PartitionDir::listed_path(dir).map_err(|e| FileError::io(dir, FileAction::List, e))?;
        let log_dir = path.parent().unwrap_or(&path);
        let key = StoredOffsets::checkpoint_key(&path).filter(|_| files::is_managed(log_dir));
        let mut entries = HashMap::new();
        if let Some(key) = &key {
            for kind in CheckpointKind::ALL {
                entries.insert(kind, read_checkpoint(io, kind, log_dir)?.offset(key));
            }
        }
        let entry = |kind| entries.get(&kind).copied().flatten();
        let has_marker = key.is_some() && has_any(log_dir, &[files::CLEAN_SHUTDOWN])?;
        let config = stored_config(&path)?.unwrap_or_default();
        let may_be_tiered = match config.value("remote.storage.enable") {
            Some(stated) => stated == "true",
            // Kafka checkpoints the start of every tiered log.
            None => {
                entry(CheckpointKind::LogStart).is_some()
                    && has_any(log_dir, &[files::REMOTE_INDEX_CACHE, files::META_PROPERTIES])?
            }
        };
        Ok(Self {
            copies: Copies::of_partition(&path)?,
            offsets: StoredOffsets::resolve(io, &path, entry, has_marker)?,
            evidence: Evidence::read(io, &path)?,
            may_be_tiered: may_be_tiered || Self::has_catalog(&path)?,
            has_host: shows_host(&path)?,
            path,
        })
    }

    /// Returns the offset from which records may be uncommitted.
    ///
    /// Returns `None` for an only copy, whose durable records are all committed, and for a log that
    /// never had a host.
    #[must_use]
    pub fn high_watermark(&self) -> Option<Offset> {
        (self.has_host && self.copies != Some(Copies::Sole))
            .then(|| self.offsets.high_watermark.unwrap_or_default())
    }

    /// Returns whether the log in `dir` has a catalog of remote segments.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if that cannot be determined.
    pub fn has_catalog(dir: &Path) -> Result<bool, FileError> {
        has_any(dir, &[files::REMOTE_CATALOG])
    }
}

/// Returns whether a `Log`, a manager or a broker has used the partition in `dir`.
pub(super) fn shows_host(dir: &Path) -> Result<bool, FileError> {
    let log_dir = dir.parent().unwrap_or(dir);
    let is_listed = StoredOffsets::checkpoint_key(dir).is_some();
    Ok((is_listed && has_any(log_dir, &BROKER_FILES)?)
        || (is_listed && files::is_managed(log_dir) && shows_manager(log_dir, dir)?)
        || has_any(dir, &HOST_FILES)?)
}

/// The files in a partition directory that only a host creates.
const HOST_FILES: [&str; 2] = [files::LOG_STATE, files::STORED_CONFIG];

/// Returns whether a manager or a broker has used the partition in `dir`.
///
/// A program that composes its own log may write an identity, a clean-shutdown marker and its
/// checkpoints, so none of those suffices.
fn shows_manager(log_dir: &Path, dir: &Path) -> Result<bool, FileError> {
    // An operator can have deleted the checkpoints, but a host also tracks leader epochs.
    Ok(has_any(log_dir, &MANAGER_FILES)? || has_any(dir, &[files::LEADER_EPOCHS])?)
}

/// The files in a managed log directory that only a host creates.
const MANAGER_FILES: [&str; 4] =
    [files::HIGH_WATERMARKS, files::ONLY_COPY, files::JOURNAL[0], files::JOURNAL[1]];

/// The files that identify a broker's log directory, even without its identity and checkpoints.
const BROKER_FILES: [&str; 5] = [
    files::METADATA_LOG,
    files::BOOTSTRAP,
    files::BROKER_TOPICS,
    files::BROKER_LOG_DIRS,
    files::CLUSTER_MARKER,
];

pub(super) fn dir_name(dir: &Path) -> Option<PartitionDirName> {
    PartitionDirName::parse(dir.file_name()?.to_str()?)
}

/// Returns the entries of a readable stored config. `alluvium-node` validates and reports the file.
fn stored_config(dir: &Path) -> Result<Option<Properties>, FileError> {
    Properties::read_optional(&Io::new(), &dir.join(files::STORED_CONFIG))
        .or_else(|error| if Shortage::of(&error).is_some() { Err(error) } else { Ok(None) })
}
