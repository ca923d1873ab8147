//! Deferred work, collected under the writer lock and scheduled after it is released.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use alluvium_record_format::Offset;
use alluvium_segment::Segment;

use super::Shared;
use super::pending_deletions::DeletedFiles;
use crate::{Background, Task, TaskKind};

/// Work that must not run under the writer lock.
#[derive(Debug, Default)]
pub(super) struct Effects(Vec<Effect>);

#[derive(Debug)]
pub(super) enum Effect {
    /// Make everything below the offset durable.
    FlushTo(Offset),
    /// Write the leader epoch checkpoint.
    WriteEpochs,
    /// Tell the journal that the writer lock is released.
    NotifyJournal,
    /// Complete the work that a shortage interrupted.
    Retry,
    /// Replace the resume point that a truncation has deleted.
    QueueResumePoint,
    /// Remove files that have been renamed.
    Delete { delay_ms: u64, segments: Vec<Arc<Segment>>, snapshots: Vec<PathBuf> },
    /// The same, once the files are among the pending deletions.
    Unlink { delay_ms: u64, files: Weak<DeletedFiles> },
}

impl Effects {
    /// Requests work that is not merged with earlier requests.
    pub(super) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    /// Requests a write of the leader epoch checkpoint.
    pub(super) fn write_epochs(&mut self) {
        if !self.0.iter().any(|effect| matches!(effect, Effect::WriteEpochs)) {
            self.0.push(Effect::WriteEpochs);
        }
    }

    /// Requests the removal of `.deleted` files. Requests with the same delay are merged.
    pub(super) fn delete(
        &mut self,
        delay_ms: u64,
        segments: Vec<Arc<Segment>>,
        snapshots: Vec<PathBuf>,
    ) {
        if segments.is_empty() && snapshots.is_empty() {
            return;
        }
        for effect in &mut self.0 {
            if let Effect::Delete { delay_ms: other, segments: merged, snapshots: paths } = effect
                && *other == delay_ms
            {
                merged.extend(segments);
                return paths.extend(snapshots);
            }
        }
        self.0.push(Effect::Delete { delay_ms, segments, snapshots });
    }

    /// Adds the requested removals to the pending deletions, where other threads can find them.
    pub(super) fn publish_deletions(&mut self, shared: &Shared) {
        self.0 = self.0.drain(..).map(|effect| effect.published(shared)).collect();
    }

    /// Schedules the work. The caller must not hold the log's locks, because it may run inline.
    pub(super) fn run(self, shared: &Arc<Shared>) {
        for effect in self.0 {
            effect.run(shared);
        }
    }
}

impl Effect {
    fn published(self, shared: &Shared) -> Self {
        let Self::Delete { delay_ms, segments, snapshots } = self else { return self };
        let files = Arc::new(DeletedFiles::new(segments, snapshots));
        shared.pending_deletions.keep(&files);
        Self::Unlink { delay_ms, files: Arc::downgrade(&files) }
    }

    fn run(self, shared: &Arc<Shared>) {
        let (delay_ms, task) = match self {
            Self::FlushTo(offset) => {
                let work = move |shared: &Arc<Shared>| {
                    shared.report(TaskKind::Flush, shared.flush_or_commit(offset));
                    drop(shared.save_state_or_defer());
                };
                (0, task_of(shared, "flush a rolled segment", work))
            }
            // The next flush writes the file. Until then, recovery finds the epoch in the batches.
            Self::WriteEpochs if shared.journal.is_some() && !shared.has_epoch_file() => return,
            Self::WriteEpochs => {
                let work =
                    |shared: &Arc<Shared>| shared.report(TaskKind::Flush, shared.write_epochs());
                (0, task_of(shared, "write leader epochs", work))
            }
            Self::NotifyJournal => {
                return shared.journal.iter().for_each(|it| it.hook.unlocked());
            }
            Self::QueueResumePoint => return shared.queue_resume_point(),
            Self::Retry => return shared.schedule_retry(),
            Self::Delete { .. } => return self.published(shared).run(shared),
            Self::Unlink { delay_ms, files } => {
                let work = move |shared: &Arc<Shared>| {
                    if let Some(files) = files.upgrade() {
                        shared.unlink_or_retry(&files);
                    }
                };
                (delay_ms, task_of(shared, "delete old files", work))
            }
        };
        shared.background.after(delay_ms, task);
    }
}

/// Starts the `flush.ms` timer, unless it is disabled or pending. The caller must not hold the
/// log's locks.
pub(super) fn schedule_flush(shared: &Arc<Shared>) {
    let delay_ms = shared.config.load().flush_ms();
    let is_disabled = delay_ms == i64::MAX.unsigned_abs();
    if is_disabled || shared.is_flush_scheduled.swap(true, Ordering::AcqRel) {
        return;
    }
    let work = |shared: &Arc<Shared>| {
        // The swap synchronizes with every append that found the timer pending, so the flush
        // covers them. Later appends start a new timer.
        shared.is_flush_scheduled.swap(false, Ordering::AcqRel);
        let end = shared.log_end();
        let flushed = match shared.journaled() {
            // Checkpoints sync the segments of all logs together.
            Some(_) => shared.commit(end).map(drop),
            None => shared.flush_or_commit(end),
        };
        shared.report(TaskKind::Flush, flushed);
        drop(shared.defer(TaskKind::Checkpoint, shared.save_state_if_due()));
    };
    shared.background.after(delay_ms, task_of(shared, "flush after flush.ms", work));
}

/// Creates a task that runs only if the log is still open.
pub(super) fn task_of(
    shared: &Arc<Shared>,
    name: &'static str,
    work: impl FnOnce(&Arc<Shared>) + Send + 'static,
) -> Task {
    let (log, in_flight) = (Arc::downgrade(shared), Arc::clone(&shared.in_flight));
    Task::new(name, move || {
        // Dropped after `shared`, so that a close waits until the task has released the log.
        let Some(_running) = in_flight.begin() else { return };
        if let Some(shared) = log.upgrade() {
            work(&shared);
        }
    })
}
