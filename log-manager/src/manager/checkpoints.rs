//! Writes the offset checkpoints of each log directory.

use crate::lifecycle::ManagerHosting;
use std::sync::Arc;

use alluvium_log::tasks::TaskKind;
use alluvium_log::{Log, LogError};
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, FileError, OffsetCheckpoint, TopicPartition};
use dashmap::DashMap;

use super::data_dir::DataDir;
use super::{Hosted, LogManager, ManagerError, Shared};

impl LogManager {
    /// Checkpoints the recovery points, log start offsets and high watermarks of all online logs.
    ///
    /// A directory that cannot be written goes offline, unless its
    /// [`ShortagePolicy`](alluvium_log::hosting::ShortagePolicy) lets a later tick retry. Does
    /// nothing after shutdown.
    pub fn write_checkpoints(&self) {
        for dir in self.shared.dirs.iter().filter(|dir| dir.is_live()) {
            // A failure is recorded in the directory's health.
            drop(self.shared.write_checkpoints(dir));
        }
        self.shared.retire_failed_dirs();
    }
}

impl ManagerHosting<'_> {
    /// Sets whether a change to one log leaves the checkpoint files to the periodic task, so that
    /// its cost does not grow with the number of logs. By default, it does in a log directory
    /// with more than 16 logs, except for a deletion.
    ///
    /// Offsets are then added to the [`RaisedOffsets`](alluvium_recovery::RaisedOffsets), which
    /// Kafka does not read after a crash.
    pub fn defer_checkpoints(self, defer: bool) {
        for dir in &self.manager.shared.dirs {
            dir.set_defers_checkpoints(defer);
        }
    }

    /// Durably stores the log start offset of one log.
    ///
    /// # Errors
    ///
    /// Fails like [`log`](LogManager::log). Returns `Stopped`, or the failure to write the
    /// checkpoint.
    pub fn checkpoint_log_start_offset(
        self,
        partition: &TopicPartition,
    ) -> Result<(), ManagerError> {
        let shared = &*self.manager.shared;
        shared.check_running()?;
        let Hosted { log, dir, .. } = shared.hosted(partition)?;
        if !dir.defers_checkpoints() {
            return shared.write_checkpoint(&dir, CheckpointKind::LogStart);
        }
        let raised = dir
            .log_starts
            .raise(shared.pool.io(), &dir, partition, || log.hosting().log_start_to_checkpoint());
        shared
            .written(&dir, raised)
            .inspect_err(|_| shared.retry_checkpoint(&dir, CheckpointKind::LogStart))
    }

    /// Syncs the segments of the logs that have entries in the commit journal, if there is one.
    ///
    /// # Errors
    ///
    /// Fails like a flush.
    pub fn checkpoint_journal(self) -> Result<(), LogError> {
        self.manager.shared.journal().map_or(Ok(()), |journal| journal.checkpoint())
    }
}

impl Shared {
    /// Writes all checkpoints of one directory.
    pub(super) fn write_checkpoints(&self, dir: &Arc<DataDir>) -> Result<(), ManagerError> {
        // Try each, so that all failures are retried. An offline directory is not written.
        let cleaned = self.settle_cleaned(dir);
        [CheckpointKind::RecoveryPoint, CheckpointKind::LogStart, CheckpointKind::HighWatermark]
            .map(|kind| self.write_checkpoint(dir, kind))
            .into_iter()
            .chain([cleaned])
            .collect()
    }

    /// Writes one checkpoint for its periodic task. Visits no log if there are many, and none has
    /// changed.
    pub(super) fn refresh_checkpoint(
        &self,
        dir: &Arc<DataDir>,
        kind: CheckpointKind,
    ) -> Result<(), ManagerError> {
        let Some(kept) = dir.checkpoint(kind) else { return Ok(()) };
        self.count_changed_logs();
        // Nothing watches a future replica.
        if !(dir.defers_checkpoints() && self.futures.is_empty() && kept.is_current(dir.path())) {
            return self.write_checkpoint(dir, kind);
        }
        // Otherwise nothing would notice the failure of an idle disk.
        let probe = || Ok(dir.caller_defers_checkpoints() || kept.probe(self.pool.io(), dir)?);
        self.run_checkpoint(dir, kind, probe)
    }

    /// Writes one checkpoint. A failure takes the directory offline, or schedules a retry.
    pub(super) fn write_checkpoint(
        &self,
        dir: &Arc<DataDir>,
        kind: CheckpointKind,
    ) -> Result<(), ManagerError> {
        let Some(kept) = dir.checkpoint(kind) else { return Ok(()) };
        let collect = |stored: &_| self.offsets_of(dir, kind, stored);
        self.run_checkpoint(dir, kind, || kept.write(self.pool.io(), dir, collect))
    }

    fn run_checkpoint(
        &self,
        dir: &Arc<DataDir>,
        kind: CheckpointKind,
        write: impl FnOnce() -> Result<bool, FileError>,
    ) -> Result<(), ManagerError> {
        let _pending = dir.disk.track();
        let subject = kind.path(dir.path()).display().to_string();
        match write() {
            Ok(true) => {
                self.tasks.succeeded(TaskKind::Checkpoint, &subject, 0);
                Ok(())
            }
            Ok(false) => self.check_running().and(Err(dir.offline())),
            Err(source) => {
                self.tasks.failed(TaskKind::Checkpoint, &subject, &source);
                self.retry_checkpoint(dir, kind);
                Err(dir.file_failed(source))
            }
        }
    }

    fn offsets_of(
        &self,
        dir: &Arc<DataDir>,
        kind: CheckpointKind,
        stored: &OffsetCheckpoint,
    ) -> OffsetCheckpoint {
        // First, because a concurrent load adds a log to `logs` before it leaves `deferred`.
        let mut kept = self.offsets_of_unloaded(dir, kind);
        kept.extend(
            stored
                .iter()
                .filter(|it| self.deferred.contains_key(it.0))
                .map(|it| (it.0.clone(), it.1)),
        );
        // A future replica has the same key as its current log, but is in another directory.
        let maps = [&self.futures, &self.logs];
        let entries = maps.into_iter().flat_map(DashMap::iter);
        let in_service = entries.filter(|entry| Arc::ptr_eq(&entry.dir, dir)).filter_map(|entry| {
            let offset = offset_of(&entry.log, kind)?;
            Some((TopicPartition::clone(entry.key()), offset))
        });
        kept.into_iter().chain(in_service).collect()
    }
}

/// Returns a log's checkpoint entry, or `None` if it needs none.
fn offset_of(log: &Log, kind: CheckpointKind) -> Option<Offset> {
    match kind {
        CheckpointKind::RecoveryPoint => Some(log.recovery_point()),
        CheckpointKind::HighWatermark => Some(log.high_watermark()),
        CheckpointKind::LogStart => log.hosting().log_start_to_checkpoint(),
        _ => None,
    }
}
