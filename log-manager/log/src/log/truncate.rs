//! Truncating the tail of a log, or the whole log.

mod boundary;

use std::mem::take;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_node::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, SnapshotStore};
use alluvium_segment::Segment;

use super::layout::Change;
use super::{Effects, Log, LogError, SegmentList, Shared, Writer};
use crate::sync::MutexGuard;
use crate::trace;

/// A truncation and its progress. Every step can be repeated.
#[derive(Debug)]
pub(super) struct Truncation {
    /// The largest log start offset, and the log end offset, to leave behind.
    offsets: Range<Offset>,
    goal: Goal,
    has_started: bool,
    /// The segments to delete, oldest first.
    segments: Vec<Arc<Segment>>,
    renamed_snapshots: Vec<PathBuf>,
}

/// What a truncation leaves.
#[derive(Debug)]
pub(super) enum Goal {
    /// The records below the offset. Becomes another goal when the truncation starts.
    Prefix,
    /// Every record, without the epochs that start at the log end.
    Records,
    /// The first segments, the last of which is shortened.
    Segments,
    /// An empty log, with or without the epochs below its end.
    Empty { keeps_epochs: bool },
    /// An empty log, with the epochs and the producer snapshot of a remote segment.
    AfterRemote(Vec<EpochEntry>, Vec<u8>),
}

impl Truncation {
    pub(super) const fn has_started(&self) -> bool {
        self.has_started
    }
}

impl Log {
    /// Deletes all records at or after `offset`, and returns whether there were any.
    ///
    /// A batch that contains `offset` is deleted whole. In a replicated log, the log end offset
    /// still becomes `offset`, as in Kafka. An [only copy](crate::Copies::Sole) gets no such gap:
    /// it ends at the batch's first offset, or at the log start offset if that is higher. Continue
    /// from [`log_end_offset`](Self::log_end_offset), and append the missing records again.
    ///
    /// At or past the log end, only leader epochs that start there are removed; elections without
    /// appends leave such epochs.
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
    ///
    /// After a [`Shortage`](alluvium_platform::Shortage), the truncation has either not started, or
    /// completes before the next append and in the background. Repeat the call to be sure of the
    /// outcome.
    pub fn truncate_to(&self, offset: Offset) -> Result<bool, LogError> {
        self.truncate(offset..offset, Goal::Prefix)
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
        self.truncate(start..offset, Goal::Empty { keeps_epochs: false }).map(drop)
    }

