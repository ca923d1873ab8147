//! Periodic maintenance tasks.

use std::sync::{Arc, Weak};

use alluvium_log::hosting::backoff_ms;
use alluvium_log::{Background, Log, LogError, Task};
use alluvium_node::BrokerConfig;
use alluvium_recovery::CheckpointKind;
use parking_lot::ReentrantMutex;

use super::{LogManager, Shared};

/// The timers of the periodic tasks.
#[derive(Debug)]
pub(super) struct Schedule {
    timers: [Timer; 6],
}

#[derive(Debug)]
struct Timer {
    task: Periodic,
    period_ms: u64,
    /// When the task is due, on the monotonic clock.
    due: i64,
    /// The number of runs in a row that hit a shortage.
    failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Periodic {
    Retention,
    Flush,
    Checkpoint(CheckpointKind),
    Producers,
}

impl Schedule {
    pub(super) fn new(config: &BrokerConfig, now: i64) -> Self {
        let due = after(now, config.initial_delay_ms());
        let timer = |task, period_ms| Timer { task, period_ms, due, failures: 0 };
        let checkpoint = |kind, period_ms| timer(Periodic::Checkpoint(kind), period_ms);
        Self {
            timers: [
                timer(Periodic::Retention, config.retention_check_interval_ms()),
                timer(Periodic::Flush, config.flush_check_interval_ms()),
                checkpoint(CheckpointKind::RecoveryPoint, config.recovery_point_interval_ms()),
                checkpoint(CheckpointKind::LogStart, config.log_start_interval_ms()),
                checkpoint(CheckpointKind::HighWatermark, config.high_watermark_interval_ms()),
                timer(Periodic::Producers, config.producer_id_check_interval_ms()),
            ],
        }
    }

    /// Returns the due tasks and reschedules them. A task with a period of 0 runs once.
    ///
    /// Source: `KafkaScheduler.schedule` in Kafka.
    fn take_due(&mut self, now: i64) -> Vec<Periodic> {
        let mut due = Vec::new();
        for timer in self.timers.iter_mut().filter(|timer| timer.due <= now) {
            due.push(timer.task);
            timer.due = if timer.period_ms == 0 { i64::MAX } else { after(now, timer.period_ms) };
        }
        due
    }

    /// Runs `task` again after a backoff, unless it is due sooner.
    fn retry(&mut self, task: Periodic, now: i64) {
        for timer in self.timers.iter_mut().filter(|timer| timer.task == task) {
            timer.failures = timer.failures.saturating_add(1);
            timer.due = timer.due.min(after(now, backoff_ms(timer.failures)));
        }
    }

    fn reset_backoff(&mut self, task: Periodic) {
        self.timers.iter_mut().filter(|timer| timer.task == task).for_each(|it| it.failures = 0);
    }
}

impl LogManager {
    /// Runs the maintenance that is due, and returns the number of periodic tasks run.
    ///
    /// Covers retention, flushes, checkpoints, producer expiry and removal of deleted logs. An I/O
    /// failure takes only the affected disk offline, and a later tick retries a task that hit a
    /// shortage. Changes nothing after shutdown, even if the tick began earlier.
    #[expect(clippy::must_use_candidate, reason = "most callers do not need the count")]
    pub fn tick(&self) -> usize {
        self.shared.tick()
    }

    /// Returns whether [the caller owns cleanup](super::ManagerOptions::caller_owns_cleanup).
    #[must_use]
    pub fn caller_owns_cleanup(&self) -> bool {
        self.shared.caller_owns_cleanup
    }

