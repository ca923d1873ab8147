//! Deferred work, collected under the writer lock and scheduled after it is released.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use alluvium_record_format::Offset;
use alluvium_segment::Segment;
use alluvium_tasks::parallel_map;

use super::pending_deletions::DeletedFiles;
use super::retention_timer::resume_retention;
use crate::log::{Shared, sync_threads};
use crate::tasks::{Background, Task, TaskKind};

/// Work that must not run under the writer lock.
#[derive(Debug, Default)]
pub(crate) struct Effects(Vec<Effect>);

#[derive(Debug)]
pub(crate) enum Effect {
    /// Make everything below the offset durable.
    FlushTo(Offset),
    /// Write the leader epoch checkpoint.
    WriteEpochs,
    /// Make the directory entries of the side files durable, so that a roll need not.
    SyncSideFiles,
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
    pub(crate) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    /// Requests a write of the leader epoch checkpoint.
    pub(crate) fn write_epochs(&mut self) {
        if !self.0.iter().any(|effect| matches!(effect, Effect::WriteEpochs)) {
            self.0.push(Effect::WriteEpochs);
        }
    }

    /// Requests the removal of `.deleted` files. Requests with the same delay are merged.
    pub(crate) fn delete(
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
    pub(crate) fn publish_deletions(&mut self, shared: &Shared) {
        self.0 = self.0.drain(..).map(|effect| effect.published(shared)).collect();
    }

    /// Schedules the work. The caller must not hold the log's locks, because it may run inline.
    pub(crate) fn run(self, shared: &Arc<Shared>) {
        for effect in self.0 {
            effect.run(shared);
        }
    }
}

impl Effect {
    fn published(self, shared: &Shared) -> Self {
        let Self::Delete { delay_ms, segments, snapshots } = self else { return self };
        let files = shared.await_deletion(segments, snapshots);
        Self::Unlink { delay_ms, files: Arc::downgrade(&files) }
    }

    fn run(self, shared: &Arc<Shared>) {
        let (delay_ms, task) = match self {
            Self::FlushTo(offset) => {
                resume_retention(shared);
                let work = move |shared: &Arc<Shared>| {
                    shared.report(TaskKind::Flush, shared.flush_or_commit(offset));
                    drop(shared.save_state_or_defer());
                };
                (0, task_of(shared, "flush a rolled segment", work))
            }
            // The next flush writes the file. Until then, recovery finds the epoch in the batches.
            Self::WriteEpochs if shared.has_journal() && !shared.has_epoch_file() => return,
            Self::WriteEpochs => (0, epoch_task(shared)),
            Self::SyncSideFiles => {
                // A failed sync takes the directory offline. The roll repeats any other failure.
                let work = |shared: &Arc<Shared>| drop(shared.sync_side_file_entries());
                (0, task_of(shared, "prepare the first roll", work))
            }
            Self::NotifyJournal => return shared.notify_journal(),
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
        shared.tasks.background().after(delay_ms, task);
    }
}

/// Creates a task that writes the leader epoch checkpoint. A new topic or a failover changes those
/// of many logs, so the first of their tasks writes all concurrently.
fn epoch_task(shared: &Arc<Shared>) -> Task {
    const NAME: &str = "write leader epochs";
    let work = |shared: &Arc<Shared>| shared.report(TaskKind::Flush, shared.write_epochs());
    let [queued, own] = [(); 2].map(|()| task_of(shared, NAME, work));
    let (health, pool) = (shared.health.clone(), Arc::clone(shared.dir.pool()));
    health.epoch_writes().lock().push(queued);
    Task::new(NAME, move || {
        let all = std::mem::take(&mut *health.epoch_writes().lock());
        if let threads @ 2.. = sync_threads(all.len(), &pool) {
            parallel_map(all, threads, Task::run);
        }
        own.run();
    })
}

/// Creates a task that runs only if the log is still open.
pub(crate) fn task_of(
    shared: &Arc<Shared>,
    name: &'static str,
    work: impl FnOnce(&Arc<Shared>) + Send + 'static,
) -> Task {
    let (log, in_flight) = (Arc::downgrade(shared), Arc::clone(shared.tasks.in_flight()));
    Task::new(name, move || {
        // Dropped after `shared`, so that a close waits until the task has released the log.
        let Some(_running) = in_flight.begin() else { return };
        if let Some(shared) = log.upgrade() {
            work(&shared);
        }
    })
}
