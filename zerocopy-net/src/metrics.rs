//! Counters reported through the `metrics` facade. They do nothing without a recorder.

use metrics::{Counter, counter, describe_counter};

use crate::path::CopyReason;

/// File bytes sent with `sendfile`.
pub const BYTES_ZERO_COPY: &str = "net_bytes_zero_copy_total";
/// File bytes of small slices, copied into a shared write because that is cheaper than `sendfile`.
pub const BYTES_COALESCED: &str = "net_bytes_coalesced_total";
/// File bytes copied through a user-space buffer because `sendfile` could not be used.
pub const BYTES_COPIED: &str = "net_bytes_copied_total";
/// In-memory response bytes sent, such as protocol headers.
pub const BYTES_INLINE: &str = "net_bytes_inline_total";
/// Fallbacks from zero-copy to copying, for a socket or a file. Labelled by `reason`.
pub const FALLBACKS: &str = "net_fallbacks_total";
/// Uncached file windows that an async send had to wait for.
pub const COLD_READS: &str = "net_cold_reads_total";
/// Responses that failed because a file was shorter than its slice.
pub const TRUNCATED: &str = "net_truncated_total";

/// Registers the metric descriptions and initializes each counter to 0.
///
/// Call this after installing the recorder, so that rate queries see a counter's first increment.
pub fn describe_metrics() {
    describe_counter!(BYTES_ZERO_COPY, "file bytes sent with sendfile");
    describe_counter!(BYTES_COALESCED, "file bytes of small slices that shared a write");
    describe_counter!(BYTES_COPIED, "file bytes copied through a buffer");
    describe_counter!(BYTES_INLINE, "in-memory response bytes sent");
    describe_counter!(FALLBACKS, "fallbacks from zero-copy to copying, by reason");
    describe_counter!(COLD_READS, "uncached file windows that a send waited for");
    describe_counter!(TRUNCATED, "responses whose file was shorter than its slice");
    for name in
        [BYTES_ZERO_COPY, BYTES_COALESCED, BYTES_COPIED, BYTES_INLINE, COLD_READS, TRUNCATED]
    {
        counter!(name).increment(0);
    }
    for reason in [CopyReason::Asked, CopyReason::Wrapped, CopyReason::Refused(0)] {
        counter!(FALLBACKS, "reason" => reason.label()).increment(0);
    }
}

/// Counter handles, cached per socket.
#[derive(Clone)]
pub(crate) struct Counters {
    pub(crate) zero_copy: Counter,
    pub(crate) coalesced: Counter,
    pub(crate) copied: Counter,
    pub(crate) inline: Counter,
}

impl Counters {
    pub(crate) fn new() -> Self {
        Self {
            zero_copy: counter!(BYTES_ZERO_COPY),
            coalesced: counter!(BYTES_COALESCED),
            copied: counter!(BYTES_COPIED),
            inline: counter!(BYTES_INLINE),
        }
    }
}

pub(crate) fn fell_back(reason: CopyReason) {
    counter!(FALLBACKS, "reason" => reason.label()).increment(1);
}

pub(crate) fn truncated() {
    counter!(TRUNCATED).increment(1);
}

#[cfg(feature = "tokio")]
pub(crate) fn read_cold() {
    counter!(COLD_READS).increment(1);
}
