//! Decides whether a log is replicated or the only copy: `docs/reference/node.md#copies`.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;

use alluvium_platform::Shortage;
use alluvium_recovery::{Copies, FileAction, FileError};
use alluvium_segment::{Io, PartitionDirName, files};

use super::{LogDir, NodeError, PartitionPath, StoredConfig};
use crate::LogConfig;

impl LogDir {
    /// Returns whether the logs in this directory have replicas, or `None` if only
    /// [`PartitionPath::copies`] can tell.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the directory cannot be examined.
    pub fn copies(&self) -> Result<Option<Copies>, FileError> {
        let dir = self.path();
        if has_any(dir, &[files::METADATA_LOG, files::BOOTSTRAP, files::CLUSTER_MARKER])? {
            return Ok(Some(Copies::Replicated));
        }
        if Copies::is_marked_sole(dir)? {
            return Ok(Some(Copies::Sole));
        }
        if has_any(dir, &[files::META_PROPERTIES])? {
            return Ok(None);
        }
        // Only a store creates these. The released ones wrote no marker.
        let state_log = PartitionDirName::new(files::STORE_STATE_TOPIC, 0).to_string();
        let is_sole =
            has_any(dir, &[files::RESERVE, &state_log])? || has_any(dir, &files::JOURNAL)?;
        Ok(is_sole.then_some(Copies::Sole))
    }
}

impl PartitionPath {
    /// Returns whether the log is replicated or the only copy, or `None` if its files allow both.
    ///
    /// In that case, a tool must not truncate valid records without asking.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if a file cannot be examined.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_node::PartitionPath;
    /// use alluvium_recovery::{Copies, Io};
    ///
    /// let disk = tempfile::tempdir()?;
    /// Copies::Sole.record(&Io::new(), disk.path())?;
    /// let partition = PartitionPath::resolve(&disk.path().join("orders-0"))?;
    /// assert_eq!(partition.copies()?, Some(Copies::Sole));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn copies(&self) -> Result<Option<Copies>, FileError> {
        let dir = self.path();
        if let Some(copies) = LogDir::new(self.log_dir()).copies()? {
            return Ok(Some(copies));
        }
        if Copies::is_marked_sole(dir)? {
            return Ok(Some(Copies::Sole));
        }
        if has_any(self.log_dir(), &[files::META_PROPERTIES])? {
            return Ok(Some(Copies::Replicated));
        }
        if has_any(dir, &[files::DURABLE_OFFSET])? {
            return Ok(Some(Copies::Sole));
        }
        let is_tracked = has_any(dir, &[files::FIRST_SEGMENT])?;
        let is_standalone =
            has_any(dir, &[files::LOG_STATE])? && !files::is_managed(self.log_dir());
        // Every log of a store is partition 0, and has a stored config.
        let is_like_store = !is_standalone
            && self.name().is_none_or(|name| name.partition == 0)
            && has_any(dir, &[files::STORED_CONFIG])?;
        match is_like_store.then(|| StoredConfig::read(&Io::new(), dir)) {
            Some(Ok(Some(config))) if has_store_defaults(&config) => return Ok(Some(Copies::Sole)),
            Some(Err(NodeError::File { source })) if Shortage::of(&source).is_some() => {
                return Err(source);
            }
            _ => {}
        }
        let is_unclear = is_tracked
            || (is_like_store && !has_any(dir, &[files::PARTITION_METADATA, files::LOG_STATE])?);
        Ok((!is_unclear).then_some(Copies::Replicated))
    }
}

/// Returns whether a config has at least two of the defaults in which a store differs from Kafka.
/// The stored config is synced, and every backup has it.
fn has_store_defaults(config: &LogConfig) -> bool {
    let defaults = [
        config.flush_ms() == 1000,
        config.max_message_bytes() == 16 << 20,
        config.file_delete_delay_ms() == 0,
    ];
    defaults.into_iter().filter(|it| *it).count() >= 2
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
