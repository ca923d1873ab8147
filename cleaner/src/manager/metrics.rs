//! Cleaner metrics, reported through the `metrics` facade. They are no-ops without a recorder.

use std::time::Duration;

use alluvium_record_format::Timestamp;
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use super::stats::CleanerStats;
use super::uncleanable::Backlog;
use crate::host::Progress;
use crate::report::CleanReport;

/// Counter of completed compaction runs. No Kafka equivalent.
pub const CLEANINGS: &str = "log_cleaner_cleanings_total";
/// Counter of completed rounds, including idle ones. It stops if the cleaner is stuck.
pub const ROUNDS: &str = "log_cleaner_rounds_total";
/// Counter of failed compaction runs. No Kafka equivalent.
pub const FAILURES: &str = "log_cleaner_failures_total";
/// Counter of bytes read. Kafka: part of `cleaner-io`.
pub const BYTES_READ: &str = "log_cleaner_read_bytes_total";
/// Counter of bytes written. Kafka: part of `cleaner-io`.
pub const BYTES_WRITTEN: &str = "log_cleaner_written_bytes_total";
/// Counter of records removed. No Kafka equivalent.
pub const RECORDS_DROPPED: &str = "log_cleaner_dropped_records_total";
/// Histogram of run duration in seconds. Kafka: `max-clean-time-secs`.
pub const CLEAN_SECONDS: &str = "log_cleaner_clean_seconds";
/// Bytes written as a percentage of bytes read. Kafka: `cleaner-recopy-percent`.
pub const RECOPY_PERCENT: &str = "log_cleaner_recopy_percent";
/// Highest offset map utilization in percent. Kafka: `max-buffer-utilization-percent`.
pub const BUFFER_PERCENT: &str = "log_cleaner_max_buffer_utilization_percent";
/// Longest delay past `max.compaction.lag.ms` in seconds. Kafka: `max-compaction-delay-secs`.
pub const DELAY_SECONDS: &str = "log_cleaner_max_compaction_delay_seconds";
/// Highest dirty ratio in percent. Kafka: `max-dirty-percent`.
pub const MAX_DIRTY_PERCENT: &str = "log_cleaner_max_dirty_percent";
/// Milliseconds since the last completed run started. Kafka: `time-since-last-run-ms`.
pub const SINCE_LAST_RUN_MS: &str = "log_cleaner_time_since_last_run_ms";
/// Uncleanable partitions per log directory. Kafka: `uncleanable-partitions-count`.
pub const UNCLEANABLE: &str = "log_cleaner_uncleanable_partitions";
/// Dirty bytes in uncleanable partitions per log directory. Kafka: `uncleanable-bytes`.
pub const UNCLEANABLE_BYTES: &str = "log_cleaner_uncleanable_bytes";
/// Configured cleaner threads that are not running. Kafka: `DeadThreadCount`.
pub const DEAD_THREADS: &str = "log_cleaner_dead_threads";

/// Registers the metric descriptions and initializes every counter to 0, so that rate alerts see
/// the first event.
///
/// Call this after installing the recorder.
pub fn describe_metrics() {
    describe_counter!(CLEANINGS, "completed compaction runs");
    describe_counter!(ROUNDS, "completed cleaner rounds, including idle ones");
    describe_counter!(FAILURES, "failed compaction runs");
    describe_counter!(BYTES_READ, "bytes read by compaction");
    describe_counter!(BYTES_WRITTEN, "bytes written by compaction");
    describe_counter!(RECORDS_DROPPED, "records dropped by compaction");
    describe_histogram!(CLEAN_SECONDS, "duration of a compaction run in seconds");
    describe_gauge!(RECOPY_PERCENT, "bytes written as a percentage of bytes read");
    describe_gauge!(BUFFER_PERCENT, "highest offset map utilization in percent");
    describe_gauge!(DELAY_SECONDS, "longest delay past max.compaction.lag.ms in seconds");
    describe_gauge!(MAX_DIRTY_PERCENT, "highest dirty ratio in percent");
    describe_gauge!(SINCE_LAST_RUN_MS, "milliseconds since the last completed run started");
    describe_gauge!(UNCLEANABLE, "uncleanable partitions");
    describe_gauge!(UNCLEANABLE_BYTES, "dirty bytes of uncleanable partitions");
    describe_gauge!(DEAD_THREADS, "configured cleaner threads that are not running");
    for name in [CLEANINGS, ROUNDS, FAILURES, BYTES_READ, BYTES_WRITTEN, RECORDS_DROPPED] {
        counter!(name).increment(0);
    }
}

pub(super) fn moved(progress: Progress) {
    counter!(BYTES_READ).increment(progress.read);
    counter!(BYTES_WRITTEN).increment(progress.written);
}

pub(super) fn cleaned(report: &CleanReport, took: Duration) {
    counter!(CLEANINGS).increment(1);
    let dropped = report.counts.records_read.saturating_sub(report.counts.records_written);
    counter!(RECORDS_DROPPED).increment(dropped);
    histogram!(CLEAN_SECONDS).record(took.as_secs_f64());
}

pub(super) fn failed() {
    counter!(FAILURES).increment(1);
}

pub(super) fn dead(threads: usize) {
    gauge!(DEAD_THREADS).set(rounded(threads));
}

/// Counts a round and updates the gauges.
pub(super) fn state(stats: &CleanerStats, now: Timestamp, uncleanable: &[Backlog]) {
    counter!(ROUNDS).increment(1);
    gauge!(RECOPY_PERCENT).set(100.0 * stats.recopy_ratio);
    gauge!(BUFFER_PERCENT).set(100.0 * stats.max_buffer_utilization);
    gauge!(MAX_DIRTY_PERCENT).set(100.0 * stats.max_dirty_ratio);
    let delay = usize::try_from(stats.max_compaction_delay_ms).unwrap_or(0);
    gauge!(DELAY_SECONDS).set(rounded(delay) / 1000.0);
    if let Some(last) = stats.last_run {
        let since = now.get().saturating_sub(last.get());
        gauge!(SINCE_LAST_RUN_MS).set(rounded(usize::try_from(since).unwrap_or(0)));
    }
    for Backlog { dir, count, bytes } in uncleanable {
        gauge!(UNCLEANABLE, "dir" => dir.display().to_string()).set(rounded(*count));
        let bytes = usize::try_from(*bytes).unwrap_or(usize::MAX);
        gauge!(UNCLEANABLE_BYTES, "dir" => dir.display().to_string()).set(rounded(bytes));
    }
}

#[expect(clippy::cast_precision_loss, reason = "a gauge need not be exact beyond 2^53")]
fn rounded(count: usize) -> f64 {
    count as f64
}