    /// Runs a truncation and its deferred effects. Returns whether the log ended past `offsets`.
    pub(super) fn truncate(&self, offsets: Range<Offset>, goal: Goal) -> Result<bool, LogError> {
        let shared = &self.shared;
        shared.check_open()?;
        // Validate first, so that a negative offset is never checkpointed.
        check_truncation(offsets.end, offsets.start)?;
        if let Some(host) = self.host() {
            let end = offsets.end;
            return host.truncate(
                &self.unhosted(),
                end,
                Box::new(|| self.unhosted().truncate(offsets, goal)),
            );
        }
        let _no_compaction = self.lock_for_cleaning();
        let mut effects = Effects::default();
        let truncated = shared.lock_layout(&mut effects).and_then(|mut layout| {
            let (segments, renamed_snapshots) = Default::default();
            let truncation =
                Truncation { offsets, goal, has_started: false, segments, renamed_snapshots };
            shared.run_change(&mut layout, Change::Truncation(truncation), &mut effects)
        });
        effects.run(shared);
        shared.notifier.notify();
        truncated.and_then(|had_records| shared.save_state_or_defer().map(|()| had_records))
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
///
/// # Errors
///
/// Returns `IllegalOffset` if it cannot.
pub fn check_truncation(offset: Offset, start: Offset) -> Result<(), LogError> {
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
    /// Takes the writer lock of an open log, after completing any interrupted truncation.
    pub(super) fn lock_untruncated(self: &Arc<Self>) -> Result<MutexGuard<'_, Writer>, LogError> {
        loop {
            let writer = self.lock_writer();
            self.check_open()?;
            if !writer.is_truncating {
                return Ok(writer);
            }
            drop(writer);
            self.finish_change()?;
        }
    }

    /// Runs or resumes a truncation, excluding flushes and appends. First lowers the stored
    /// recovery point and log start offset. The caller holds the layout lock.
    ///
    /// Returns whether any records were deleted.
    pub(super) fn run_truncation(
        &self,
        truncation: &mut Truncation,
        effects: &mut Effects,
    ) -> Result<bool, LogError> {
        let _unjournaled = self.leave_journal()?;
        let _flushing = self.flushing.lock();
        self.align_truncation(truncation)?;
        loop {
            let Range { start, end: offset } = truncation.offsets;
            self.lower_durable_offset(offset)?;
            self.lower_state(offset, start)?;
            self.allow_truncation(start..offset).map_err(|source| self.failed(source))?;
            let limit = self.lower_log_start(start)?;
            self.lower_recovery_point(offset)?;
            let mut writer = self.writer.lock();
            // Retry if the log start offset advanced concurrently and raised the recovery point.
            // A concurrent append can also have written a batch that contains the offset.
            if self.is_recovered_above(offset)
                || (limit.is_none() && self.is_below_log_start(start))
                || self.align_truncation(truncation)?
            {
                continue;
            }
            self.check_open()?;
            let config = self.config.load();
            let result = writer.run_truncation(self, &config, truncation, effects);
            writer.is_truncating = result.is_err() && truncation.has_started;
            result.map_err(|error| self.failed(error))?;
            self.note_truncation();
            drop(writer);
            self.save_gaps();
            return Ok(!matches!(truncation.goal, Goal::Records));
        }
    }

    /// Lowers the stored log start offset to `start` ahead of a truncation.
    fn lower_log_start(&self, start: Offset) -> Result<Option<LogStartLimit<'_>>, LogError> {
        self.check_open()?;
        // A failed `commit_log_start_offset` can have left a higher offset with the host.
        if !self.is_below_log_start(start) && self.host.get().is_none() {
            return Ok(None);
        }
        // Set the cap first, so that a concurrent checkpoint cannot restore the old value.
        self.log_start_limit.store(start.get(), Ordering::Release);
        let limit = LogStartLimit(self);
        if let Some(keeper) = &self.keeper {
            let lowered = keeper.lower_log_start(start);
            lowered.map_err(|source| self.failed(source))?;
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
        let before = self.recovery_point.fetch_min(offset.get(), Ordering::AcqRel);
        let Some(keeper) = &self.keeper else { return Ok(()) };
        keeper.lower(offset).map_err(|source| {
            if self.health.tolerates(&source) {
                // Otherwise the next attempt would skip the keeper.
                self.recovery_point.fetch_max(before, Ordering::AcqRel);
            }
            self.failed(source)
        })
    }

    /// Marks everything at or after `offset` as unsynced.
    fn lower_flushed(&self, offset: Offset) {
        self.recovery_point.fetch_min(offset.get(), Ordering::AcqRel);
        self.flushed.fetch_min(offset.get(), Ordering::AcqRel);
        if let Some(member) = &self.journal {
            member.hook.truncated(offset);
        }
        self.commits.lower(offset);
    }

    /// Returns whether truncating at `offset` removes records below the recovery point.
    fn is_recovered_above(&self, offset: Offset) -> bool {
        offset < self.log_end() && offset.get() < self.recovery_point.load(Ordering::Acquire)
    }
}

impl Writer {
    fn run_truncation(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        truncation: &mut Truncation,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        if !truncation.has_started {
            self.remove_unused_segment(shared)?;
            self.start_truncation(shared, config, truncation);
        }
        let Range { start, end: offset } = truncation.offsets;
        let (log, to) = (shared.name(), offset.get());
        if matches!(truncation.goal, Goal::Records) {
            return self.truncate_epochs(shared, shared.log_end());
        }
        let _span = trace::info_span!("truncate", log, to).entered();
        shared.dir.remove_resume_point()?;
        if shared.copies.is_sole() {
            // Recovery takes a snapshot past the log end as evidence of lost records.
            while let Some(later) = self.snapshots.newest().filter(|it| *it > offset) {
                self.snapshots.remove(later, "the snapshot is past the truncation offset")?;
            }
            shared.dir.sync_names()?;
        }
        if matches!(truncation.goal, Goal::Segments) {
            trace::info!(log, to, "Truncating log");
            self.truncate(shared, config, truncation)?;
        } else {
            trace::info!(log, at = to, "Truncating and starting log");
            self.restart(shared, config, truncation)?;
            shared.log_start.store(start.get(), Ordering::Release);
            self.rebuild_producers(shared, offset)?;
            self.set_high_watermark(shared, offset);
        }
        shared.reset_backlog(self);
        effects.push(super::Effect::QueueResumePoint);
        let Truncation { segments, renamed_snapshots, .. } = truncation;
        effects.delete(config.file_delete_delay_ms(), take(segments), take(renamed_snapshots));
        Ok(())
    }

