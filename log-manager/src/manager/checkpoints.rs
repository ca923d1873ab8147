//! Writes the offset checkpoints of each log directory.

use std::sync::Arc;

use alluvium_log::{Log, TaskKind};
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use dashmap::DashMap;

use super::data_dir::DataDir;
use super::{LogManager, ManagerError, Shared};

impl LogManager {
    /// Checkpoints the recovery points, log start offsets and high watermarks of all online logs.
    ///
    /// A directory that cannot be written goes offline, unless its
    /// [`ShortagePolicy`](alluvium_log::ShortagePolicy) lets a later tick retry. Does nothing after
    /// shutdown.
    pub fn write_checkpoints(&self) {
        for dir in self.shared.dirs.iter().filter(|dir| dir.is_live()) {
            // A failure is recorded in the directory's health.
            drop(self.shared.write_checkpoints(dir));
        }
        self.shared.retire_failed_dirs();
    }

    /// Durably stores the log start offsets of all logs, so that deleted records stay deleted.
    ///
    /// # Errors
    ///
    /// Returns `Stopped`, or the first failure to write a checkpoint.
    pub fn checkpoint_log_start_offsets(&self) -> Result<(), ManagerError> {
        let write = |dir| self.shared.write_checkpoint(dir, CheckpointKind::LogStart);
        self.shared.dirs.iter().try_for_each(write)
    }
}

impl Shared {
    /// Writes all checkpoints of one directory.
    pub(super) fn write_checkpoints(&self, dir: &Arc<DataDir>) -> Result<(), ManagerError> {
        // Try each, so that all failures are retried. An offline directory is not written.
        [CheckpointKind::RecoveryPoint, CheckpointKind::LogStart, CheckpointKind::HighWatermark]
            .map(|kind| self.write_checkpoint(dir, kind))
            .into_iter()
            .collect()
    }

    /// Writes one checkpoint. A failure takes the directory offline, or schedules a retry.
    pub(super) fn write_checkpoint(
        &self,
        dir: &Arc<DataDir>,
        kind: CheckpointKind,
    ) -> Result<(), ManagerError> {
        let Some(kept) = dir.checkpoint(kind) else { return Ok(()) };
        let subject = kind.path(dir.path()).display().to_string();
        match kept.write(self.pool.io(), dir, || self.offsets_of(dir, kind)) {
            Ok(true) => {
                self.tasks.succeeded(TaskKind::Checkpoint, &subject, 0);
                Ok(())
            }
            Ok(false) => self.check_running().and(Err(dir.offline())),
            Err(source) => {
                self.tasks.failed(TaskKind::Checkpoint, &subject, &source);
                self.retry_checkpoint(kind);
                Err(dir.file_failed(source))
            }
        }
    }

    fn offsets_of(&self, dir: &Arc<DataDir>, kind: CheckpointKind) -> OffsetCheckpoint {
        // A future replica has the same key as its current log, but is in another directory.
        let maps = [&self.futures, &self.logs];
        let entries = maps.into_iter().flat_map(DashMap::iter);
        let in_service = entries.filter(|entry| Arc::ptr_eq(&entry.dir, dir)).filter_map(|entry| {
            let offset = offset_of(&entry.log, kind)?;
            Some((TopicPartition::clone(entry.key()), offset))
        });
        self.offsets_of_unloaded(dir, kind).into_iter().chain(in_service).collect()
    }
}

/// Returns a log's checkpoint entry, or `None` if it needs none.
fn offset_of(log: &Log, kind: CheckpointKind) -> Option<Offset> {
    match kind {
        CheckpointKind::RecoveryPoint => Some(log.recovery_point()),
        CheckpointKind::HighWatermark => Some(log.high_watermark()),
        CheckpointKind::LogStart => log.log_start_to_checkpoint(),
        _ => None,
    }
}
