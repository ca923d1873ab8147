//! Periodic maintenance tasks.

use std::sync::{Arc, Weak};

use alluvium_record_format::Timestamp;
use alluvium_recovery::CheckpointKind;
use dashmap::DashMap;
use parking_lot::ReentrantMutex;

use super::{Hosted, LogManager, Shared};
use crate::{BrokerConfig, Task};

/// When each task is due next, in milliseconds since the epoch.
#[derive(Debug)]
pub(super) struct Schedule {
    tasks: [(Periodic, u64, i64); 6],
}

#[derive(Clone, Copy, Debug)]
enum Periodic {
    Retention,
    Flush,
    RecoveryPoints,
    LogStarts,
    HighWatermarks,
    Producers,
}

impl Schedule {
    pub(super) fn new(config: &BrokerConfig, now: Timestamp) -> Self {
        let first = after(now, config.initial_delay_ms());
        let task = |task, period_ms| (task, period_ms, first);
        Self {
            tasks: [
                task(Periodic::Retention, config.retention_check_interval_ms()),
                task(Periodic::Flush, config.flush_check_interval_ms()),
                task(Periodic::RecoveryPoints, config.recovery_point_interval_ms()),
                task(Periodic::LogStarts, config.log_start_interval_ms()),
                task(Periodic::HighWatermarks, config.high_watermark_interval_ms()),
                task(Periodic::Producers, config.producer_id_check_interval_ms()),
            ],
        }
    }

    /// Returns the due tasks and reschedules them. A task with a period of 0 runs once.
    ///
    /// Source: `KafkaScheduler.schedule` in Kafka.
    fn take_due(&mut self, now: Timestamp) -> Vec<Periodic> {
        let mut due = Vec::new();
        for (task, period_ms, next) in &mut self.tasks {
            if *next <= now.get() {
                due.push(*task);
                *next = if *period_ms == 0 { i64::MAX } else { after(now, *period_ms) };
            }
        }
        due
    }
}

impl LogManager {
    /// Runs the maintenance that is due, and returns the number of periodic tasks run.
    ///
    /// Covers retention, flushes, checkpoints, producer expiry and removal of deleted logs. An I/O
    /// failure takes only the affected disk offline. Changes nothing after shutdown, even if the
    /// tick began earlier.
    #[expect(clippy::must_use_candidate, reason = "most callers do not need the count")]
    pub fn tick(&self) -> usize {
        self.shared.tick()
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
        let now = self.clock.now();
        let due = self.schedule.lock().take_due(now);
        for task in &due {
            self.run(*task);
        }
        self.delete_due(now);
        self.retry_unstored_configs();
        self.retire_failed_dirs();
        self.gauge();
        due.len()
    }

    fn run(&self, task: Periodic) {
        match task {
            Periodic::Retention => self.for_each_log(|hosted| {
                let compacts = hosted.log.config().cleanup_policy().compacts();
                if compacts && self.gate.runs_retention() {
                    return Ok(());
                }
                hosted.log.delete_old_segments().map(drop)
            }),
            Periodic::Flush => self.for_each_log(|hosted| hosted.log.flush_if_due().map(drop)),
            Periodic::Producers => {
                self.for_each_log(|hosted| hosted.log.remove_expired_producers());
            }
            Periodic::RecoveryPoints => self.write_everywhere(CheckpointKind::RecoveryPoint),
            Periodic::LogStarts => self.write_everywhere(CheckpointKind::LogStart),
            Periodic::HighWatermarks => self.write_everywhere(CheckpointKind::HighWatermark),
        }
    }

    /// Runs `work` on every online log without holding a map lock.
    fn for_each_log(&self, work: impl Fn(&Hosted) -> Result<(), crate::LogError>) {
        let logs: Vec<Hosted> = [&self.logs, &self.futures]
            .into_iter()
            .flat_map(DashMap::iter)
            .map(|entry| entry.value().clone())
            .collect();
        for hosted in logs.iter().filter(|hosted| hosted.dir.is_live()) {
            if let Err(error) = work(hosted) {
                let log = hosted.log.name();
                tracing::warn!(log, error = &error as &dyn std::error::Error, "a task failed");
            }
        }
    }

    fn gauge(&self) {
        let (mut segments, mut size_bytes) = (0, 0);
        for entry in &self.logs {
            segments += entry.log.segment_count();
            size_bytes += entry.log.size_bytes();
        }
        let offline = self.dirs.iter().filter(|dir| !dir.is_live()).count();
        crate::metrics::read_from_disk();
        crate::metrics::state(self.logs.len(), segments, size_bytes);
        crate::metrics::offline(offline, self.offline.len() + self.unloaded_count());
    }

    fn write_everywhere(&self, kind: CheckpointKind) {
        for dir in self.dirs.iter().filter(|dir| dir.is_live()) {
            // A failure is recorded in the directory's health.
            drop(self.write_checkpoint(dir, kind));
        }
    }
}

fn after(now: Timestamp, ms: u64) -> i64 {
    now.get().saturating_add(i64::try_from(ms).unwrap_or(i64::MAX))
}
