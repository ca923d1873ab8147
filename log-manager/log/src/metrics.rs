//! The metrics of a log, reported through the `metrics` facade. They are no-ops without a recorder.

use std::time::Duration;

use metrics::{Counter, Key, Level, Metadata, counter, histogram};

/// Bytes appended. Kafka: `BytesInPerSec`.
pub const BYTES_IN: &str = "log_bytes_in_total";
/// Bytes returned by reads. Kafka: `BytesOutPerSec`.
pub const BYTES_OUT: &str = "log_bytes_out_total";
/// Flush duration in seconds. Kafka: `LogFlushRateAndTimeMs`.
pub const FLUSH_SECONDS: &str = "log_flush_seconds";
/// Number of segment rolls.
pub const ROLLS: &str = "log_rolls_total";
/// Number of segments deleted by retention.
pub const SEGMENTS_DELETED: &str = "log_segments_deleted_total";

pub(crate) fn appended(bytes: usize) {
    static NAME: Key = Key::from_static_name(BYTES_IN);
    counter_of(&NAME).increment(u64::try_from(bytes).unwrap_or(u64::MAX));
}

pub(crate) fn bytes_read(bytes: u32) {
    static NAME: Key = Key::from_static_name(BYTES_OUT);
    counter_of(&NAME).increment(u64::from(bytes));
}

/// Like `counter!`, but avoids hashing the name on every append and read.
fn counter_of(name: &'static Key) -> Counter {
    static METADATA: Metadata<'static> =
        Metadata::new(module_path!(), Level::INFO, Some(module_path!()));
    metrics::with_recorder(|recorder| recorder.register_counter(name, &METADATA))
}

pub(crate) fn flushed(took: Duration) {
    histogram!(FLUSH_SECONDS).record(took.as_secs_f64());
}

pub(crate) fn rolled() {
    counter!(ROLLS).increment(1);
}

pub(crate) fn segments_deleted(count: usize) {
    counter!(SEGMENTS_DELETED).increment(u64::try_from(count).unwrap_or(u64::MAX));
}
