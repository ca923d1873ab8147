//! Decides when the offsets of an open log are saved.

use std::sync::Arc;

use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_recovery::FileError;
use alluvium_recovery::evidence::StateFile;

use super::state_files::StateFiles;
use crate::hosting::OffsetKeeper;
use crate::log::{Log, LogError, Shared};
use crate::tasks::TaskKind;

/// The minimum time between saves caused by [`Log::flush`] within one segment. Equals Kafka's
/// default `replica.high.watermark.checkpoint.interval.ms`.
const SAVE_INTERVAL_MS: u64 = 5000;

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
    /// other [`Shortage`] is returned.
    pub fn checkpoint(&self) -> Result<(), LogError> {
        self.shared.check_open()?;
        self.save_offsets()
    }

    /// Saves the offsets, unless the log was closed concurrently.
    pub(crate) fn save_offsets(&self) -> Result<(), LogError> {
        let saved = self.shared.save_state();
        if self.shared.is_state_dirty() {
            self.shared.schedule_retry();
        }
        saved.and_then(|()| self.save_hosted_start())?;
        if self.is_unhosted {
            return Ok(());
        }
        self.shared.with_manager(|it| it.save_high_watermark(self.high_watermark())).map(drop)
    }
}

impl Shared {
    /// Saves the current offsets. Takes the flush lock.
    pub(crate) fn save_state(&self) -> Result<(), LogError> {
        self.with_store(|store| store.save(self, self.current_state(), self.log_end()))
    }

    /// Saves the offsets after a completed change, or schedules a retry.
    pub(crate) fn save_state_or_defer(self: &Arc<Self>) -> Result<(), LogError> {
        self.defer(TaskKind::Checkpoint, self.save_state().and_then(|()| self.check_state_saved()))
    }

    /// Fails if a full disk made the last save skip its write.
    pub(crate) fn check_state_saved(&self) -> Result<(), LogError> {
        self.check_skipped(self.is_state_dirty())
    }

    /// Fails if a full disk has kept offsets from being saved, and the log can retry.
    pub(super) fn check_skipped(&self, is_skipped: bool) -> Result<(), LogError> {
        let skipped = is_skipped.then(|| LogError::directory(&self.dir.path(), Shortage::Space));
        skipped.filter(|error| self.health.tolerates(error)).map_or(Ok(()), Err)
    }

    fn is_state_dirty(&self) -> bool {
        self.offsets.files.as_ref().is_some_and(|store| store.lock().is_dirty)
            && self.check_open().is_ok()
    }

    /// Saves the offsets after a flush, if that shortens recovery or the interval has elapsed.
    pub(crate) fn save_state_if_due(&self) -> Result<(), LogError> {
        self.with_store(|store| {
            let now = self.clock.monotonic_ms();
            let is_recent = |at: i64| now.abs_diff(at) < SAVE_INTERVAL_MS;
            let active = self.active_base();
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
    pub(crate) fn save_closed_state(&self, is_clean: bool) -> Result<(), LogError> {
        let Some(store) = &self.offsets.files else { return Ok(()) };
        let _flushing = self.flusher.lock();
        let (state, segments) = (self.current_state(), self.segments());
        let closed = || state.closed(self.dir.io(), &self.dir.path(), segments.active());
        let state = if is_clean { closed() } else { Ok(state) };
        self.check_saved(state.and_then(|state| store.lock().save(self, state, self.log_end())))
    }

    /// Lowers the saved offsets ahead of a truncation. The caller holds the flush lock.
    pub(crate) fn lower_state(&self, end: Offset, start: Offset) -> Result<(), LogError> {
        let Some(store) = &self.offsets.files else { return Ok(()) };
        self.check_open()?;
        let mut store = store.lock();
        let lowered = store.saved.lowered(end, start);
        self.check_saved(store.save(self, lowered, end.min(self.log_end())))
    }

    /// Calls the keeper of an open, managed log. The flush lock excludes a truncation.
    pub(super) fn with_manager<T>(
        &self,
        save: impl FnOnce(&dyn OffsetKeeper) -> Result<T, FileError>,
    ) -> Result<Option<T>, LogError> {
        let Some(keeper) = self.offsets.keeper.as_deref().filter(|_| self.is_hosted()) else {
            return Ok(None);
        };
        let _running = self.tasks.in_flight().begin();
        let _flushing = self.flusher.lock();
        self.health.check()?;
        // After a concurrent close, the manager writes the final offsets.
        let saved = self.check_open().is_ok().then(|| save(keeper));
        saved.transpose().map_err(|error| self.failed(error))
    }

    fn with_store(
        &self,
        save: impl FnOnce(&mut StateFiles) -> Result<(), FileError>,
    ) -> Result<(), LogError> {
        let Some(store) = &self.offsets.files else { return Ok(()) };
        let _flushing = self.flusher.lock();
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
        let recovery_point = self.flusher.recovery_point();
        StateFile::new(recovery_point, self.log_start(), self.high_watermark())
    }
}
