//! Logs that failed to load from an otherwise healthy disk.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use alluvium_log::LogError;
use alluvium_log::hosting::LogState;
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, FileError, LoadError, TopicPartition};
use alluvium_segment::SegmentError;
use alluvium_sparse_index::IndexError;

use super::data_dir::DataDir;
use super::loading::Job;
use super::{Hosted, Shared};

/// A log that could not be loaded.
#[derive(Debug)]
pub(super) struct Unloaded {
    dir: Arc<DataDir>,
    partition: TopicPartition,
    /// Whether this is a future replica.
    is_future: bool,
    reason: Arc<LogError>,
    /// The log's checkpoint entries, preserved for a later startup that can load it.
    checkpointed: Vec<(CheckpointKind, Offset)>,
}

impl Shared {
    /// Returns the partitions that are on an offline disk or failed to load.
    pub(super) fn unavailable_partitions(&self) -> Vec<TopicPartition> {
        let unloaded = self.unloaded.iter().filter(|it| !it.is_future);
        let mut partitions: Vec<_> = unloaded.map(|it| it.partition.clone()).collect();
        partitions.extend(self.offline.iter().map(|it| it.key().clone()));
        partitions
    }

    /// Records a load failure. Returns the reason if only this log is affected, or `None` after
    /// taking the whole directory offline.
    pub(super) fn load_failed(
        &self,
        job: &Job,
        reason: LogError,
        dir: &Arc<DataDir>,
    ) -> Option<Arc<LogError>> {
        let Job { path, partition, is_future } = job;
        if !is_log_error(&reason) {
            // The disk cannot be trusted; other disks can.
            self.set_offline(job, dir);
            dir.fail(reason);
            return None;
        }
        tracing::error!(
            %partition,
            dir = %path.display(),
            error = &reason as &dyn std::error::Error,
            "Error while loading log"
        );
        let reason = Arc::new(reason);

        let entry = |kind| Some((kind, dir.checkpoint(kind)?.offset(partition)?));
        let unloaded = Unloaded {
            dir: Arc::clone(dir),
            partition: partition.clone(),
            is_future: *is_future,
            reason: Arc::clone(&reason),
            checkpointed: LogState::WRITE_ORDER.into_iter().filter_map(entry).collect(),
        };
        self.unloaded.insert(path.clone(), unloaded);
        let is_there = |hosted: &Hosted| Arc::ptr_eq(&hosted.dir, dir);
        if [&self.logs, &self.futures]
            .iter()
            .any(|map| map.get(partition).is_some_and(|hosted| is_there(&hosted)))
        {
            self.forget_checkpointed(partition, dir);
        }
        Some(reason)
    }

    /// Drops the preserved entries, because an online log in `dir` now uses the same key.
    pub(super) fn forget_checkpointed(&self, partition: &TopicPartition, dir: &Arc<DataDir>) {
        for mut entry in self.unloaded.iter_mut() {
            if entry.partition == *partition && Arc::ptr_eq(&entry.dir, dir) {
                entry.checkpointed.clear();
            }
        }
    }

    /// Returns why a partition's current log failed to load.
    pub(super) fn why_unloaded(&self, partition: &TopicPartition) -> Option<Arc<LogError>> {
        let mut logs = self.unloaded.iter().filter(|entry| !entry.is_future);
        let found = logs.find(|entry| entry.partition == *partition)?;
        Some(Arc::clone(&found.reason))
    }

    /// Returns whether the partition's log or future replica in `dir` failed to load.
    pub(super) fn is_unloaded_in(&self, partition: &TopicPartition, dir: &Arc<DataDir>) -> bool {
        let mut there = self.unloaded.iter().filter(|entry| Arc::ptr_eq(&entry.dir, dir));
        there.any(|entry| entry.partition == *partition)
    }

    /// Returns the number of current logs that failed to load.
    pub(super) fn unloaded_count(&self) -> usize {
        self.unloaded.iter().filter(|entry| !entry.is_future).count()
    }

    /// Returns whether any log in `dir` failed to load, and so may still need recovery.
    pub(super) fn has_unloaded(&self, dir: &Arc<DataDir>) -> bool {
        self.unloaded.iter().any(|entry| Arc::ptr_eq(&entry.dir, dir))
    }

    /// Returns the preserved checkpoint entries for `dir`.
    pub(super) fn offsets_of_unloaded(
        &self,
        dir: &Arc<DataDir>,
        kind: CheckpointKind,
    ) -> Vec<(TopicPartition, Offset)> {
        let there = self.unloaded.iter().filter(|entry| Arc::ptr_eq(&entry.dir, dir));
        let stored = |entry: &Unloaded| {
            let (_, offset) = entry.checkpointed.iter().find(|it| it.0 == kind)?;
            Some((entry.partition.clone(), *offset))
        };
        there.filter_map(|entry| stored(&entry)).collect()
    }
}

/// Returns whether the error is confined to one log, such as a dangling symlink, a directory in
/// place of a file, or a permission error.
fn is_log_error(error: &LogError) -> bool {
    match error {
        LogError::Load { source: LoadError::File { source, .. }, .. }
        | LogError::File { source, .. } => is_file_error(source),
        LogError::Load { source: LoadError::Segment { source, .. }, .. }
        | LogError::Segment { source, .. } => is_segment_error(source),
        LogError::Load { source: LoadError::Changed { .. }, .. } | LogError::Config { .. } => true,
        LogError::Directory { path, source, .. } => is_path_error(path, source),
        _ => false,
    }
}

fn is_segment_error(error: &SegmentError) -> bool {
    match error {
        SegmentError::Io { path, source, .. } => is_path_error(path, source),
        SegmentError::Index { source, .. } => match source {
            IndexError::Io { path, source, .. } => is_path_error(path, source),
            IndexError::Corrupt { .. }
            | IndexError::Changed { .. }
            | IndexError::Replaced { .. }
            | IndexError::Refused { .. } => true,
            _ => false,
        },
        SegmentError::Corrupt { .. }
        | SegmentError::Gone { .. }
        | SegmentError::TooLarge { .. }
        | SegmentError::OffsetOverflow { .. }
        | SegmentError::OutOfOrder { .. } => true,
        _ => false,
    }
}

fn is_file_error(error: &FileError) -> bool {
    match error {
        FileError::Io { path, source, .. } => is_path_error(path, source),
        _ => true,
    }
}

/// Returns whether the error concerns this path rather than the disk.
fn is_path_error(path: &Path, error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, IsADirectory, NotADirectory, NotFound, PermissionDenied};
    let kind = error.kind();
    matches!(kind, NotFound | PermissionDenied | IsADirectory | NotADirectory | FileTooLarge)
        || is_special_file(path)
}

/// Returns whether `path` is a pipe, socket, device or dangling symlink. These fail with various
/// errors, and not always on open.
fn is_special_file(path: &Path) -> bool {
    match fs::metadata(path) {
        Ok(found) => !found.is_file() && !found.is_dir(),
        Err(_) => fs::symlink_metadata(path).is_ok_and(|found| found.is_symlink()),
    }
}
