//! Truncating the tail of a log, or the whole log.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, SnapshotStore};
use alluvium_segment::Segment;

use super::{Effects, Log, LogError, SegmentList, Shared, Writer};
use crate::LogConfig;
use crate::sync::MutexGuard;

impl Log {
    /// Deletes all records at or after `offset`, and returns whether there were any.
    ///
    /// A batch that contains `offset` is deleted whole, but the log end offset still becomes
    /// `offset`. At or past the log end, only leader epochs that start there are removed; elections
    /// without appends leave such epochs.
    ///
    /// The truncation is durable on return. Segments are deleted newest first with one directory
    /// fsync each, so a crash leaves no gap. The stored recovery point and log start offset are
    /// lowered first; see [`OffsetKeeper`](crate::OffsetKeeper). Each changed checkpoint costs two
    /// more syncs.
    ///
    /// Source: `UnifiedLog.truncateTo` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `IllegalOffset` if `offset` is negative, or `Closed`. An I/O failure takes the log
    /// directory `Offline`, and recovery repairs the partial truncation.
    pub fn truncate_to(&self, offset: Offset) -> Result<bool, LogError> {
        self.with_truncation_locks(offset, offset, |writer, shared, config, effects| {
            let end = shared.log_end();
            if offset >= end {
                return writer.truncate_epochs(shared, end).map(|()| false);
            }
            let truncated = if offset < writer.segments.first().base_offset() {
                // The records below `offset` are still in remote storage, and are found by epoch.
                let start =
                    if config.remote_storage() { shared.log_start().min(offset) } else { offset };
                writer.restart_at(shared, config, start..offset, start < offset, effects)
            } else {
                writer.truncate(shared, config, offset, effects)
            };
            truncated.map(|()| true).map_err(|error| shared.disk_failed(error))
        })
    }

    /// Deletes all records and restarts the log at `offset`.
    ///
    /// `log_start_offset` defaults to `offset` and may be lower.
    ///
    /// Source: `UnifiedLog.truncateFullyAndStartAt` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`truncate_to`](Self::truncate_to). Also returns `IllegalOffset` if `log_start_offset`
    /// exceeds `offset`.
    pub fn truncate_fully_and_start_at(
        &self,
        offset: Offset,
        log_start_offset: Option<Offset>,
    ) -> Result<(), LogError> {
        let start = log_start_offset.unwrap_or(offset);
        self.with_truncation_locks(offset, start, |writer, shared, config, effects| {
            let restarted = writer.restart_at(shared, config, start..offset, false, effects);
            restarted.map_err(|error| shared.disk_failed(error))
        })
    }

    /// Runs `work` under the writer lock, then schedules its deferred effects and wakes waiters.
    pub(super) fn change<T>(
        &self,
        work: impl FnOnce(&mut Writer, &Shared, &LogConfig, &mut Effects) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        self.change_holding(self.shared.writer.lock(), (), work)
    }

    /// Like [`change`](Self::change), but excludes flushes, retention and compaction swaps. First
    /// lowers the stored recovery point to `offset` and the stored log start offset to `start`.
    pub(super) fn with_truncation_locks<T>(
        &self,
        offset: Offset,
        start: Offset,
        work: impl FnOnce(&mut Writer, &Shared, &LogConfig, &mut Effects) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let shared = &self.shared;
        shared.check_open()?;
        // Validate first, so that a negative offset is never checkpointed.
        check_truncation(offset, start)?;
        let layout = shared.layout.lock();
        let flushing = shared.flushing.lock();
        shared.lower_durable_offset(offset)?;
        shared.lower_state(offset, start)?;
        loop {
            let limit = shared.lower_log_start(start)?;
            shared.lower_recovery_point(offset)?;
            let writer = shared.writer.lock();
            // Retry if the log start offset advanced concurrently and raised the recovery point.
            if !shared.is_recovered_above(offset)
                && (limit.is_some() || !shared.is_below_log_start(start))
            {
                let done = self.change_holding(writer, (limit, flushing, layout), work)?;
                return shared.save_state().map(|()| done);
            }
        }
    }

