//! Limits the impact of offline reads on a running broker.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use alluvium_segment::{Io, IoCall, IoHook, IoVerdict};
use parking_lot::Mutex;

static READ_LIMIT: Mutex<Option<Arc<ReadLimit>>> = Mutex::new(None);

/// Sets or removes the process-wide limit for files that the offline readers open from now on.
///
/// All threads share the limit. It covers `RecordReader::open` and the repair tools, but not an
/// open `Log`.
pub fn set_max_read_rate(bytes_per_second: Option<NonZeroU64>) {
    let limit = |rate| Arc::new(ReadLimit { rate, due: Mutex::new(Instant::now()) });
    *READ_LIMIT.lock() = bytes_per_second.map(limit);
}

/// Returns an [`Io`] that obeys [`set_max_read_rate`], and bypasses the page cache if `is_live`.
#[must_use]
pub fn read_io(is_live: bool) -> Io {
    let io = READ_LIMIT.lock().clone().map_or_else(Io::new, |limit| Io::with_hook(limit));
    if is_live { io.uncached() } else { io }
}

struct ReadLimit {
    rate: NonZeroU64,
    /// The time at which all earlier reads are paid for.
    due: Mutex<Instant>,
}

impl ReadLimit {
    /// The idle time that carries over as credit.
    const BURST: Duration = Duration::from_millis(100);

    /// Reserves `bytes` and returns how long the caller must wait.
    fn reserve(&self, bytes: u64, now: Instant) -> Duration {
        let cost = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / self.rate);
        let mut due = self.due.lock();
        *due = (*due).max(now.checked_sub(Self::BURST).unwrap_or(now)) + cost;
        due.saturating_duration_since(now)
    }
}

impl IoHook for ReadLimit {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        if let IoCall::Read { len, .. } = call {
            thread::sleep(self.reserve(*len as u64, Instant::now()));
        }
        IoVerdict::Proceed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_queue_up_and_idle_credit_is_capped() {
        let start = Instant::now();
        let limit = ReadLimit { rate: NonZeroU64::new(1000).unwrap(), due: Mutex::new(start) };
        let wait = |seconds| limit.reserve(500, start + Duration::from_secs(seconds)).as_millis();
        assert_eq!([0, 0, 1, 60].map(wait), [500, 1000, 500, 400]);
    }
}
