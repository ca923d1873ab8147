//! The `log.cleaner.*` broker settings and the retry policy.

use alluvium_log_manager::BrokerConfig;

use crate::options::CleanerConfig;

/// Configuration of a [`LogCleaner`](crate::LogCleaner).
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::LogCleanerConfig;
/// use alluvium_log_manager::BrokerConfig;
///
/// let (broker, _) = BrokerConfig::from_properties([("log.cleaner.threads", "2")])?;
/// let config = LogCleanerConfig::of(&broker).max_bytes_per_second(Some(50 << 20));
/// assert_eq!(config.threads, 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
#[doc(alias = "CleanerConfig")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct LogCleanerConfig {
    /// Number of concurrent compactions (`log.cleaner.threads`). Defaults to 1.
    pub threads: usize,
    /// Total size of all threads' offset maps (`log.cleaner.dedupe.buffer.size`). Defaults to 128
    /// MiB.
    ///
    /// A compaction that runs in place of a stalled one gets a thread's share divided by the number
    /// of log directories. The total then stays below twice this size.
    pub dedupe_buffer_bytes: u64,
    /// Usable fraction of each map's slots (`log.cleaner.io.buffer.load.factor`). Defaults to 0.9.
    pub load_factor: f64,
    /// Milliseconds that an idle thread sleeps (`log.cleaner.backoff.ms`). Defaults to 15,000.
    pub backoff_ms: u64,
    /// Limit on the combined read and write rate of all threads
    /// (`log.cleaner.io.max.bytes.per.second`). Unlimited by default.
    pub max_bytes_per_second: Option<u64>,
    /// When to retry an uncleanable log, unless the cause is a shortage. Kafka has no equivalent.
    pub retry: RetryPolicy,
    /// Whether each cleaner thread has a codec thread. Defaults to `false`.
    pub codec_thread: bool,
}

impl LogCleanerConfig {
    /// Returns the default configuration.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            threads: 1,
            dedupe_buffer_bytes: 128 << 20,
            load_factor: 0.9,
            backoff_ms: 15_000,
            max_bytes_per_second: None,
            retry: RetryPolicy::new(),
            codec_thread: false,
        }
    }

    /// Reads the `log.cleaner.*` settings from a broker configuration.
    #[must_use]
    pub fn of(broker: &BrokerConfig) -> Self {
        Self {
            threads: usize::try_from(broker.cleaner_threads()).unwrap_or(usize::MAX),
            dedupe_buffer_bytes: broker.cleaner_dedupe_buffer_bytes(),
            load_factor: broker.cleaner_load_factor(),
            backoff_ms: broker.cleaner_backoff_ms(),
            max_bytes_per_second: broker.cleaner_max_bytes_per_second(),
            ..Self::new()
        }
    }

    /// Sets the number of threads.
    #[must_use]
    pub const fn threads(self, threads: usize) -> Self {
        Self { threads, ..self }
    }

    /// Sets the total size of all offset maps.
    #[must_use]
    pub const fn dedupe_buffer_bytes(self, bytes: u64) -> Self {
        Self { dedupe_buffer_bytes: bytes, ..self }
    }

    /// Sets the usable fraction of each map's slots.
    #[must_use]
    pub const fn load_factor(self, factor: f64) -> Self {
        Self { load_factor: factor, ..self }
    }

    /// Sets how long an idle thread sleeps.
    #[must_use]
    pub const fn backoff_ms(self, ms: u64) -> Self {
        Self { backoff_ms: ms, ..self }
    }

    /// Sets the combined I/O rate limit of all threads. `None` removes the limit.
    #[must_use]
    pub const fn max_bytes_per_second(self, rate: Option<u64>) -> Self {
        Self { max_bytes_per_second: rate, ..self }
    }

    /// Sets the retry policy for uncleanable logs.
    #[must_use]
    pub const fn retry(self, retry: RetryPolicy) -> Self {
        Self { retry, ..self }
    }

    /// Sets whether each cleaner thread has a [codec thread](CleanerConfig::codec_thread()).
    #[must_use]
    pub const fn codec_thread(self, enabled: bool) -> Self {
        Self { codec_thread: enabled, ..self }
    }

    /// Returns the retry policy for a shortage: from one backoff interval up to 30 seconds.
    pub(super) fn shortage_retry(&self) -> RetryPolicy {
        RetryPolicy::doubling(self.backoff_ms.max(100), 30_000)
    }

    /// Returns one thread's share of the memory budget.
    pub(super) fn per_thread(&self) -> CleanerConfig {
        let threads = u64::try_from(self.threads.max(1)).unwrap_or(u64::MAX);
        let bytes = (self.dedupe_buffer_bytes / threads).min(MAX_MAP_BYTES);
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        CleanerConfig::new()
            .map_bytes(bytes)
            .load_factor(self.load_factor)
            .codec_thread(self.codec_thread)
    }
}

