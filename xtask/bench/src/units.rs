//! Sizes, rates and latency quantiles as floating-point figures.

use std::hint::black_box;
use std::time::Instant;

use anyhow::Result;

/// Converts a count. A negative count yields NaN.
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
pub(crate) fn float(count: impl TryInto<u64>) -> f64 {
    count.try_into().map_or(f64::NAN, |count| count as f64)
}

/// Converts bytes to MiB.
pub(super) fn mib(bytes: impl TryInto<u64>) -> f64 {
    float(bytes) / f64::from(1 << 20)
}

/// Runs `work` and returns the elapsed seconds. Dropping its result is not timed.
pub(super) fn seconds<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let start = Instant::now();
    let _result = black_box(work()?);
    Ok(start.elapsed().as_secs_f64())
}

/// Returns a quantile, given in thousandths, of latencies in seconds, as microseconds.
pub(super) fn quantile_us(latencies: &mut [f64], thousandths: usize) -> f64 {
    latencies.sort_by(f64::total_cmp);
    latencies[(latencies.len() - 1) * thousandths / 1_000] * 1e6
}
