//! Classifies a directory by its contents.

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_record_format::Offset;
use alluvium_recovery::{FileAction, MetaProperties, PartitionMetadata};
use alluvium_segment::{FileKind, PartitionDirName, SegmentFileName, Suffix, files};

use super::partition_path::is_same_dir;
use super::{NodeError, PartitionPath};

/// Directory levels below a volume that are searched for log directories.
const VOLUME_DEPTH: u32 = 3;

/// The role of a directory on a Kafka disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DirKind {
    /// Contains the segments of one partition.
    Partition,
    /// Contains partitions and their checkpoints: an entry of `log.dirs`.
    LogDir,
    /// Contains log directories up to three levels down, like `data-0` in `data-0/kafka-log0`.
    Volume,
    /// Contains no Kafka data.
    Other,
}

impl DirKind {
    /// Classifies `path`. The name counts only for a directory without files of its own kind.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::File`] if the directory cannot be listed.
    pub fn of(path: &Path) -> Result<Self, NodeError> {
        Ok(classify(path, VOLUME_DEPTH)?.0)
    }

    /// Refuses to start a new log in a directory that is, or contains, a broker's log directory.
    ///
    /// An unreadable directory passes, so that the loader reports it.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::NotAPartition`].
    pub fn check_partition(path: &Path) -> Result<(), NodeError> {
        // Every open of a log asks, and a lookup is much cheaper than a listing.
        if path.join(files::LEADER_EPOCHS).exists() {
            return Ok(());
        }
        let names = names(path).unwrap_or_default();
        if names.is_empty() || has_segments(&names) {
            return Ok(());
        }
        let dirs = log_dirs_in(path).unwrap_or_default();
        let managed = dirs.into_iter().find(|dir| files::is_managed(dir));
        managed.map_or(Ok(()), |log_dir| Err(NodeError::NotAPartition { log_dir }))
    }

    /// Refuses an entry of `log_dirs` that is a broker's partition, or a volume above a formatted
    /// log directory that is not listed. Startup would serve it as an empty disk.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::NotALogDir`], or [`NodeError::UnfinishedRestore`].
    pub fn check_log_dirs(log_dirs: &[PathBuf]) -> Result<(), NodeError> {
        if let Some(path) =
            log_dirs.iter().find(|it| super::LogDir::new(it).has_unfinished_restore())
        {
            return Err(NodeError::UnfinishedRestore { path: path.clone() });
        }
        let is_listed = |dir: &Path| log_dirs.iter().any(|listed| is_same_dir(listed, dir));
        for path in log_dirs.iter().filter(|path| !files::is_managed(path)) {
            let intended = match classify(path, VOLUME_DEPTH) {
                Ok((Self::Volume, nested)) => nested
                    .into_iter()
                    .find(|dir| dir.join(MetaProperties::FILE_NAME).exists() && !is_listed(dir)),
                Ok((Self::Partition, _)) if names(path).is_ok_and(|it| has_segments(&it)) => {
                    let parent = PartitionPath::resolve(path)?.log_dir().to_path_buf();
                    files::is_managed(&parent).then_some(parent)
                }
                _ => None,
            };
            if let Some(log_dir) = intended {
                return Err(NodeError::NotALogDir { path: path.clone(), log_dir });
            }
        }
        Ok(())
    }
}

/// Returns the log directories that `path` is or contains.
pub(super) fn log_dirs_in(path: &Path) -> Result<Vec<PathBuf>, NodeError> {
    Ok(classify(path, VOLUME_DEPTH)?.1)
}

/// Returns the sorted names in `dir`. Kafka creates only ASCII names, so non-UTF-8 is skipped.
pub(super) fn names(dir: &Path) -> Result<Vec<String>, NodeError> {
    let failed = NodeError::io(dir, FileAction::List);
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(&failed)? {
        names.extend(entry.map_err(&failed)?.file_name().into_string());
    }
    names.sort_unstable();
    Ok(names)
}

/// Returns the base offset if `name` is the `.log` file of a live segment.
pub(super) fn segment_base(name: &str) -> Option<Offset> {
    let name = SegmentFileName::parse(name)?;
    (name.kind == FileKind::Log && name.suffix == Suffix::None).then_some(name.offset)
}

fn classify(path: &Path, depth: u32) -> Result<(DirKind, Vec<PathBuf>), NodeError> {
    let names = names(path)?;
    let log_dir = || Ok((DirKind::LogDir, vec![path.to_path_buf()]));
    let is_partition_dir =
        |name: &String| PartitionDirName::parse(name).is_some() && path.join(name).is_dir();
    // A segment that was copied into a log directory must not hide the partitions next to it.
    let has_partition_files = names.iter().any(|name| is_partition_file(name));
    if files::is_managed(path) && (!has_partition_files || names.iter().any(is_partition_dir)) {
        return log_dir();
    }
    if names.iter().any(|name| name == files::UNFINISHED_RESTORE) {
        return log_dir();
    }
    if has_partition_files {
        return Ok((DirKind::Partition, Vec::new()));
    }
    let (mut nested, mut has_subdirs, mut has_unreadable) = (Vec::new(), false, false);
    for name in names.iter().filter(|name| path.join(name).is_dir()) {
        has_subdirs = true;
        let Some(depth) = depth.checked_sub(1) else { break };
        match classify(&path.join(name), depth) {
            Ok((DirKind::Partition, _)) if is_partition_dir(name) => return log_dir(),
            Ok((_, dirs)) => nested.extend(dirs),
            Err(_) => has_unreadable |= is_partition_dir(name),
        }
    }
    if has_unreadable {
        // The caller reports the error when it opens that partition.
        return log_dir();
    }
    let kind = if !nested.is_empty() {
        DirKind::Volume
    } else if !has_subdirs && PartitionPath::resolve(path)?.name().is_some() {
        DirKind::Partition
    } else {
        DirKind::Other
    };
    Ok((kind, nested))
}

fn is_partition_file(name: &str) -> bool {
    SegmentFileName::parse(name).is_some()
        || matches!(name, PartitionMetadata::FILE_NAME | files::LEADER_EPOCHS)
}

fn has_segments(names: &[String]) -> bool {
    names.iter().any(|name| segment_base(name).is_some())
}
