//! Log metrics, reported through the `metrics` facade. They are no-ops without a recorder.
//!
//! All metrics are process-wide. Gauges and kernel counters are refreshed by
//! [`LogManager::tick`](crate::LogManager::tick).
//!
//! | Name | Type | Meaning | Kafka |
//! |---|---|---|---|
//! | `log_bytes_in_total` | counter | bytes appended | `BytesInPerSec` |
//! | `log_bytes_out_total` | counter | bytes returned by reads | `BytesOutPerSec` |
//! | `log_flush_seconds` | histogram | flush duration | `LogFlushRateAndTimeMs` |
//! | `log_rolls_total` | counter | segment rolls | |
//! | `log_segments_deleted_total` | counter | segments deleted by retention | |
//! | `log_scrubbed_bytes_total` | counter | bytes verified by the scrubber | |
//! | `log_damages_found_total` | counter | corruptions found by the scrubber | |
//! | `log_disk_read_bytes_total` | counter | bytes read from storage | |
//! | `log_segments` | gauge | segments in all logs | sum of `NumLogSegments` |
//! | `log_size_bytes` | gauge | size of all logs | sum of `Size` |
//! | `log_recovery_bytes` | gauge | bytes that a crash now would have to scan | |
//! | `log_tombstone_hold_seconds` | gauge | age of the longest hold on tombstones | |
//! | `log_count` | gauge | online logs | |
//! | `log_offline_dirs` | gauge | failed log directories | `OfflineLogDirectoryCount` |
//! | `log_offline_count` | gauge | offline logs | `OfflineReplicaCount` |
//! | `log_dir_oldest_pending_seconds` | gauge | age of the oldest pending operation, by `dir` | |
//! | `log_remaining_to_load` | gauge | logs left to load at startup | `remainingLogsToRecover` |

use std::path::Path;
use std::time::Duration;

#[doc(inline)]
pub use alluvium_log::metrics::{BYTES_IN, BYTES_OUT, FLUSH_SECONDS, ROLLS, SEGMENTS_DELETED};
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge};

/// Number of segments in all logs. Kafka: the sum of `NumLogSegments`.
pub const SEGMENTS: &str = "log_segments";
/// Total size of all logs. Kafka: the sum of `Size`.
pub const SIZE_BYTES: &str = "log_size_bytes";
/// Bytes that recovery would scan after a crash now.
pub const RECOVERY_BYTES: &str = "log_recovery_bytes";
/// Age in seconds of the longest [hold](crate::Log::hold_tombstones) on a compacted log, or 0.
pub const TOMBSTONE_HOLD_SECONDS: &str = "log_tombstone_hold_seconds";
/// Number of online logs.
pub const LOGS: &str = "log_count";
/// Number of failed log directories. Kafka: `OfflineLogDirectoryCount`.
pub const OFFLINE_DIRS: &str = "log_offline_dirs";
/// Number of logs that are in a failed directory or failed to load. Kafka: `OfflineReplicaCount`.
pub const OFFLINE_LOGS: &str = "log_offline_count";
/// Age in seconds of the oldest queued or running operation of a log directory (`dir`), or 0.
pub const OLDEST_PENDING_SECONDS: &str = "log_dir_oldest_pending_seconds";
/// Number of logs left to load at startup. Kafka: `remainingLogsToRecover`.
pub const LOGS_TO_LOAD: &str = "log_remaining_to_load";

/// Bytes of sealed segments verified by the scrubber.
pub const SCRUBBED_BYTES: &str = "log_scrubbed_bytes_total";
/// Number of corruptions found by the scrubber. Each pass counts them again.
pub const DAMAGES_FOUND: &str = "log_damages_found_total";
/// Bytes that this process has read from storage, according to `/proc/self/io`.
///
/// Compare it with [`BYTES_OUT`] to estimate the page cache hit ratio.
pub const DISK_READ_BYTES: &str = "log_disk_read_bytes_total";

