//! Raises and lowers the log start offset, and stores it in the order that each change needs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_platform::Shortage;
use alluvium_record_format::Offset;

use crate::hosting::Hosting;
use crate::log::{Effects, Log, LogError, Shared};
use crate::tasks::TaskKind;

/// Above this many segments, checkpointing the log start offset (three syncs in total) is cheaper.
const MAX_UNCHECKPOINTED_DELETES: usize = 3;

impl Log {
    /// Advances the log start offset to `offset`, and returns whether it moved.
    ///
    /// The next [`delete_old_segments`](Self::delete_old_segments) deletes segments entirely below
    /// it. The new offset is durable on return. If a shortage prevents storing it, that is retried
    /// in the background.
    ///
    /// A managed log syncs its directory's checkpoint for this. An [`unhosted`](Hosting::unhosted)
    /// handle leaves that to the manager's next checkpoint, which suits a follower.
    ///
    /// Source: `UnifiedLog.maybeIncrementLogStartOffset` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `OffsetOutOfRange` if `offset` exceeds the high watermark. Returns `Closed` or
    /// `Offline` if the log is out of service.
    pub fn increment_log_start_offset(&self, offset: Offset) -> Result<bool, LogError> {
        let shared = &self.shared;
        let mut effects = Effects::default();
        shared.prepare_log_start(offset)?;
        if !self.is_unhosted && offset <= shared.high_watermark() {
            // The manager can checkpoint the offset at any time. A failure recurs below.
            drop(shared.with_manager(|_| shared.confirm_log_start(offset)));
        }
        let mut writer = shared.lock_untruncated()?;
        let moved = writer.increment_log_start(shared, offset, &mut effects);
        drop(writer);
        effects.run(shared);
        if matches!(moved, Ok(true)) {
            shared.publish_log_start(offset)?;
        }
        // Also if it did not move, because a concurrent call may not have stored it yet.
        moved.and_then(|moved| self.save_hosted_start().map(|()| moved))
    }

    /// Deletes the records below `offset`, or below the high watermark if it is `None`. Returns the
    /// new log start offset.
    ///
    /// Source: `DeleteRecords` in Kafka's protocol, `ReplicaManager.deleteRecordsOnLocalLog`.
    ///
    /// # Errors
    ///
    /// Returns `NotDeletable` for a compact-only log, and `OffsetOutOfRange` if `offset` is
    /// negative or exceeds the high watermark. Returns `Closed` or `Offline` if the log is out of
    /// service.
    pub fn delete_records(&self, offset: Option<Offset>) -> Result<Offset, LogError> {
        let policy = self.shared.config.load().cleanup_policy();
        if policy.compacts() && !policy.deletes() {
            return Err(LogError::NotDeletable);
        }
        let max = self.high_watermark();
        let offset = offset.unwrap_or(max);
        if offset.get() < 0 || offset > max {
            let min = self.log_start_offset();
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        self.increment_log_start_offset(offset)?;
        Ok(self.log_start_offset())
    }

    /// Stores the log start offset or schedules a retry, unless the caller is the host.
    pub(super) fn save_hosted_start(&self) -> Result<(), LogError> {
        if self.is_unhosted {
            return Ok(());
        }
        self.shared.defer(TaskKind::Checkpoint, self.shared.keep_hosted_start())
    }
}

impl Hosting<'_> {
    /// Like [`increment_log_start_offset`](Log::increment_log_start_offset), but a managed log
    /// first stores the offset. Neither readers nor retention see an offset that a crash can undo.
    ///
    /// The records below `offset` must be durable.
    ///
    /// # Errors
    ///
    /// Also returns the shortage that prevents storing the offset. The log start offset is then
    /// unchanged, but can still move if the process crashes.
    pub fn commit_log_start_offset(self, offset: Offset) -> Result<bool, LogError> {
        let shared = &self.log.shared;
        if !shared.is_hosted() {
            return self.log.increment_log_start_offset(offset);
        }
        let mut effects = Effects::default();
        let moved = shared.lock_layout(&mut effects).and_then(|_no_truncation| {
            let moved = shared.store_and_raise(offset, &mut effects);
            shared.offsets.pending_log_start.store(0, Ordering::Release);
            moved
        });
        effects.run(shared);
        shared.notifier.notify();
        moved
    }

    /// Returns the log start offset to checkpoint, allowing for a change in progress.
    #[must_use]
    pub fn log_start_to_checkpoint(self) -> Option<Offset> {
        // Load the bounds first: the log start offset moves before either is lifted.
        let limit = self.log.shared.offsets.log_start_limit.load(Ordering::Acquire);
        let pending =
            Offset::new(self.log.shared.offsets.pending_log_start.load(Ordering::Acquire));
        let start = self.log.shared.log_start().min(Offset::new(limit)).max(pending);
        self.log.shared.needs_log_start_entry(start).then_some(start)
    }
}

