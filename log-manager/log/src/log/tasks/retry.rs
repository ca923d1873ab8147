//! Completes the work that a shortage interrupted, in the background and with backoff.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::effects::task_of;
use crate::hosting::backoff_ms;
use crate::log::{LogError, Shared};
use crate::tasks::{Background, TaskKind};
use crate::trace;

impl Shared {
    /// Records a step that follows a completed change. After a shortage, schedules a retry and
    /// returns `Ok`, because an error would tell the caller that nothing changed.
    ///
    /// The caller must not hold the log's locks.
    pub(crate) fn defer(
        self: &Arc<Self>,
        kind: TaskKind,
        result: Result<(), LogError>,
    ) -> Result<(), LogError> {
        let Err(error) = result else { return Ok(()) };
        self.record_failure(kind, &error);
        if !self.health.tolerates(&error) {
            return Err(error);
        }
        self.schedule_retry();
        Ok(())
    }

    /// Records the result of a background task, and schedules a retry after a shortage.
    pub(crate) fn report(self: &Arc<Self>, kind: TaskKind, result: Result<(), LogError>) {
        if result.is_ok() {
            self.health.tasks().succeeded(kind, self.name(), 0);
        }
        // Any other failure has been handled at its source.
        drop(self.defer(kind, result));
    }

    pub(crate) fn record_failure(&self, kind: TaskKind, error: &LogError) {
        // A deleted log would be listed as failing forever.
        let is_closed = || matches!(self.check_open(), Err(LogError::Closed { .. }));
        if !is_closed() {
            self.health.tasks().failed(kind, self.name(), error);
            if is_closed() {
                self.health.tasks().forget(self.name());
            }
            let error: &dyn std::error::Error = error;
            trace::warn!(log = self.name(), task = %kind, error, "background work failed");
        }
    }

    /// Starts the retry timer unless it is pending. The caller must not hold the log's locks.
    pub(crate) fn schedule_retry(self: &Arc<Self>) {
        // Without a timer, the retry would recurse until the shortage ends. The log's next flush
        // or its close does the work instead.
        if !self.tasks.background.has_timers()
            || self.tasks.is_retry_scheduled.swap(true, Ordering::AcqRel)
        {
            return;
        }
        let failures = self.tasks.failures.fetch_add(1, Ordering::AcqRel).saturating_add(1);
        let task = task_of(self, "retry after a shortage", Self::catch_up);
        self.tasks.background.after(backoff_ms(failures), task);
    }

    /// Runs every step that can be outstanding. Each does nothing if it is not.
    fn catch_up(self: &Arc<Self>) {
        self.tasks.is_retry_scheduled.swap(false, Ordering::AcqRel);
        // First, because it frees the space that the other steps need.
        for files in self.tasks.pending_deletions.overdue() {
            self.unlink_or_retry(&files);
        }
        let finished = self.finish_interrupted().and_then(|()| self.take_owed_snapshot());
        let flushed = self.flush_or_commit(self.log_end()).and_then(|()| self.write_epochs());
        self.report(TaskKind::Flush, finished.and(flushed));
        let saved = self.save_state().and_then(|()| self.check_state_saved());
        let saved = saved.and_then(|()| self.keep_hosted_start());
        self.report(TaskKind::Checkpoint, saved.and(self.store_config()));
        if !self.tasks.is_retry_scheduled.load(Ordering::Acquire) {
            self.tasks.failures.store(0, Ordering::Release);
        }
    }
}
