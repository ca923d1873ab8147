//! Cleaner statistics.

use std::collections::BTreeMap;
use std::time::Duration;

use alluvium_record_format::Timestamp;
use parking_lot::Mutex;

use super::candidate::DirtyRange;
use super::uncleanable::Backlog;
use super::{Shared, metrics};
use crate::report::CleanReport;

/// A snapshot of cleaner statistics, returned by [`LogCleaner::stats`](crate::LogCleaner::stats).
///
/// The corresponding Kafka metrics are given in parentheses.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct CleanerStats {
    /// Number of completed compaction runs.
    pub cleanings: u64,
    /// Number of failed compaction runs.
    pub failures: u64,
    /// Bytes written per byte read, over each thread's last run (`cleaner-recopy-percent` / 100).
    pub recopy_ratio: f64,
    /// Highest offset map utilization in any thread's last run, from 0 to 1
    /// (`max-buffer-utilization-percent`).
    pub max_buffer_utilization: f64,
    /// Longest duration of any thread's last run (`max-clean-time-secs`).
    pub max_clean_time: Duration,
    /// Longest delay past `max.compaction.lag.ms`, in milliseconds (`max-compaction-delay-secs`).
    pub max_compaction_delay_ms: i64,
    /// Highest dirty ratio seen when a log was last selected (`max-dirty-percent`).
    pub max_dirty_ratio: f64,
    /// Start time of the last completed run (the basis of `time-since-last-run-ms`).
    pub last_run: Option<Timestamp>,
    /// Number of uncleanable logs (`uncleanable-partitions-count`).
    pub uncleanable: usize,
    /// Dirty bytes in uncleanable logs (`uncleanable-bytes`).
    pub uncleanable_bytes: u64,
    /// Number of configured threads that are not running (`DeadThreadCount`).
    pub dead_threads: usize,
}

/// Statistics of one thread's most recent run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    began: Timestamp,
    bytes_read: u64,
    bytes_written: u64,
    utilization: f64,
    took: Duration,
    overdue_ms: i64,
}

impl Run {
    pub(super) fn new(
        report: &CleanReport,
        capacity: usize,
        took: Duration,
        range: &DirtyRange,
        began: Timestamp,
    ) -> Self {
        Self {
            began,
            bytes_read: report.counts.bytes_read,
            bytes_written: report.counts.bytes_written,
            utilization: ratio(report.key_count as u64, capacity as u64),
            took,
            overdue_ms: range.overdue_ms,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Stats(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    cleanings: u64,
    failures: u64,
    /// The highest dirty ratio and delay at the last selection in each log directory, or in all.
    selections: BTreeMap<Option<usize>, (f64, i64)>,
    last_run: Option<Timestamp>,
    runs: BTreeMap<usize, Run>,
}

impl Stats {
    pub(super) fn record_selection(
        &self,
        dir: Option<usize>,
        max_dirty_ratio: f64,
        max_overdue_ms: i64,
    ) {
        let mut inner = self.0.lock();
        inner.selections.retain(|other, _| other.is_some() == dir.is_some());
        inner.selections.insert(dir, (max_dirty_ratio, max_overdue_ms));
    }

    pub(super) fn record_run(&self, thread: usize, run: Run) {
        let mut inner = self.0.lock();
        inner.cleanings += 1;
        inner.last_run = inner.last_run.max(Some(run.began));
        inner.runs.insert(thread, run);
    }

    pub(super) fn failed(&self) {
        self.0.lock().failures += 1;
    }

    pub(super) fn snapshot(&self, uncleanable: &[Backlog], dead_threads: usize) -> CleanerStats {
        let inner = self.0.lock();
        let runs = || inner.runs.values();
        let sum = |of: fn(&Run) -> u64| runs().map(of).fold(0_u64, u64::saturating_add);
        CleanerStats {
            cleanings: inner.cleanings,
            failures: inner.failures,
            recopy_ratio: ratio(sum(|run| run.bytes_written), sum(|run| run.bytes_read)),
            max_buffer_utilization: runs().map(|run| run.utilization).fold(0.0, f64::max),
            max_clean_time: runs().map(|run| run.took).max().unwrap_or_default(),
            max_compaction_delay_ms: runs()
                .map(|run| run.overdue_ms)
                .chain(inner.selections.values().map(|it| it.1))
                .max()
                .unwrap_or_default(),
            max_dirty_ratio: inner.selections.values().map(|it| it.0).fold(0.0, f64::max),
            last_run: inner.last_run,
            uncleanable: uncleanable.iter().map(|backlog| backlog.count).sum(),
            uncleanable_bytes: uncleanable.iter().map(|backlog| backlog.bytes).sum(),
            dead_threads,
        }
    }
}

impl Shared {
    /// Publishes the current statistics as gauges.
    pub(super) fn gauge(&self, thread: usize) {
        let uncleanable = self.uncleanable_by_dir(thread);
        let stats = self.stats.snapshot(&uncleanable, 0);
        metrics::state(&stats, self.clock.now(), &uncleanable);
    }
}

#[expect(clippy::cast_precision_loss, reason = "a ratio need not be exact")]
fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}
