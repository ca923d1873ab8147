//! Runs the periodic work of a log without a manager.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::effects::task_of;
use crate::log::{Log, PeriodicWork, Shared};
use crate::sync::AtomicU64;
use crate::tasks::Background;

/// The state of a log's retention timer.
#[derive(Debug, Default)]
pub(super) struct RetentionTimer {
    /// The number of timers started. Only the last one continues.
    started: AtomicU64,
    /// The interval of a timer that waits for the next roll, or 0.
    paused_ms: AtomicU64,
}

impl Log {
    /// Applies [retention](Self::delete_old_segments) every `every_ms` milliseconds, until the log
    /// is closed or dropped. The first pass follows one interval, which is at least a millisecond.
    /// Another call replaces the interval.
    ///
    /// The passes also do the log's other [periodic work](PeriodicWork), such as producer expiry.
    ///
    /// Without a named limit, nothing expires. Retention deletes whole segments, so
    /// `segment.bytes` and `segment.ms` set its precision.
    ///
    /// The passes run on the log's [`Background`] executor, or after each roll if that has no
    /// timers. Retention that meets the log's compaction runs when that ends. The next pass retries
    /// a failure, which [`tasks`](Self::tasks) shows meanwhile. For the logs of a `LogManager`,
    /// call its `tick_in_background` instead.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Log, LogConfig};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let config = LogConfig::from_properties([("retention.ms", "3600000")])?;
    /// let log = Log::options().config(config).open(disk.path().join("a-0"))?;
    /// log.retain_in_background(60_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn retain_in_background(&self, every_ms: u64) {
        self.shared.tasks.retention.paused_ms.store(0, Ordering::Release);
        // Without a delay, a `TaskQueue` would never run out of due tasks.
        start(&self.shared, every_ms.max(1));
    }
}

/// Runs the next pass of a log whose executor has no timers.
pub(super) fn resume_retention(shared: &Arc<Shared>) {
    if let every_ms @ 1.. = shared.tasks.retention.paused_ms.swap(0, Ordering::AcqRel) {
        start(shared, every_ms);
    }
}

fn start(shared: &Arc<Shared>, every_ms: u64) {
    schedule(shared, shared.tasks.retention.started.fetch_add(1, Ordering::AcqRel) + 1, every_ms);
}

fn schedule(shared: &Arc<Shared>, timer: u64, every_ms: u64) {
    let work = move |shared: &Arc<Shared>| {
        if shared.tasks.retention.started.load(Ordering::Acquire) != timer {
            return;
        }
        let log = Log::borrowing(shared);
        for &work in PeriodicWork::ALL {
            // The next pass repeats work that has failed.
            drop(log.hosting().run_periodic_paced(work));
        }
        if !shared.tasks.background.has_timers() {
            shared.tasks.retention.paused_ms.store(every_ms, Ordering::Release);
        } else if shared.check_open().is_ok() {
            schedule(shared, timer, every_ms);
        }
    };
    shared.tasks.background.after(every_ms, task_of(shared, "apply retention", work));
}
