//! Periodic maintenance tasks.

use crate::lifecycle::ManagerHosting;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log::hosting::{PeriodicWork, backoff_ms};
use alluvium_log::tasks::{Background, Task};
use alluvium_node::BrokerConfig;
use alluvium_recovery::CheckpointKind;
use parking_lot::{MutexGuard, ReentrantMutex};

use super::data_dir::DataDir;
use super::tally::Totals;
use super::{LogManager, Shared};

/// The timers of one log directory's periodic tasks.
#[derive(Debug)]
pub(super) struct Schedule {
    timers: Vec<Timer>,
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
    Logs(PeriodicWork),
    Checkpoint(CheckpointKind),
}

impl Schedule {
    pub(super) fn new(config: &BrokerConfig, now: i64) -> Self {
        let due = after(now, config.initial_delay_ms());
        let timer = |task, period_ms| Timer { task, period_ms, due, failures: 0 };
        let checkpoint = |kind, period_ms| timer(Periodic::Checkpoint(kind), period_ms);
        let period_of = |work| match work {
            PeriodicWork::Flush => config.flush_check_interval_ms(),
            PeriodicWork::Producers => config.producer_id_check_interval_ms(),
            _ => config.retention_check_interval_ms(),
        };
        let of_logs = PeriodicWork::ALL.iter().map(|&it| timer(Periodic::Logs(it), period_of(it)));
        let checkpoints = [
            checkpoint(CheckpointKind::RecoveryPoint, config.recovery_point_interval_ms()),
            checkpoint(CheckpointKind::LogStart, config.log_start_interval_ms()),
            checkpoint(CheckpointKind::HighWatermark, config.high_watermark_interval_ms()),
        ];
        Self { timers: of_logs.chain(checkpoints).collect() }
    }

    /// Returns the due tasks with their ranks, and reschedules them. A task with a period of 0
    /// runs once.
    ///
    /// Source: `KafkaScheduler.schedule` in Kafka.
    fn take_due(&mut self, now: i64) -> Vec<(usize, Periodic)> {
        let mut due = Vec::new();
        for (rank, timer) in self.timers.iter_mut().enumerate().filter(|it| it.1.due <= now) {
            due.push((rank, timer.task));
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
        let count = self.shared.tick(&self.shared.dirs);
        self.shared.gauge();
        count
    }

    /// Does the work of [`tick`](Self::tick) every `every_ms` milliseconds on the background
    /// executor, until the manager is stopped or dropped. An executor without timers ticks once.
    ///
    /// Each log directory has its own task, so a stalled one delays no other. A further task
    /// updates the gauges. It warns, at most once a minute, of a directory with an operation that
    /// has been pending for two seconds.
    pub fn tick_in_background(&self, every_ms: u64) {
        for index in 0..self.ticks.0.running.len() {
            schedule_tick(&self.shared, &self.ticks.0, index, every_ms);
        }
    }
}

impl ManagerHosting<'_> {
    /// Returns whether [the caller owns cleanup](super::ManagerOptions::caller_owns_cleanup).
    #[must_use]
    pub fn caller_owns_cleanup(self) -> bool {
        self.manager.shared.caller_owns_cleanup
    }
}

/// Ends the background ticks. A tick holds logs and therefore directory locks, so stopping or
/// dropping the manager waits for it.
#[derive(Debug)]
pub(super) struct TickGuard(Arc<Ticks>);

#[derive(Debug)]
struct Ticks {
    /// Held during the tick of each directory, and last, of the monitor. Reentrant, because a tick
    /// runs callbacks.
    running: Vec<ReentrantMutex<()>>,
    is_closed: AtomicBool,
}

impl TickGuard {
    pub(super) fn new(dirs: usize) -> Self {
        let running = (0..=dirs).map(|_| ReentrantMutex::default()).collect();
        Self(Arc::new(Ticks { running, is_closed: AtomicBool::new(false) }))
    }

    pub(super) fn close(&self) {
        self.0.is_closed.store(true, Ordering::Release);
        self.0.running.iter().for_each(|it| drop(it.lock()));
    }
}

impl Drop for TickGuard {
    fn drop(&mut self) {
        self.close();
    }
}

fn schedule_tick(shared: &Arc<Shared>, ticks: &Arc<Ticks>, index: usize, every_ms: u64) {
    let (weak, ticks) = (Arc::downgrade(shared), Arc::clone(ticks));
    let task = Task::new("tick", move || {
        let _running = ticks.running[index].lock();
        if !ticks.is_closed.load(Ordering::Acquire)
            && let Some(shared) = weak.upgrade()
        {
            if let Some(dir) = shared.dirs.get(index..=index) {
                shared.tick(dir);
            } else {
                shared.monitor();
            }
            if shared.executors.have_timers() && shared.check_running().is_ok() {
                schedule_tick(&shared, &ticks, index, every_ms);
            }
        }
    });
    match shared.dirs.get(index) {
        Some(dir) => shared.executors.of(dir).after(every_ms, task),
        None => shared.executors.monitor.after(every_ms, task),
    }
}