impl Shared {
    /// Returns whether `start` needs a checkpoint entry, because the segments do not imply it.
    pub(super) fn needs_log_start_entry(&self, start: Offset) -> bool {
        self.is_tiered() || start > self.segments().first().base_offset()
    }

    /// Makes the batches and gaps of an only copy durable below `start`. The recovery point rises
    /// with the log start offset, and recovery takes a torn write below it for corruption.
    fn prepare_log_start(&self, start: Offset) -> Result<(), LogError> {
        if self.copies.is_sole() && (self.log_start()..=self.high_watermark()).contains(&start) {
            self.check_open()?;
            match self.commit(start) {
                // A deletion must be able to end a shortage. Recovery allows for that.
                Err(error) if self.health.tolerates(&error) => {}
                committed => drop(committed?),
            }
        }
        self.save_gaps_of_only_copy();
        Ok(())
    }

    /// Raises the log start offset into a sealed segment, for retention. A full disk only delays
    /// storing it. The caller holds the layout lock.
    pub(crate) fn expire_below(
        self: &Arc<Self>,
        start: Offset,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        self.prepare_log_start(start)?;
        // The manager can checkpoint the offset at any time. A failure recurs below.
        drop(self.with_manager(|_| self.confirm_log_start(start)));
        self.writer.lock().increment_log_start(self, start, effects)?;
        self.publish_log_start(start)?;
        self.defer(TaskKind::Checkpoint, self.keep_hosted_start())
    }

    /// Wakes the readers after the log start offset has risen to `start`, and stores it in the
    /// log's own files.
    fn publish_log_start(self: &Arc<Self>, start: Offset) -> Result<(), LogError> {
        self.notifier.notify();
        self.save_state_or_defer()?;
        if !self.is_hosted() && self.needs_log_start_entry(start) {
            // Without this second copy, a corrupt state file would bring the records back.
            self.note_log_start();
            self.save_gaps_of_only_copy();
        }
        Ok(())
    }

    fn store_and_raise(&self, offset: Offset, effects: &mut Effects) -> Result<bool, LogError> {
        let (min, max) = (self.log_start(), self.high_watermark());
        if offset > max {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        let start = offset.max(min);
        self.confirm_log_start(start).map_err(|error| self.failed(error))?;
        self.offsets.pending_log_start.store(start.get(), Ordering::Release);
        if let Some(keeper) =
            self.offsets.keeper.as_ref().filter(|_| self.needs_log_start_entry(start))
            && !keeper.keep_log_start(start).map_err(|error| self.failed(error))?
        {
            return Err(LogError::directory(&self.dir.path(), Shortage::Space));
        }
        self.writer.lock().increment_log_start(self, offset, effects)
    }

    /// Stores the log start offset of a managed log, unless its first segment implies it.
    pub(crate) fn keep_hosted_start(&self) -> Result<(), LogError> {
        let is_kept = self.with_manager(|keeper| {
            // Loaded first: a truncation moves the log start offset before it lifts the limit.
            let limit = Offset::new(self.offsets.log_start_limit.load(Ordering::Acquire));
            let start = self.log_start().min(limit);
            self.confirm_log_start(start)?;
            Ok(!self.needs_log_start_entry(start) || keeper.keep_log_start(start)?)
        })?;
        self.check_skipped(is_kept == Some(false))
    }

    /// Checkpoints the log start offset if that saves syncs, or if the segments do not imply it, as
    /// in a tiered log. Returns whether it did.
    pub(crate) fn keep_log_start(&self, count: usize) -> Result<bool, LogError> {
        let is_needed = count > MAX_UNCHECKPOINTED_DELETES || self.is_tiered();
        let Some(keeper) = self.offsets.keeper.as_ref().filter(|_| is_needed) else {
            return Ok(false);
        };
        let kept = keeper.keep_log_start(self.log_start());
        kept.map_err(|source| self.failed(source))
    }

    /// Lowers the stored log start offset to `start` ahead of a truncation.
    pub(crate) fn lower_log_start(
        &self,
        start: Offset,
    ) -> Result<Option<LogStartLimit<'_>>, LogError> {
        self.check_open()?;
        // A failed `commit_log_start_offset` can have left a higher offset with the host.
        if start >= self.log_start() && !self.is_hosted() {
            return Ok(None);
        }
        // Set the cap first, so that a concurrent checkpoint cannot restore the old value.
        self.offsets.log_start_limit.store(start.get(), Ordering::Release);
        let limit = LogStartLimit(self);
        if let Some(keeper) = &self.offsets.keeper {
            let lowered = keeper.lower_log_start(start);
            lowered.map_err(|source| self.failed(source))?;
        }
        Ok(Some(limit))
    }
}

/// Guard that caps the checkpointed log start offset during a truncation.
pub(crate) struct LogStartLimit<'a>(&'a Shared);

impl Drop for LogStartLimit<'_> {
    fn drop(&mut self) {
        self.0.offsets.log_start_limit.store(i64::MAX, Ordering::Release);
    }
}