    /// Calls [`tick`](Self::tick) every `every_ms` milliseconds on the background executor, until
    /// the manager is stopped or dropped.
    pub fn tick_in_background(&self, every_ms: u64) {
        schedule_tick(&self.shared, &self.ticks.0, every_ms);
    }
}

/// A lock held during each background tick. A tick holds logs and therefore directory locks, so
/// stopping or dropping the manager waits for it. Reentrant, because a tick runs callbacks.
#[derive(Debug, Default)]
pub(super) struct TickGuard(Arc<ReentrantMutex<()>>);

impl TickGuard {
    pub(super) fn wait(&self) {
        drop(self.0.lock());
    }
}

impl Drop for TickGuard {
    fn drop(&mut self) {
        self.wait();
    }
}

fn schedule_tick(shared: &Arc<Shared>, running: &Arc<ReentrantMutex<()>>, every_ms: u64) {
    let weak: Weak<Shared> = Arc::downgrade(shared);
    let running = Arc::clone(running);
    let work = move || {
        let _running = running.lock();
        let Some(shared) = weak.upgrade() else { return };
        shared.tick();
        if shared.check_running().is_ok() {
            schedule_tick(&shared, &running, every_ms);
        }
    };
    shared.background.after(every_ms, Task::new("tick", work));
}

impl Shared {
    fn tick(&self) -> usize {
        if self.check_running().is_err() {
            return 0;
        }
        // First, because it frees the space that the other tasks may need.
        // A failure is recorded on the task board.
        drop(self.delete_due());
        if let Some(_changing) = self.changing.try_lock()
            && self.check_running().is_ok()
        {
            self.retry_unmade();
        }
        let due = self.schedule.lock().take_due(self.clock.monotonic_ms());
        for &task in &due {
            if self.run(task) {
                self.schedule.lock().reset_backoff(task);
            }
        }
        self.retry_unstored_configs();
        self.retire_failed_dirs();
        self.gauge();
        due.len()
    }

    /// Writes a checkpoint again after a backoff.
    pub(super) fn retry_checkpoint(&self, kind: CheckpointKind) {
        self.schedule.lock().retry(Periodic::Checkpoint(kind), self.clock.monotonic_ms());
    }

    /// Runs a task. Returns `false` if it scheduled a retry.
    fn run(&self, task: Periodic) -> bool {
        match task {
            Periodic::Retention if self.caller_owns_cleanup => true,
            Periodic::Retention => self.for_each_log(task, |log| {
                if log.config().cleanup_policy().compacts() && self.gate.runs_retention() {
                    return Ok(());
                }
                log.delete_old_segments().map(drop)
            }),
            Periodic::Flush => self.for_each_log(task, |log| log.flush_if_due().map(drop)),
            Periodic::Producers => self.for_each_log(task, Log::remove_expired_producers),
            Periodic::Checkpoint(kind) => {
                // An idle store then needs no replay.
                let journal = self.journal().filter(|_| kind == CheckpointKind::RecoveryPoint);
                let is_released = journal.is_none_or(|journal| journal.checkpoint().is_ok());
                let live = self.dirs.iter().filter(|dir| dir.is_live());
                let write =
                    |dir| self.write_checkpoint(dir, kind).and_then(|()| self.remove_emptied(dir));
                live.filter(|dir| write(dir).is_err()).count() == 0 && is_released
            }
        }
    }

    /// Runs `work` on every active log without holding a map lock. After a shortage, schedules a
    /// retry of `task` and returns `false`.
    fn for_each_log(&self, task: Periodic, work: impl Fn(&Log) -> Result<(), LogError>) -> bool {
        let mut logs = self.active_logs();
        logs.extend(self.futures.iter().map(|entry| entry.value().clone()));
        let mut is_complete = true;
        for hosted in logs.iter().filter(|hosted| hosted.dir.is_live()) {
            if let Err(error) = work(&hosted.log) {
                is_complete &= !hosted.dir.health().tolerates(&error);
                // The log reports a failed retention pass itself.
                if task != Periodic::Retention {
                    let (log, error): (_, &dyn std::error::Error) = (hosted.log.name(), &error);
                    tracing::warn!(log, error, "a task failed");
                }
            }
        }
        if !is_complete {
            self.schedule.lock().retry(task, self.clock.monotonic_ms());
        }
        is_complete
    }

    fn gauge(&self) {
        let (mut segments, mut size_bytes) = self.activity.idle_totals();
        let mut recovery_bytes = 0;
        for entry in self.active_logs() {
            recovery_bytes += entry.log.recovery_bytes();
            segments += entry.log.segment_count();
            size_bytes += entry.log.size_bytes();
        }
        let offline = self.dirs.iter().filter(|dir| !dir.is_live()).count();
        crate::metrics::to_recover(recovery_bytes);
        crate::metrics::read_from_disk();
        crate::metrics::state(self.logs.len() + self.deferred.len(), segments, size_bytes);
        crate::metrics::offline(offline, self.offline.len() + self.unloaded_count());
    }
}

/// Returns the time that is `ms` milliseconds after `now`.
pub(super) fn after(now: i64, ms: u64) -> i64 {
    now.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX))
}