impl Shared {
    /// Runs the maintenance that is due in `dirs`. Returns the number of distinct periodic tasks.
    fn tick(&self, dirs: &[Arc<DataDir>]) -> usize {
        if self.check_running().is_err() {
            return 0;
        }
        // First, because it frees the space that the other tasks may need.
        // A failure is recorded on the task board.
        drop(self.delete_due(dirs));
        let (now, mut due) = (self.clock.monotonic_ms(), Vec::new());
        for dir in dirs {
            self.retry_unmade(dir);
            let tasks = self.schedule(dir).take_due(now);
            due.extend(tasks.into_iter().map(|(rank, task)| (rank, task, dir)));
        }
        due.sort_by_key(|it| it.0);
        for &(_, task, dir) in &due {
            if !dir.is_live() || self.run(dir, task) {
                self.schedule(dir).reset_backoff(task);
            }
        }
        for dir in dirs {
            self.retry_unstored_configs(dir);
        }
        if dirs.iter().any(|dir| !dir.is_live()) {
            self.retire_failed_dirs();
        }
        due.dedup_by_key(|it| it.0);
        due.len()
    }

    fn schedule(&self, dir: &DataDir) -> MutexGuard<'_, Schedule> {
        self.schedules[dir.index].lock()
    }

    /// Writes a checkpoint again after a backoff.
    pub(super) fn retry_checkpoint(&self, dir: &DataDir, kind: CheckpointKind) {
        self.schedule(dir).retry(Periodic::Checkpoint(kind), self.clock.monotonic_ms());
    }

    /// Runs a task. Returns `false` if it scheduled a retry.
    fn run(&self, dir: &Arc<DataDir>, task: Periodic) -> bool {
        match task {
            Periodic::Logs(PeriodicWork::Retention) if self.caller_owns_cleanup => true,
            Periodic::Logs(work) => self.run_on_logs(dir, work),
            Periodic::Checkpoint(kind) => {
                // An idle store then needs no replay.
                let journal = dir.journal.get().filter(|_| kind == CheckpointKind::RecoveryPoint);
                let is_released = journal.is_none_or(|journal| journal.checkpoint().is_ok());
                let mut written = self.refresh_checkpoint(dir, kind);
                if kind == CheckpointKind::RecoveryPoint {
                    written = written.and_then(|()| self.settle_cleaned(dir));
                }
                written.and_then(|()| self.remove_emptied(dir)).is_ok() && is_released
            }
        }
    }

    /// Runs `work` on every active log in `dir` without holding a map lock. After a shortage,
    /// schedules a retry and returns `false`.
    fn run_on_logs(&self, dir: &Arc<DataDir>, work: PeriodicWork) -> bool {
        let mut logs = self.active_logs();
        logs.extend(self.futures.iter().map(|entry| entry.value().clone()));
        logs.retain(|hosted| Arc::ptr_eq(&hosted.dir, dir));
        let mut is_complete = true;
        for hosted in logs.iter().filter(|hosted| hosted.dir.is_live()) {
            if let Err(error) = hosted.log.hosting().run_periodic(work) {
                is_complete &= !hosted.dir.health().tolerates(&error);
                // The log reports a failed retention pass itself.
                if work != PeriodicWork::Retention {
                    let (log, error): (_, &dyn std::error::Error) = (hosted.log.name(), &error);
                    tracing::warn!(log, error, "a task failed");
                }
            }
        }
        if !is_complete {
            self.schedule(dir).retry(Periodic::Logs(work), self.clock.monotonic_ms());
        }
        is_complete
    }

    /// Detects stalls and updates the gauges, without waiting for any disk.
    fn monitor(&self) {
        for dir in &self.dirs {
            dir.stall.observe(dir.path(), dir.disk.oldest_pending().unwrap_or_default());
        }
        self.gauge();
    }

    fn gauge(&self) {
        if self.check_running().is_err() {
            return;
        }
        for dir in &self.dirs {
            crate::metrics::pending(dir.path(), dir.disk.oldest_pending().unwrap_or_default());
        }
        let Totals { usage, longest_hold } = self.totals();
        let offline = self.dirs.iter().filter(|dir| !dir.is_live()).count();
        crate::metrics::to_recover(usage.recovery_bytes);
        crate::metrics::held(longest_hold);
        crate::metrics::read_from_disk();
        let logs = self.logs.len() + self.deferred.len();
        crate::metrics::state(logs, usage.segments, usage.size_bytes);
        crate::metrics::offline(offline, self.offline.len() + self.unloaded_count());
    }
}

/// Returns the time that is `ms` milliseconds after `now`.
pub(super) fn after(now: i64, ms: u64) -> i64 {
    now.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX))
}
