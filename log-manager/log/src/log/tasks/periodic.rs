//! The list of a log's periodic work.
//!
//! A manager's tick, the store's maintenance pass and [`Log::retain_in_background`] all run
//! [`PeriodicWork::ALL`]. They only decide when.

use std::sync::atomic::Ordering;

use crate::hosting::{Cleaning, Hosting};
use crate::log::{Log, LogError};
use crate::sync::{AtomicBool, Mutex};

/// Kafka's default `producer.id.expiration.check.interval.ms`.
const MAX_PRODUCER_INTERVAL_MS: i64 = 600_000;

/// Work that the passage of time makes due on an open log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeriodicWork {
    /// Deletes the segments that retention no longer keeps.
    Retention,
    /// Flushes if `flush.ms` has elapsed.
    Flush,
    /// Forgets the producers that have been idle for `producer.id.expiration.ms`, and warns of a
    /// long [hold](Log::hold_tombstones).
    Producers,
}

impl PeriodicWork {
    /// Every item. The one that frees disk space comes first.
    pub const ALL: &'static [Self] = &[Self::Retention, Self::Flush, Self::Producers];
}

/// The periodic work that a log has put off.
#[derive(Debug, Default)]
pub(super) struct Periodic {
    /// Whether a retention pass waits for the end of a compaction.
    is_retention_due: AtomicBool,
    /// When a paced check of the producers is next due, on the monotonic clock.
    producers_due_ms: Mutex<Option<i64>>,
}

impl Hosting<'_> {
    /// Runs one item of the log's periodic work. A host runs each of [`PeriodicWork::ALL`] on a
    /// timer.
    ///
    /// Retention never waits for a compaction. If this log's is running, it follows that.
    ///
    /// # Errors
    ///
    /// Fails like [`delete_old_segments`](Log::delete_old_segments), [`flush`](Log::flush) or
    /// [`remove_expired_producers`](Log::remove_expired_producers).
    pub fn run_periodic(self, work: PeriodicWork) -> Result<(), LogError> {
        match work {
            PeriodicWork::Retention => self.log.cleaning().retain_unless_compacting().map(drop),
            PeriodicWork::Flush => self.flush_if_due().map(drop),
            PeriodicWork::Producers => {
                // Not with retention, which a host may replace by its own.
                self.log.cleaning().warn_of_long_hold();
                self.log.remove_expired_producers()
            }
        }
    }

    /// Like [`run_periodic`](Self::run_periodic), for a host with one short timer for all items.
    /// Producer expiry scans all producers under the writer lock, so it keeps a slower pace.
    ///
    /// # Errors
    ///
    /// See [`run_periodic`](Self::run_periodic).
    pub fn run_periodic_paced(self, work: PeriodicWork) -> Result<(), LogError> {
        if work == PeriodicWork::Producers {
            let now_ms = self.log.shared.clock.monotonic_ms();
            let due_ms = &self.log.shared.tasks.periodic.producers_due_ms;
            if Some(now_ms) < *due_ms.lock() {
                return Ok(());
            }
            let interval_ms =
                MAX_PRODUCER_INTERVAL_MS.min(self.log.shared.producer_expiration_ms() / 10);
            *due_ms.lock() = Some(now_ms.saturating_add(interval_ms));
        }
        self.run_periodic(work)
    }
}

impl Cleaning<'_> {
    /// Applies retention and returns the number of deleted segments, or leaves the pass to the
    /// log's running compaction.
    ///
    /// # Errors
    ///
    /// Fails like [`delete_old_segments`](Log::delete_old_segments).
    pub fn retain_unless_compacting(self) -> Result<usize, LogError> {
        self.log.shared.tasks.periodic.is_retention_due.store(true, Ordering::Release);
        // Deleting the segments of a compaction would cancel it, and a long one would never finish.
        let Some(no_compaction) = self.log.shared.layout.try_lock_cleaning() else { return Ok(0) };
        // The lock also makes a truncation wait, so only a log that can be compacted keeps it.
        let no_compaction = self.log.config().cleanup_policy().compacts().then_some(no_compaction);
        let deleted = self.log.run_due_retention()?;
        if no_compaction.map(drop).is_some() {
            // A rewrite takes that lock itself.
            self.log.erase_deleted_records();
        }
        Ok(deleted)
    }
}

impl Log {
    /// Runs any retention pass that a compaction has delayed. The caller holds the cleaning lock.
    pub(in crate::log) fn retain_if_due(&self) {
        // The log records a failure.
        drop(self.run_due_retention());
    }

    fn run_due_retention(&self) -> Result<usize, LogError> {
        let is_due = self.shared.tasks.periodic.is_retention_due.swap(false, Ordering::AcqRel);
        if is_due { self.delete_old_segments() } else { Ok(0) }
    }
}
