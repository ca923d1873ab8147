//! Persists the offsets of an open standalone log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_node::{Checkpoints, LogDir, PartitionPath};
use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_recovery::evidence::infer_recovery_point;
use alluvium_recovery::{CheckpointKind, CleanShutdown, FileError};
use alluvium_segment::files::is_managed;
use alluvium_segment::{DirLock, Io};

use super::{LogState, StateFile, StoredOffsets};
use crate::log::{Log, LogError, LogOptions, Shared};
use crate::{CheckpointKeeper, OffsetKeeper, TaskKind, trace};

/// The minimum time between saves caused by [`Log::flush`] within one segment. Equals Kafka's
/// default `replica.high.watermark.checkpoint.interval.ms`.
const SAVE_INTERVAL_MS: u64 = 5000;

/// Writes the state file, and the log's entries in a managed log directory's checkpoints.
///
/// Used only under the flush lock, so a save cannot undo the lowering that precedes a truncation.
#[derive(Debug)]
pub(in crate::log) struct StateStore {
    has_file: bool,
    checkpoints: Option<CheckpointKeeper>,
    /// The caller's keeper, if it stores the log start offset.
    keeper: Option<Arc<dyn OffsetKeeper>>,
    /// The state last saved. No offset on disk is higher.
    saved: StateFile,
    /// Whether the disk may differ from `saved`.
    is_dirty: bool,
    saved_by_flush_at: Option<i64>,
}

impl StateStore {
    /// Reads a log's state, applies the caller's overrides, and marks the log as in use.
    pub(in crate::log) fn open(
        io: &Io,
        partition: &PartitionPath,
        lock: &DirLock,
        options: &mut LogOptions,
        is_new: bool,
    ) -> Result<(LogState, Option<Self>), FileError> {
        let (dir, log_dir) = (partition.path(), partition.log_dir());
        // A caller with a keeper maintains the checkpoints and the marker itself.
        let key = StoredOffsets::checkpoint_key(dir)
            .filter(|_| options.keeper.is_none() && is_managed(log_dir));
        let checkpoints = key.map(|key| CheckpointKeeper::new(log_dir, key));
        let mut listed = Checkpoints::default();
        if let Some(keeper) = &checkpoints {
            let _siblings = lock.serialize();
            if is_new {
                // These entries describe an earlier log with the same name.
                for kind in CheckpointKind::ALL {
                    keeper.update(io, kind, |_| None)?;
                }
            }
            listed = LogDir::new(log_dir).checkpoints(io)?;
            // Never written back: the marker would also vouch for the sibling logs.
            CleanShutdown::remove(io, log_dir)?;
        }
        for error in listed.take_errors() {
            if Shortage::of(&error).is_some() {
                return Err(error);
            }
            trace::warn!(error = &error as &dyn std::error::Error, "ignoring checkpoint");
        }
        let mut stored = LogState::read(io, partition, &listed)?;
        options.ignores_resume_point |= options.owns_state()
            && StoredOffsets::forces_scan(dir, options.resolved_copies(), stored.recovery_point);
        if stored == LogState::default() && checkpoints.is_none() && options.owns_state() {
            stored.recovery_point = infer_recovery_point(dir)?;
        }
        let kept = options.keeper.as_ref().map_or(Ok(None), |it| it.stored_log_start(is_new))?;
        stored.log_start_offset = stored.log_start_offset.max(kept.unwrap_or_default());
        let state = options.override_state(stored);
        let high_watermark = state.high_watermark.unwrap_or_default();
        let saved = StateFile::new(state.recovery_point, state.log_start_offset, high_watermark);
        let exists = dir.join(LogState::FILE_NAME).exists();
        let has_file = exists || options.owns_state();
        if has_file {
            allow_full_disk(saved.write(io, dir), !exists)?;
        }
        let keeper = kept.and(options.keeper.clone());
        let is_dirty = checkpoints.is_some() || keeper.is_some();
        let store =
            Self { has_file, checkpoints, keeper, saved, is_dirty, saved_by_flush_at: None };
        Ok((state, (has_file || is_dirty).then_some(store)))
    }

    /// Saves `next` for a log that ends at `end`.
    fn save(&mut self, log: &Shared, next: StateFile, end: Offset) -> Result<(), FileError> {
        if next == self.saved && !self.is_dirty && end == log.log_end() {
            return Ok(());
        }
        let (io, dir) = (log.dir.io(), log.dir.path());
        // Stale lower offsets are safe, so a full disk only blocks lowering them.
        let only_rises = next.recovery_point >= self.saved.recovery_point
            && next.log_start_offset >= self.saved.log_start_offset
            && end >= self.saved.high_watermark;
        let mut is_saved = true;
        self.is_dirty = true;
        if self.has_file {
            let may_skip = only_rises || !dir.join(LogState::FILE_NAME).exists();
            is_saved = allow_full_disk(next.write(io, &dir), may_skip)?;
        }
        if let Some(keeper) = &self.checkpoints {
            keeper.update(io, CheckpointKind::Cleaner, |entry| Some(entry?.min(end)))?;
            let written = LogState::WRITE_ORDER.into_iter().try_for_each(|kind| {
                let is_needed = kind != CheckpointKind::LogStart
                    || log.needs_log_start_entry(next.log_start_offset);
                keeper.update(io, kind, |_| {
                    LogState::of(next.into()).entry(kind).filter(|_| is_needed)
                })?;
                Ok(())
            });
            is_saved &= allow_full_disk(written, only_rises)?;
        }
        if let Some(keeper) = &self.keeper
            && log.needs_log_start_entry(next.log_start_offset)
        {
            is_saved &= allow_full_disk(keeper.save_log_start(next.log_start_offset), only_rises)?;
        }
        (self.saved, self.is_dirty) = (next, !is_saved);
        Ok(())
    }
}