/// Registers the metric descriptions and initializes every counter to 0, so that rate alerts see
/// the first event.
///
/// Call this after installing the recorder.
pub fn describe_metrics() {
    describe_counter!(BYTES_IN, "bytes appended to logs");
    describe_counter!(BYTES_OUT, "bytes returned by reads");
    describe_histogram!(FLUSH_SECONDS, "flush duration in seconds");
    describe_counter!(ROLLS, "segment rolls");
    describe_counter!(SEGMENTS_DELETED, "segments deleted by retention");
    describe_counter!(SCRUBBED_BYTES, "bytes verified by the scrubber");
    describe_counter!(DAMAGES_FOUND, "corruptions found by the scrubber");
    describe_counter!(DISK_READ_BYTES, "bytes read from storage by this process");
    describe_gauge!(SEGMENTS, "segments of all logs");
    describe_gauge!(SIZE_BYTES, "bytes of all logs");
    describe_gauge!(RECOVERY_BYTES, "bytes that recovery would scan after a crash now");
    describe_gauge!(TOMBSTONE_HOLD_SECONDS, "age of the longest hold on a log's tombstones");
    describe_gauge!(LOGS, "online logs");
    describe_gauge!(OFFLINE_DIRS, "log directories that have failed");
    describe_gauge!(OFFLINE_LOGS, "logs on failed directories, or that could not be loaded");
    describe_gauge!(OLDEST_PENDING_SECONDS, "age of a log directory's oldest pending operation");
    describe_gauge!(LOGS_TO_LOAD, "logs left to load at startup");
    for name in COUNTERS {
        counter!(*name).increment(0);
    }
}

const COUNTERS: &[&str] =
    &[BYTES_IN, BYTES_OUT, ROLLS, SEGMENTS_DELETED, SCRUBBED_BYTES, DAMAGES_FOUND, DISK_READ_BYTES];

pub(crate) fn scrubbed(bytes: u64) {
    counter!(SCRUBBED_BYTES).increment(bytes);
}

pub(crate) fn damage_found() {
    counter!(DAMAGES_FOUND).increment(1);
}

/// Publishes the kernel's count of bytes read from storage.
pub(crate) fn read_from_disk() {
    if let Some(bytes) = alluvium_platform::process::disk_read_bytes() {
        counter!(DISK_READ_BYTES).absolute(bytes);
    }
}

/// Updates the gauges for online logs.
pub(crate) fn state(logs: usize, segments: usize, size_bytes: u64) {
    gauge!(LOGS).set(rounded(logs));
    gauge!(SEGMENTS).set(rounded(segments));
    gauge!(SIZE_BYTES).set(rounded(usize::try_from(size_bytes).unwrap_or(usize::MAX)));
}

/// Updates the gauges for offline directories and logs.
pub(crate) fn offline(dirs: usize, logs: usize) {
    gauge!(OFFLINE_DIRS).set(rounded(dirs));
    gauge!(OFFLINE_LOGS).set(rounded(logs));
}

pub(crate) fn pending(dir: &Path, age: Duration) {
    gauge!(OLDEST_PENDING_SECONDS, "dir" => dir.display().to_string()).set(age.as_secs_f64());
}

pub(crate) fn held(longest: Duration) {
    gauge!(TOMBSTONE_HOLD_SECONDS).set(longest.as_secs_f64());
}

pub(crate) fn to_recover(bytes: u64) {
    gauge!(RECOVERY_BYTES).set(rounded(usize::try_from(bytes).unwrap_or(usize::MAX)));
}

pub(crate) fn to_load(logs: usize) {
    gauge!(LOGS_TO_LOAD).increment(rounded(logs));
}

pub(crate) fn loaded() {
    gauge!(LOGS_TO_LOAD).decrement(1.0);
}

#[expect(clippy::cast_precision_loss, reason = "a gauge need not be exact beyond 2^53")]
fn rounded(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_metric_is_documented() {
        let source = concat!(include_str!("metrics.rs"), include_str!("../log/src/metrics.rs"));
        let quoted = |line: &'static str| line.split('"').nth(1);
        let names: Vec<&str> = source
            .lines()
            .filter(|line| line.starts_with("pub const"))
            .filter_map(quoted)
            .collect();
        let rows = source.lines().filter_map(|line| line.strip_prefix("//! | `log_")).count();
        assert_eq!((names.len(), rows), (17, 17));
        for name in names {
            assert!(source.contains(&format!("//! | `{name}` |")), "{name}");
        }
    }
}