    /// Chooses the segments to delete. Changes no file.
    fn start_truncation(&mut self, shared: &Shared, config: &LogConfig, it: &mut Truncation) {
        let offset = it.offsets.end;
        it.has_started = true;
        if matches!(it.goal, Goal::Prefix) {
            it.goal = if offset >= shared.log_end() {
                Goal::Records
            } else if offset >= self.segments.first().base_offset() {
                Goal::Segments
            } else {
                // The records below `offset` are still in remote storage, and are found by epoch.
                if config.remote_storage() {
                    it.offsets.start = shared.log_start().min(offset);
                }
                Goal::Empty { keeps_epochs: it.offsets.start < offset }
            };
        }
        if matches!(it.goal, Goal::Records) {
            return;
        }
        (self.located_unstable, self.interrupted_roll, self.owes_snapshot) = (None, None, false);
        let keeps_records = matches!(it.goal, Goal::Segments);
        self.deferred_aborts.retain(|txn| keeps_records && txn.last_offset < offset);
        it.segments = self.segments.to_vec();
        if keeps_records {
            let keep = it.segments.partition_point(|segment| segment.base_offset() <= offset);
            let kept: Vec<_> = it.segments.drain(..keep).collect();
            // Hide the records from readers before deleting them.
            shared.log_end.store(offset.get(), Ordering::Release);
            if it.segments.is_empty() {
                return;
            }
            self.publish_segments(shared, SegmentList::new(&kept));
        }
        self.active = None;
    }

    /// Durably removes epochs that start at or after `offset`. An epoch that reappeared after a
    /// crash would cover records that a follower has since appended in an older epoch.
    fn truncate_epochs(&mut self, shared: &Shared, offset: Offset) -> Result<(), LogError> {
        if !self.epochs.truncate_from_end(offset) && !self.is_truncating {
            return Ok(());
        }
        self.publish_epochs(shared);
        self.write_epochs(shared)
    }

    fn truncate(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        truncation: &mut Truncation,
    ) -> Result<(), LogError> {
        let offset = truncation.offsets.end;
        if self.active.is_none() {
            let last = Arc::clone(self.segments.active());
            self.reopen_active(shared, config, last)?;
        }
        self.remove_last(shared, truncation)?;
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

    /// Marks trailing segments and their snapshots as deleted, newest first. Each rename is durable
    /// before the next step, so a crash leaves no gap.
    fn remove_last(&mut self, shared: &Shared, it: &mut Truncation) -> Result<(), LogError> {
        for segment in it.segments.iter().rev() {
            shared.mark_deleted(segment, &mut self.snapshots, &mut it.renamed_snapshots)?;
            shared.dir.sync_names()?;
        }
        Ok(())
    }

    /// Syncs the truncation, so that a crash cannot mix truncated records with new appends.
    fn sync_truncation(&mut self, shared: &Shared) -> Result<(), LogError> {
        // Include the indexes: no later flush covers this range, and a stale aborted transaction
        // entry would hide committed records.
        self.active_mut().segment().flush()?;
        Ok(shared.dir.sync_names()?)
    }

    /// Replaces all segments with an empty one, and resets the epochs and producers.
    fn restart(
        &mut self,
        shared: &Shared,
        config: &LogConfig,
        truncation: &mut Truncation,
    ) -> Result<(), LogError> {
        let Range { start, end: offset } = truncation.offsets;
        if self.active.is_none() {
            // Delete durably first: an old segment that reappeared would overlap the new one.
            self.remove_last(shared, truncation)?;
            if let Goal::AfterRemote(epochs, snapshot) = &truncation.goal {
                self.adopt_remote(shared, start..offset, epochs, snapshot)?;
            }
            self.begin_at(shared, config, offset)?;
        }
        let Goal::Empty { keeps_epochs } = truncation.goal else { return Ok(()) };
        if keeps_epochs {
            self.epochs.truncate_from_end(offset);
        } else {
            self.epochs.clear();
        }
        self.publish_epochs(shared);
        self.write_epochs(shared)?;
        self.forget_producers(offset)
    }

    /// Durably stores the epochs and the producer snapshot of the offsets in `remote`.
    fn adopt_remote(
        &mut self,
        shared: &Shared,
        remote: Range<Offset>,
        epochs: &[EpochEntry],
        snapshot: &[u8],
    ) -> Result<(), LogError> {
        self.epochs.clear();
        for entry in epochs.iter().filter(|entry| entry.start_offset < remote.end) {
            self.epochs.assign(entry.epoch, entry.start_offset);
        }
        self.epochs.truncate_from_start(remote.start);
        self.publish_epochs(shared);
        self.write_epochs(shared)?;
        self.forget_producers(remote.start)?;
        self.snapshots.write(remote.end, snapshot, true)?;
        Ok(shared.dir.sync_names()?)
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