    fn change_holding<T, H>(
        &self,
        mut writer: MutexGuard<'_, Writer>,
        held: H,
        work: impl FnOnce(&mut Writer, &Shared, &LogConfig, &mut Effects) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let shared = &self.shared;
        let config = shared.config.load();
        let mut effects = Effects::default();
        shared.check_open()?;
        let result = work(&mut writer, shared, &config, &mut effects);
        drop(writer);
        drop(held);
        effects.run(shared);
        shared.notifier.notify();
        result
    }
}

/// Checks that `offset` is in `0..=max`.
pub(super) fn check_offset(offset: Offset, max: Offset) -> Result<(), LogError> {
    let min = Offset::new(0);
    if offset < min || offset > max {
        return Err(LogError::IllegalOffset { offset, min, max });
    }
    Ok(())
}

/// Checks that a log can start at `start` and end at `offset`.
pub(crate) fn check_truncation(offset: Offset, start: Offset) -> Result<(), LogError> {
    check_offset(offset, Offset::MAX)?;
    check_offset(start, offset)
}

/// Guard that caps the checkpointed log start offset during a truncation.
struct LogStartLimit<'a>(&'a Shared);

impl Drop for LogStartLimit<'_> {
    fn drop(&mut self) {
        self.0.log_start_limit.store(i64::MAX, Ordering::Release);
    }
}

impl Shared {
    /// Lowers the stored log start offset to `start` ahead of a truncation.
    fn lower_log_start(&self, start: Offset) -> Result<Option<LogStartLimit<'_>>, LogError> {
        self.check_open()?;
        if !self.is_below_log_start(start) {
            return Ok(None);
        }
        // Set the cap first, so that a concurrent checkpoint cannot restore the old value.
        self.log_start_limit.store(start.get(), Ordering::Release);
        let limit = LogStartLimit(self);
        if let Some(keeper) = &self.keeper {
            let lowered = keeper.lower_log_start(start);
            lowered.map_err(|source| self.disk_failed(LogError::File { source }))?;
        }
        Ok(Some(limit))
    }

    /// Returns whether `start` is below the log start offset.
    fn is_below_log_start(&self, start: Offset) -> bool {
        start < self.log_start()
    }

    /// Lowers the recovery point, in memory and in the keeper, ahead of a truncation.
    fn lower_recovery_point(&self, offset: Offset) -> Result<(), LogError> {
        self.check_open()?;
        if !self.is_recovered_above(offset) {
            return Ok(());
        }
        self.recovery_point.fetch_min(offset.get(), Ordering::AcqRel);
        let Some(keeper) = &self.keeper else { return Ok(()) };
        keeper.lower(offset).map_err(|source| self.disk_failed(LogError::File { source }))
    }

    /// Marks everything at or after `offset` as unsynced.
    fn lower_flushed(&self, offset: Offset) {
        self.recovery_point.fetch_min(offset.get(), Ordering::AcqRel);
        self.flushed.fetch_min(offset.get(), Ordering::AcqRel);
        self.commits.lower(offset);
    }

    /// Returns whether truncating at `offset` removes records below the recovery point.
    fn is_recovered_above(&self, offset: Offset) -> bool {
        offset < self.log_end() && offset.get() < self.recovery_point.load(Ordering::Acquire)
    }
}

impl Writer {
    /// Durably removes epochs that start at or after `offset`. An epoch that reappeared after a
    /// crash would cover records that a follower has since appended in an older epoch.
    fn truncate_epochs(&mut self, shared: &Shared, offset: Offset) -> Result<(), LogError> {
        if !self.epochs.truncate_from_end(offset) {
            return Ok(());
        }
        self.publish_epochs(shared);
        self.write_epochs(shared)
    }

