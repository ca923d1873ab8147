//! The per-log config, which translates to a Kafka topic config.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::{CleanupPolicy, TieringConfig};
use alluvium_record_format::Codec;

use super::error::{Error, Result};
use super::limits::{Limits, WhenFull};
use super::units::signed;

/// The range of `max.message.bytes`. A transaction marker must fit, and a reader must be able to
/// decompress the batch.
const BATCH_BYTES: RangeInclusive<u32> = 128..=256 << 20;

/// The config of one log. The default keeps every record forever.
///
/// [`Store::log_with`](crate::Store::log_with) validates the config and stores it with the log.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use alluvium_store::{Codec, Config, Store};
///
/// let dir = tempfile::tempdir()?;
/// let config = Config::new().retention(Duration::from_secs(86_400)).compression(Codec::Zstd);
/// let clicks = Store::open(&dir)?.log_with("clicks", config)?;
/// assert_eq!(clicks.raw().config().retention_ms(), Some(86_400_000));
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "TopicConfig")]
#[must_use]
pub struct Config {
    is_compacted: bool,
    pub(crate) limits: Limits,
    values: BTreeMap<String, String>,
}

impl Config {
    /// Creates a config that keeps every record.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a config that keeps at least the latest record of each key.
    ///
    /// Every record needs a key. Compaction skips the active segment, so readers can still see
    /// older values. A deleted or replaced value leaves the segments within seven days, which
    /// `max.compaction.lag.ms` sets. A tombstone stays for at least one day after that.
    pub fn compacted() -> Self {
        Self { is_compacted: true, ..Self::default() }
    }

    /// Creates a config that deletes the records that every [consumer](crate::Log::consumer) has
    /// acknowledged. Without a consumer, it keeps every record.
    ///
    /// The deletion runs once per second, and when an append reaches the
    /// [size cap](Self::max_bytes). A [retention](Self::retention) limit also deletes
    /// unacknowledged records.
    pub fn queue() -> Self {
        Self { limits: Limits { is_queue: true, ..Limits::default() }, ..Self::default() }
    }

    /// Caps the disk space of the log's directory, including indexes and preallocation.
    ///
    /// The cap must be at least 8 MiB, and eight [segments](Self::segment_bytes). Segments default
    /// to a sixteenth of it, from 1 to 64 MiB, and an append must fit in one. Two segments' worth
    /// is kept free for preallocation and requeued jobs, and space returns one segment at a time.
    ///
    /// A capped log cannot be compacted, and is not tiered.
    #[doc(alias = "max_size", alias = "capacity", alias = "backpressure")]
    pub const fn max_bytes(mut self, bytes: u64, when_full: WhenFull) -> Self {
        self.limits.cap = Some((bytes, when_full));
        self
    }

    /// Deletes a segment once all its records are older than `age`. A record's age counts from its
    /// timestamp, or from its arrival if that is later.
    ///
    /// In a compacted log, this also deletes the latest record of a key.
    pub fn retention(self, age: Duration) -> Self {
        self.set("retention.ms", signed(age.as_millis()))
    }

    /// Deletes the oldest segments as long as at least `bytes` remain.
    ///
    /// The log can exceed `bytes` by one [segment](Self::segment_bytes), by default 16 to 64 MiB.
    /// The append that lets a segment expire also deletes it, so disk use stays within two.
    pub fn retention_bytes(self, bytes: u64) -> Self {
        self.set("retention.bytes", signed(bytes))
    }

    /// Removes uploaded segments older than `age` from the disk. Requires tiered storage.
    pub fn local_retention(self, age: Duration) -> Self {
        self.set("local.retention.ms", signed(age.as_millis()))
    }

    /// Removes uploaded segments from the disk while at least `bytes` remain. Requires tiered
    /// storage. Defaults to 1 GiB unless [`local_retention`](Self::local_retention) is set.
    pub fn local_retention_bytes(self, bytes: u64) -> Self {
        self.set("local.retention.bytes", signed(bytes))
    }

    /// Compresses each appended batch. The default is no compression.
    pub fn compression(self, codec: Codec) -> Self {
        let name = if codec == Codec::None { "uncompressed" } else { codec.name() };
        self.set("compression.type", name)
    }

    /// Sets the size of a segment file, at least 1 MiB. A batch must fit in one segment.
    ///
    /// Defaults to 64 MiB or the retention size, whichever is less, but no less than the batch
    /// size limit.
    pub fn segment_bytes(self, bytes: u32) -> Self {
        self.set("segment.bytes", bytes)
    }

    /// Limits the uncompressed size of one append, from 128 bytes to 256 MiB. Defaults to 16 MiB.
    pub fn max_batch_bytes(self, bytes: u32) -> Self {
        self.set("max.message.bytes", bytes)
    }