impl Default for LogCleanerConfig {
    fn default() -> Self {
        Self::new()
    }
}

/// Exponential backoff for retrying uncleanable logs.
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::{LogCleanerConfig, RetryPolicy};
///
/// // Retry after 1, 2, 4, ... minutes, and at least once an hour.
/// let config = LogCleanerConfig::new().retry(RetryPolicy::doubling(60_000, 3_600_000));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct RetryPolicy {
    /// Delay before the first retry in milliseconds, or `None` to disable retries.
    pub first_ms: Option<u64>,
    /// Maximum delay between attempts in milliseconds.
    pub max_ms: u64,
}

impl RetryPolicy {
    /// Returns the default policy: 15 minutes, doubling up to one day.
    #[must_use]
    pub const fn new() -> Self {
        Self { first_ms: Some(900_000), max_ms: 86_400_000 }
    }

    /// Returns a policy that never retries, like Kafka.
    ///
    /// A log stays uncleanable until a restart or a call to
    /// [`clear_uncleanable`](crate::LogCleaner::clear_uncleanable).
    #[must_use]
    pub const fn never() -> Self {
        Self { first_ms: None, max_ms: 0 }
    }

    /// Returns a policy whose delay starts at `first_ms` and doubles up to `max_ms`.
    #[must_use]
    pub const fn doubling(first_ms: u64, max_ms: u64) -> Self {
        Self { first_ms: Some(first_ms), max_ms }
    }

    /// Returns the milliseconds until the next attempt after `failures` consecutive failures.
    pub(super) fn delay_ms(self, failures: u32) -> Option<i64> {
        let doublings = failures.saturating_sub(1).min(62);
        let delay = self.first_ms?.saturating_mul(1 << doublings).min(self.max_ms);
        Some(i64::try_from(delay).unwrap_or(i64::MAX))
    }
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self::new()
    }
}

/// Maximum size of one offset map, as in Kafka.
const MAX_MAP_BYTES: u64 = i32::MAX as u64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest() {
        let policy = RetryPolicy::doubling(100, 1000);
        let delays = [1, 2, 3, 4, 5, 1000].map(|tries| policy.delay_ms(tries).unwrap());
        assert_eq!(delays, [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(RetryPolicy::never().delay_ms(1), None);
    }

    #[test]
    fn reads_every_broker_setting() {
        let (broker, _) = BrokerConfig::from_properties([
            ("log.cleaner.threads", "3"),
            ("log.cleaner.dedupe.buffer.size", "4000000"),
            ("log.cleaner.io.buffer.load.factor", "0.5"),
            ("log.cleaner.backoff.ms", "7"),
            ("log.cleaner.io.max.bytes.per.second", "1000000"),
        ])
        .unwrap();
        let expected = LogCleanerConfig::new()
            .threads(3)
            .dedupe_buffer_bytes(4_000_000)
            .load_factor(0.5)
            .backoff_ms(7)
            .max_bytes_per_second(Some(1_000_000));
        assert_eq!(LogCleanerConfig::of(&broker), expected);
        assert_eq!(LogCleanerConfig::of(&BrokerConfig::default()), LogCleanerConfig::new());
    }

    #[test]
    fn codec_thread_setting_reaches_each_cleaner() {
        assert!(!LogCleanerConfig::new().per_thread().codec_thread);
        assert!(LogCleanerConfig::new().codec_thread(true).per_thread().codec_thread);
    }

    #[test]
    fn threads_share_the_memory() {
        let config = LogCleanerConfig::new().threads(4);
        assert_eq!(config.per_thread().map_bytes, 32 << 20);
        let huge = LogCleanerConfig::new().dedupe_buffer_bytes(u64::MAX);
        assert_eq!(huge.per_thread().map_bytes as u64, MAX_MAP_BYTES);
    }
}