impl Log {
    /// Durably saves the recovery point, log start offset and high watermark of a standalone log.
    ///
    /// The log also saves them after a roll, a truncation or a move of the log start offset, on
    /// close and drop, and on [`flush`](Self::flush) at most every five seconds. Call this if the
    /// current high watermark must survive a crash. It does not flush records.
    ///
    /// A log of a `LogManager` saves its log start offset and high watermark in the checkpoints.
    /// Does nothing if the caller keeps the offsets.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline`. A failed write takes the log directory offline, but a full
    /// disk only logs a warning and leaves the older offsets in place until a retry succeeds. Any
    /// other [`Shortage`](alluvium_platform::Shortage) is returned.
    pub fn checkpoint(&self) -> Result<(), LogError> {
        self.shared.check_open()?;
        self.save_offsets()
    }

    /// Saves the offsets, unless the log was closed concurrently.
    pub(in crate::log) fn save_offsets(&self) -> Result<(), LogError> {
        let saved = self.shared.save_state();
        if self.shared.is_state_dirty() {
            self.shared.schedule_retry();
        }
        saved.and_then(|()| self.save_hosted_offsets())
    }
}

impl Shared {
    /// Saves the current offsets. Takes the flush lock.
    pub(in crate::log) fn save_state(&self) -> Result<(), LogError> {
        self.with_store(|store| store.save(self, self.current_state(), self.log_end()))
    }

    /// Saves the offsets after a completed change, or schedules a retry.
    pub(in crate::log) fn save_state_or_defer(self: &Arc<Self>) -> Result<(), LogError> {
        self.defer(TaskKind::Checkpoint, self.save_state().and_then(|()| self.check_state_saved()))
    }

    /// Fails if a full disk made the last save skip its write.
    pub(in crate::log) fn check_state_saved(&self) -> Result<(), LogError> {
        let full = || LogError::directory(&self.dir.path(), Shortage::Space);
        let skipped = self.is_state_dirty().then(full);
        skipped.filter(|error| self.health.tolerates(error)).map_or(Ok(()), Err)
    }

    fn is_state_dirty(&self) -> bool {
        self.state.as_ref().is_some_and(|store| store.lock().is_dirty) && self.check_open().is_ok()
    }

    /// Saves the offsets after a flush, if that shortens recovery or the interval has elapsed.
    pub(in crate::log) fn save_state_if_due(&self) -> Result<(), LogError> {
        self.with_store(|store| {
            let now = self.clock.monotonic_ms();
            let is_recent = |at: i64| now.abs_diff(at) < SAVE_INTERVAL_MS;
            let active = self.segments.load().active().base_offset();
            if store.saved.recovery_point >= active
                && store.saved_by_flush_at.is_some_and(is_recent)
            {
                return Ok(());
            }
            store.saved_by_flush_at = Some(now);
            store.save(self, self.current_state(), self.log_end())
        })
    }

    /// Saves the final state of a closed and flushed log.
    pub(in crate::log) fn save_closed_state(&self, is_clean: bool) -> Result<(), LogError> {
        let Some(store) = &self.state else { return Ok(()) };
        let _flushing = self.flushing.lock();
        let (state, segments) = (self.current_state(), self.segments.load());
        let closed = || state.closed(self.dir.io(), &self.dir.path(), segments.active());
        let state = if is_clean { closed() } else { Ok(state) };
        self.check_saved(state.and_then(|state| store.lock().save(self, state, self.log_end())))
    }

    /// Lowers the saved offsets ahead of a truncation. The caller holds the flush lock.
    pub(in crate::log) fn lower_state(&self, end: Offset, start: Offset) -> Result<(), LogError> {
        let Some(store) = &self.state else { return Ok(()) };
        self.check_open()?;
        let mut store = store.lock();
        let lowered = store.saved.lowered(end, start);
        self.check_saved(store.save(self, lowered, end.min(self.log_end())))
    }

    fn with_store(
        &self,
        save: impl FnOnce(&mut StateStore) -> Result<(), FileError>,
    ) -> Result<(), LogError> {
        let Some(store) = &self.state else { return Ok(()) };
        let _flushing = self.flushing.lock();
        self.health.check()?;
        if self.check_open().is_err() {
            // A concurrent close writes the final state.
            return Ok(());
        }
        self.check_saved(save(&mut store.lock()))
    }

    fn check_saved(&self, saved: Result<(), FileError>) -> Result<(), LogError> {
        match saved {
            Err(error) if !error.is_not_found() => Err(self.failed(error)),
            // A deleted partition has no state to save.
            _ => Ok(()),
        }
    }

    fn current_state(&self) -> StateFile {
        let recovery_point = Offset::new(self.recovery_point.load(Ordering::Acquire));
        StateFile::new(recovery_point, self.log_start(), self.high_watermark.load().offset)
    }
}

/// Turns a full disk into `Ok(false)` if the write may be skipped.
fn allow_full_disk(written: Result<(), FileError>, may_skip: bool) -> Result<bool, FileError> {
    match written {
        Err(error) if may_skip && error.is_storage_full() => {
            trace::warn!(path = %error.path().display(), "disk is full; offsets were not saved");
            Ok(false)
        }
        written => written.map(|()| true),
    }
}