    /// Sets the delay between an append and the background flush. Defaults to one second.
    ///
    /// This bounds the loss under [`Durability::Buffered`](crate::Durability::Buffered).
    #[doc(alias = "flush_ms")]
    pub fn flush_interval(self, interval: Duration) -> Self {
        self.set("flush.ms", signed(interval.as_millis()))
    }

    /// Sets a Kafka topic config by name, such as `min.compaction.lag.ms`.
    ///
    /// Opening the log fails if the key is unknown, or if only a broker implements it.
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.values.insert(key.trim().to_ascii_lowercase(), value.to_string());
        self
    }

    pub(crate) fn build(self) -> Result<LogConfig> {
        let unused = LogConfig::OTHER_KEYS.iter().filter(|key| !key.starts_with("local."));
        let mut unused = unused.chain(&["min.insync.replicas"]);
        if let Some(key) = unused.find(|key| self.values.contains_key(**key)) {
            return Err(Error::invalid(format!("`{key}` has no effect in an embedded store")));
        }
        let values = || self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        // The log names every deletion key, so that no later host's default reaches it.
        let library = LogConfig::default();
        let defaults = LogConfig::builder()
            .retention_ms(None)
            .retention_bytes(None)
            .delete_retention_ms(library.delete_retention_ms())
            .min_compaction_lag_ms(library.min_compaction_lag_ms())
            .max_message_bytes(self.capped_segment_bytes().min(16 << 20))
            .flush_ms(1_000)
            .file_delete_delay_ms(0);
        // Local retention is validated only for a tiered log.
        let given =
            defaults.remote_storage(true).properties(values())?.remote_storage(false).build()?;
        // Explicit values override the derived ones.
        let config = self.derive(&given)?.to_builder().properties(values())?.build()?;
        if has_retention(&config) && !config.cleanup_policy().deletes() {
            return Err(Error::invalid("a retention limit requires `delete` in `cleanup.policy`"));
        }
        let bytes = config.max_message_bytes();
        if !BATCH_BYTES.contains(&bytes) {
            let message = format!("`max.message.bytes` is {bytes}; use 128 bytes to 256 MiB");
            return Err(Error::invalid(message));
        }
        self.apply_limits(config)
    }

    /// Returns the segment size that the cap suggests, or that is set next to a cap.
    fn capped_segment_bytes(&self) -> u32 {
        let Some((cap, _)) = self.limits.cap else { return u32::MAX };
        let given = self.values.get("segment.bytes").and_then(|it| it.trim().parse().ok());
        given
            .unwrap_or_else(|| u32::try_from(cap / 16).unwrap_or(u32::MAX).clamp(1 << 20, 64 << 20))
    }

    fn apply_limits(&self, config: LogConfig) -> Result<LogConfig> {
        if self.limits != Limits::default() && config.cleanup_policy().compacts() {
            return Err(Error::invalid("a compacted log cannot be a queue or have `max_bytes`"));
        }
        let Some((cap, _)) = self.limits.cap else { return Ok(config) };
        let (segment, mut tiering) = (u64::from(config.roll_bytes()), config.tiering());
        if cap < 8 * segment {
            return Err(Error::invalid(format!(
                "`max_bytes` is {cap}, but must hold eight segments of {segment} bytes; raise it, \
                 or lower `segment_bytes` and `max_batch_bytes`"
            )));
        }
        if tiering != TieringConfig::default() || config.preallocate() {
            return Err(Error::invalid("`max_bytes` excludes local retention and `preallocate`"));
        }
        // This keeps a store with a bucket from tiering the log.
        tiering.copy_disable = true;
        Ok(config.to_builder().tiering(tiering).build()?)
    }

    /// Chooses the policy and the segment size. Retention deletes whole segments, so a segment
    /// should not be larger than the size limit.
    fn derive(&self, given: &LogConfig) -> Result<LogConfig> {
        let policy = match (self.is_compacted, has_retention(given)) {
            (true, true) => CleanupPolicy::COMPACT_AND_DELETE,
            (true, false) => CleanupPolicy::COMPACT,
            (false, _) => CleanupPolicy::DELETE,
        };
        let bytes = given.local_retention_bytes().and_then(|bytes| u32::try_from(bytes).ok());
        let bytes =
            bytes.unwrap_or(u32::MAX).min(self.capped_segment_bytes()).clamp(1 << 20, 64 << 20);
        let derived = given.to_builder().cleanup_policy(policy);
        Ok(derived.segment_bytes(bytes.max(given.max_message_bytes())).build()?)
    }
}

pub(crate) fn has_retention(config: &LogConfig) -> bool {
    config.retention_ms().is_some() || config.retention_bytes().is_some()
}