    fn truncate(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        offset: Offset,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        let to = offset.get();
        let _span = tracing::info_span!("truncate", log = shared.name(), to).entered();
        tracing::info!(log = shared.name(), to, "Truncating log");
        self.located_unstable = None;
        let mut kept = self.segments.to_vec();
        let keep = kept.partition_point(|segment| segment.base_offset() <= offset);
        let gone = kept.split_off(keep);
        // Hide the records from readers before deleting them.
        shared.log_end.store(offset.get(), Ordering::Release);
        if !gone.is_empty() {
            self.publish_segments(shared, SegmentList::new(&kept));
            let last = Arc::clone(self.segments.active());
            self.reopen_active(shared, config, last)?;
            self.remove_last(shared, config, gone, effects)?;
        }
        let now = shared.clock.now();
        self.active_mut().truncate_to(offset, now)?;
        self.segments.publish_end();
        self.sync_truncation(shared)?;
        shared.lower_flushed(offset);
        self.truncate_epochs(shared, offset)?;
        shared.log_start.fetch_min(offset.get(), Ordering::AcqRel);
        self.rebuild_producers(shared, offset)?;
        self.cap_high_watermark(shared);
        Ok(())
    }

    /// Marks trailing segments and their snapshots as deleted, newest first, and schedules the
    /// unlinks. Each rename is durable before the next step, so a crash leaves no gap.
    fn remove_last(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        segments: Vec<Arc<Segment>>,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        let mut snapshots = Vec::new();
        for segment in segments.iter().rev() {
            shared.mark_deleted(segment, &mut self.snapshots, &mut snapshots)?;
            shared.dir.sync_names()?;
        }
        effects.delete(config.file_delete_delay_ms(), segments, snapshots);
        Ok(())
    }

    /// Syncs the truncation, so that a crash cannot mix truncated records with new appends.
    fn sync_truncation(&mut self, shared: &Shared) -> Result<(), LogError> {
        // Include the indexes: no later flush covers this range, and a stale aborted transaction
        // entry would hide committed records.
        self.active_mut().segment().flush()?;
        Ok(shared.dir.sync_names()?)
    }

    fn restart_at(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        Range { start, end: offset }: Range<Offset>,
        keeps_epochs: bool,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        let at = offset.get();
        let _span = tracing::info_span!("truncate", log = shared.name(), to = at).entered();
        tracing::info!(log = shared.name(), at, "Truncating and starting log");
        self.remove_all(shared, config, effects)?;
        self.begin_at(shared, config, offset)?;
        if keeps_epochs {
            self.epochs.truncate_from_end(offset);
        } else {
            self.epochs.clear();
        }
        self.publish_epochs(shared);
        self.write_epochs(shared)?;
        self.forget_producers(offset)?;
        shared.log_start.store(start.get(), Ordering::Release);
        self.rebuild_producers(shared, offset)?;
        self.set_high_watermark(shared, offset);
        Ok(())
    }

    /// Restarts the log after the offsets in `remote`, with their epochs and producer snapshot.
    pub(super) fn restart_after(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        remote: Range<Offset>,
        (epochs, snapshot): (&[EpochEntry], &[u8]),
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        self.remove_all(shared, config, effects)?;
        self.epochs.clear();
        for entry in epochs.iter().filter(|entry| entry.start_offset < remote.end) {
            self.epochs.assign(entry.epoch, entry.start_offset);
        }
        self.epochs.truncate_from_start(remote.start);
        self.publish_epochs(shared);
        self.write_epochs(shared)?;
        self.forget_producers(remote.start)?;
        self.snapshots.write(remote.end, snapshot, true)?;
        shared.dir.sync_names()?;
        self.begin_at(shared, config, remote.end)?;
        shared.log_start.store(remote.start.get(), Ordering::Release);
        self.rebuild_producers(shared, remote.end)?;
        self.set_high_watermark(shared, remote.end);
        Ok(())
    }

    fn remove_all(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        self.located_unstable = None;
        self.active = None;
        // Delete durably first: an old segment that reappeared would overlap the new one.
        self.remove_last(shared, config, self.segments.to_vec(), effects)
    }

    /// Makes an empty segment at `offset` the only one.
    fn begin_at(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        offset: Offset,
    ) -> Result<(), LogError> {
        let next = self.new_segment(shared, config, offset)?;
        let list = SegmentList::new(&[Arc::clone(next.segment())]);
        self.active = Some(next);
        shared.log_end.store(offset.get(), Ordering::Release);
        self.publish_segments(shared, list);
        shared.lower_flushed(offset);
        Ok(())
    }
}
