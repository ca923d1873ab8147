//! The config of one log: Kafka's topic keys, typed and validated.

mod broker;
mod broker_keys;
mod change;
mod error;
mod keys;
mod macros;
mod named;
mod properties;
mod synonyms;
mod text;
mod tiering;
mod value;

use std::sync::Arc;

use alluvium_record_format::{Codec, TimestampType};
use alluvium_segment::SegmentConfig;

pub use broker::{BrokerConfig, BrokerConfigBuilder};
pub use change::{ConfigChange, KeyChanges};
pub use error::{ConfigError, Expected};
pub(crate) use named::{COMPACTION_TIMES, DELETION_KEYS, LIMITS, POLICY};
pub(crate) use properties::{is_log_synonym, is_static_only, topic_values};
pub use tiering::TieringConfig;
pub use value::{CleanupPolicy, CompressionType};

pub use keys::UnknownKey;
use macros::settings;
use value::{Bounds, Setting};

settings! {
    /// The validated config of one log. Cheap to clone.
    ///
    /// A config remembers which keys its caller has named, and changes only those keys of a log.
    /// The others have Kafka's defaults, except that no retention limit applies. For Kafka's
    /// retention, start from [`kafka`](Self::kafka).
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_node::{ConfigError, LogConfig};
    /// let config = LogConfig::builder().segment_bytes(64 << 20).build()?;
    /// assert_eq!(config.index_interval_bytes(), 4096);
    ///
    /// let refused = LogConfig::from_properties([("segment.byte", "1")]).unwrap_err();
    /// assert_eq!(
    ///     refused.to_string(),
    ///     "unknown topic config `segment.byte`, did you mean `segment.bytes`?"
    /// );
    /// # Ok::<(), ConfigError>(())
    /// ```
    LogConfig(Settings), LogConfigBuilder;

    also {
        /// Whether older segments are in tiered storage: Kafka's `remote.storage.enable`.
        remote_storage: bool, [REMOTE_STORAGE];
        /// Local retention and the other settings of a tiered log.
        tiering: TieringConfig, tiering::KEYS;
    }

    /// The maximum size of a segment in bytes, from 1 MiB to 2 GiB - 1. The log rolls before an
    /// append that would exceed it.
    segment_bytes: u32 = 1 << 30, "segment.bytes", Bounds::Int(1 << 20, I32_MAX);

    /// Overrides [`segment_bytes`](Self::segment_bytes) without its minimum. Intended for tests.
    internal_segment_bytes: Option<u32> = None, "internal.segment.bytes", Bounds::Int(1, I32_MAX);

    /// The segment age at which the next append rolls the log, in milliseconds of record time. At
    /// least 1. Unless it is named, a shorter retention time lowers it, down to one second.
    segment_ms: u64 = 7 * DAY_MS, "segment.ms", Bounds::Int(1, i64::MAX);

    /// The maximum random jitter in milliseconds subtracted from [`segment_ms`](Self::segment_ms),
    /// so that logs do not all roll at once.
    segment_jitter_ms: u64 = 0, "segment.jitter.ms", Bounds::Int(0, i64::MAX);

    /// The maximum size in bytes of a segment's offset index and time index. At least 4. The log
    /// rolls when an index is full.
    segment_index_bytes: u32 = 10 << 20, "segment.index.bytes", Bounds::Int(4, I32_MAX);

    /// The number of log bytes between two index entries.
    index_interval_bytes: u32 = 4096, "index.interval.bytes", Bounds::Int(0, I32_MAX);

    /// The number of unflushed records at which an append flushes the log. At least 1; `i64::MAX`
    /// disables it.
    flush_messages: u64 = NEVER, "flush.messages", Bounds::Int(1, i64::MAX);

    /// The time in milliseconds after which unflushed records are flushed; `i64::MAX` disables it.
    flush_ms: u64 = NEVER, "flush.ms", Bounds::Int(0, i64::MAX);

    /// The size in bytes down to which retention deletes old segments. `None`, or any negative
    /// value in text form, means no limit.
    retention_bytes: Option<u64> = None, "retention.bytes", Bounds::Int(i64::MIN, i64::MAX);

    /// The time in milliseconds for which records are retained. `None`, or -1 in text form, means
    /// no limit.
    retention_ms: Option<u64> = None, "retention.ms", Bounds::Int(-1, i64::MAX);

    /// Whether an only copy counts a record's age from its timestamp alone, as Kafka and a replica
    /// do. Otherwise the age counts from the record's arrival, if that is later.
    retention_by_timestamp: bool = false, "alluvium.retention.by.timestamp", Bounds::Any;

    /// The size in bytes of the largest batch that a leader accepts.
    max_message_bytes: u32 = (1 << 20) + 12, "max.message.bytes", Bounds::Int(0, I32_MAX);

    /// The maximum size in bytes of one decompressed record. At least 1.
    max_decompressed_message_bytes: u32 = 2_147_483_639, "max.decompressed.message.bytes",
        Bounds::Int(1, 2_147_483_639);

    /// The time in milliseconds for which tombstones and transaction markers are retained after
    /// they are first compacted.
    delete_retention_ms: u64 = DAY_MS, "delete.retention.ms", Bounds::Int(0, i64::MAX);

    /// The minimum age in milliseconds of a record before it can be compacted.
    min_compaction_lag_ms: u64 = 0, "min.compaction.lag.ms", Bounds::Int(0, i64::MAX);

    /// The maximum age in milliseconds of a record before its log is due for compaction. At least
    /// 1. Unless it is named, it is seven days for a compacted log.
    max_compaction_lag_ms: u64 = NEVER, "max.compaction.lag.ms", Bounds::Int(1, i64::MAX);

    /// The fraction of the log, from 0 to 1, that must be dirty before the cleaner selects it.
    min_cleanable_dirty_ratio: f64 = 0.5, "min.cleanable.dirty.ratio", Bounds::Ratio;

    /// The delay in milliseconds between removing a segment from the log and deleting its files.
    file_delete_delay_ms: u64 = 60_000, "file.delete.delay.ms", Bounds::Int(0, i64::MAX);

    /// Whether old records are deleted, compacted or both.
    cleanup_policy: CleanupPolicy = CleanupPolicy::DELETE, "cleanup.policy", Bounds::Any;

    /// The number of in-sync replicas that `acks=all` requires. Only replication applies it.
    min_in_sync_replicas: Option<u32> = None, "min.insync.replicas", Bounds::Int(1, I32_MAX);

    /// The codec that batches are stored in.
    compression_type: CompressionType = CompressionType::Producer, "compression.type", Bounds::Any;

    /// The gzip level when the leader compresses: 1 to 9, or -1 for the codec's default.
    compression_gzip_level: i32 = -1, "compression.gzip.level", Bounds::IntNotZero(-1, 9);

    /// The lz4 level when the leader compresses: 1 to 17.
    compression_lz4_level: i32 = 9, "compression.lz4.level", Bounds::Int(1, 17);

    /// The zstd level when the leader compresses: -131072 to 22.
    compression_zstd_level: i32 = 3, "compression.zstd.level", Bounds::Int(-131_072, 22);

    /// Whether a new segment file is preallocated to its full size.
    preallocate: bool = false, "preallocate", Bounds::Any;

    /// Whether records keep the producer's timestamp or get the log append time.
    message_timestamp_type: TimestampType = TimestampType::CreateTime, "message.timestamp.type",
        Bounds::Any;

    /// How far in milliseconds a record's timestamp may be behind the leader's clock.
    message_timestamp_before_max_ms: u64 = NEVER, "message.timestamp.before.max.ms",
        Bounds::Int(0, i64::MAX);

    /// How far in milliseconds a record's timestamp may be ahead of the leader's clock.
    message_timestamp_after_max_ms: u64 = 3_600_000, "message.timestamp.after.max.ms",
        Bounds::Int(0, i64::MAX);
}

/// A builder for [`LogConfig`]. [`build`](Self::build) validates the values.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct LogConfigBuilder(Settings);

impl LogConfigBuilder {
    /// Sets values from Kafka's topic keys. Whitespace around a value is ignored.
    ///
    /// The keys in [`LogConfig::OTHER_KEYS`] are accepted. Of these, only those of tiered storage
    /// have an effect. An invalid value for one is ignored unless the log is tiered.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Unknown`] for an unknown key, and [`ConfigError::Value`] for a
    /// malformed or out-of-range value.
    pub fn properties<'a>(
        mut self,
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, ConfigError> {
        let mut tiering = Ok(());
        for (key, text) in properties {
            let set = self.0.tiering.set(key, text.trim());
            tiering = tiering.and(set.map(|()| self.0.named.record(key)));
            if key == REMOTE_STORAGE {
                self.0.remote_storage = Setting::parse(REMOTE_STORAGE, text.trim(), &Bounds::Any)?;
            } else if !self.set(key, text.trim())? && !LogConfig::OTHER_KEYS.contains(&key) {
                return Err(ConfigError::unknown(key));
            }
        }
        if self.0.remote_storage {
            tiering?;
        }
        Ok(self)
    }

    /// Validates the values and builds the config.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Value`] for an out-of-range value, and [`ConfigError::Conflict`] if
    /// the minimum compaction lag exceeds the maximum.
    pub fn build(mut self) -> Result<LogConfig, ConfigError> {
        self.check()?;
        self.0.tiering.check()?;
        self.0.bound_deletion_delays();
        if self.0.min_compaction_lag_ms > self.0.max_compaction_lag_ms {
            let (key, other) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
            return Err(ConfigError::Conflict { key, other });
        }
        Ok(LogConfig(Arc::new(self.0)))
    }
}

impl Settings {
    /// Chooses the unnamed times for which expired and replaced records can stay on disk.
    fn bound_deletion_delays(&mut self) {
        if !self.named.has("segment.ms") {
            // Retention deletes whole segments, so one must not span more than the limit.
            let local_ms = u64::try_from(self.tiering.local_retention_ms).ok();
            let limit_ms = local_ms.or(self.retention_ms).filter(|_| self.cleanup_policy.deletes());
            self.segment_ms = limit_ms.unwrap_or(NEVER).clamp(1_000, 7 * DAY_MS);
        }
        if !self.named.has("max.compaction.lag.ms") {
            // A ratio of 1 is a way to turn compaction off.
            let compacts = self.cleanup_policy.compacts() && self.min_cleanable_dirty_ratio < 1.0;
            self.max_compaction_lag_ms =
                if compacts { self.min_compaction_lag_ms.max(7 * DAY_MS) } else { NEVER };
        }
    }
}

impl LogConfig {
    /// Kafka's topic keys for groups, replication and tiered storage, which are accepted too.
    pub const OTHER_KEYS: &'static [&'static str] = keys::OTHER;

    /// Returns Kafka's defaults, under which records expire seven days after their timestamps.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_node::LogConfig;
    /// assert_eq!(LogConfig::default().retention_ms(), None);
    /// assert_eq!(LogConfig::kafka().retention_ms(), Some(604_800_000));
    /// ```
    #[must_use]
    pub fn kafka() -> Self {
        let timed = Self::default().on_kafka_node(true).to_builder().retention_by_timestamp(true);
        Self(Arc::new(timed.0))
    }

    /// Returns these defaults with Kafka's for the keys that they do not name, as a node of a Kafka
    /// cluster needs them. Its retention time is a guess without its `server.properties`.
    #[must_use]
    pub fn on_kafka_node(&self, has_server_properties: bool) -> Self {
        let mut kafka = self.to_builder();
        if !self.names("segment.ms") {
            kafka = kafka.segment_ms(7 * DAY_MS);
        }
        if !self.names("max.compaction.lag.ms") {
            kafka = kafka.max_compaction_lag_ms(NEVER);
        }
        if has_server_properties && !self.names("retention.ms") {
            kafka = kafka.retention_ms(Some(7 * DAY_MS));
        }
        Self(Arc::new(kafka.0))
    }

    /// Builds a config from the given topic keys.
    ///
    /// # Errors
    ///
    /// Fails like [`LogConfigBuilder::properties`] and [`LogConfigBuilder::build`].
    pub fn from_properties<'a>(
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, ConfigError> {
        Self::builder().properties(properties)?.build()
    }

    /// Returns the effective maximum segment size, honouring `internal.segment.bytes`.
    #[must_use]
    pub fn roll_bytes(&self) -> u32 {
        self.internal_segment_bytes().unwrap_or_else(|| self.segment_bytes())
    }

    /// Returns the part of the config that applies to a segment.
    #[must_use]
    pub fn segment(&self) -> SegmentConfig {
        SegmentConfig::new()
            .index_interval_bytes(self.index_interval_bytes())
            .max_index_bytes(self.segment_index_bytes())
            .preallocate_bytes(self.preallocate().then(|| self.roll_bytes()))
    }

    /// Returns the effective maximum segment age in milliseconds. For a compacted log it is capped
    /// by `max.compaction.lag.ms`.
    #[must_use]
    pub fn roll_ms(&self) -> u64 {
        if self.cleanup_policy().compacts() {
            self.segment_ms().min(self.max_compaction_lag_ms())
        } else {
            self.segment_ms()
        }
    }

    /// Derives the roll jitter of a new segment from a random number. It is below
    /// [`roll_ms`](Self::roll_ms).
    ///
    /// Source: `LogConfig.randomSegmentJitter` in Kafka, which bounds it only by `segment.ms`.
    #[must_use]
    pub fn roll_jitter_ms(&self, random: u32) -> u64 {
        match self.segment_jitter_ms().min(self.roll_ms()) {
            0 => 0,
            bound => u64::from(random >> 1) % bound,
        }
    }

    /// Returns the configured compression level, or `None` for a codec without levels.
    #[must_use]
    pub fn compression_level(&self, codec: Codec) -> Option<i32> {
        match codec {
            Codec::Gzip => Some(self.compression_gzip_level()),
            Codec::Lz4 => Some(self.compression_lz4_level()),
            Codec::Zstd => Some(self.compression_zstd_level()),
            _ => None,
        }
    }

    /// Returns a copy with another cleanup policy and retention limits, which must be in range.
    pub(crate) fn with_deletion(
        &self,
        cleanup_policy: CleanupPolicy,
        retention_ms: Option<u64>,
        retention_bytes: Option<u64>,
    ) -> Self {
        self.edited(|it| {
            it.cleanup_policy = cleanup_policy;
            (it.retention_ms, it.retention_bytes) = (retention_ms, retention_bytes);
        })
    }

    /// Returns a copy whose retention limits are those of the local tier.
    #[must_use]
    pub fn with_local_retention(&self) -> Self {
        let (ms, bytes) = (self.local_retention_ms(), self.local_retention_bytes());
        self.with_deletion(self.cleanup_policy(), ms, bytes)
    }

    /// Returns a copy with remote storage enabled, unless that would be invalid.
    #[must_use]
    pub fn tiered(&self) -> Self {
        self.to_builder().remote_storage(true).build().unwrap_or_else(|_| self.clone())
    }
}

const REMOTE_STORAGE: &str = "remote.storage.enable";
const I32_MAX: i64 = 0x7fff_ffff;
const DAY_MS: u64 = 86_400_000;
const NEVER: u64 = 0x7fff_ffff_ffff_ffff;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_match_kafka_but_for_its_retention() {
        assert_eq!(LogConfig::default().retention_ms(), None);
        assert_eq!(LogConfig::builder().build().unwrap(), LogConfig::default());
        let config = LogConfig::kafka();
        assert_eq!(config.segment_bytes(), 1_073_741_824);
        assert_eq!(config.max_message_bytes(), 1_048_588);
        assert_eq!(config.retention_ms(), Some(604_800_000));
        assert_eq!(config.retention_bytes(), None);
    }

    #[test]
    fn only_unnamed_delays_follow_the_limit_and_the_policy() {
        let delays = |base: LogConfig, keys: &[(&str, &str)]| {
            let config = base.to_builder().properties(keys.iter().copied()).unwrap();
            let config = config.build().unwrap();
            (config.segment_ms(), config.max_compaction_lag_ms())
        };
        let (hour, table) = (("retention.ms", "3600000"), ("cleanup.policy", "compact"));
        let ours = LogConfig::default;
        assert_eq!(delays(ours(), &[hour]), (3_600_000, NEVER));
        assert_eq!(delays(ours(), &[("retention.ms", "0")]), (1_000, NEVER));
        assert_eq!(delays(ours(), &[hour, ("segment.ms", "5")]), (5, NEVER));
        assert_eq!(delays(ours(), &[hour, table]), (7 * DAY_MS, 7 * DAY_MS));
        assert_eq!(delays(ours(), &[table, ("min.cleanable.dirty.ratio", "1")]).1, NEVER);
        assert_eq!(delays(LogConfig::kafka(), &[hour]), (7 * DAY_MS, NEVER));
        assert_eq!(delays(LogConfig::kafka(), &[table]), (7 * DAY_MS, NEVER));
    }

    #[test]
    fn every_key_is_set_from_text() {
        for key in LogConfig::KEYS {
            let mut builder = LogConfig::builder();
            let text = match *key {
                "cleanup.policy" => "compact, delete",
                "compression.type" => "zstd",
                "preallocate" | "alluvium.retention.by.timestamp" => "TRUE",
                "message.timestamp.type" => "LogAppendTime",
                "min.cleanable.dirty.ratio" => "0.25",
                "compression.gzip.level" | "compression.lz4.level" => "4",
                _ => "2000000",
            };
            let set = if key.ends_with("zstd.level") { "-7" } else { text };
            assert!(builder.set(key, set).unwrap(), "{key}");
            let config = builder.build().unwrap();
            assert_ne!(config, LogConfig::default(), "{key}");
            let text = config.to_properties();
            let parsed = LogConfig::from_properties(text.iter().map(|(key, it)| (*key, &**it)));
            assert_eq!(parsed.unwrap(), config, "{key}");
        }
    }

    #[test]
    fn negative_retention_keeps_everything() {
        let keeps = |key, text| LogConfig::from_properties([(key, text)]);
        assert_eq!(keeps("retention.ms", "-1").unwrap().retention_ms(), None);
        assert_eq!(keeps("retention.bytes", "-5").unwrap().retention_bytes(), None);
        assert!(matches!(
            keeps("retention.ms", "-2"),
            Err(ConfigError::Value { key: "retention.ms", .. })
        ));
    }

    /// A zero `segment.ms` would be a zero divisor in the jitter calculation.
    #[test]
    fn a_segment_time_of_zero_is_refused_with_its_key() {
        let refused = LogConfig::builder().segment_ms(0).build().unwrap_err();
        assert_eq!(
            refused.to_string(),
            "`segment.ms` is 0, expected a whole number from 1 to 9223372036854775807"
        );
        assert_eq!(LogConfig::default().roll_jitter_ms(u32::MAX), 0);
    }

    #[test]
    fn values_outside_their_bounds_name_the_key() {
        for (key, text) in [
            ("segment.bytes", "1048575"),
            ("segment.bytes", "2147483648"),
            ("segment.index.bytes", "3"),
            ("index.interval.bytes", "-1"),
            ("flush.messages", "0"),
            ("max.decompressed.message.bytes", "2147483640"),
            ("min.cleanable.dirty.ratio", "1.01"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("cleanup.policy", "compact,remove"),
            ("compression.type", "none"),
            ("compression.gzip.level", "0"),
            ("preallocate", "yes"),
            ("segment.ms", "1h"),
            ("message.timestamp.type", "createtime"),
        ] {
            let refused = LogConfig::from_properties([(key, text)]).unwrap_err();
            assert!(refused.to_string().starts_with(&format!("`{key}` is {text}")), "{refused}");
        }
    }

    #[test]
    fn crossing_compaction_lags_conflict() {
        let lags = LogConfig::builder().min_compaction_lag_ms(9).max_compaction_lag_ms(8);
        assert!(matches!(lags.build(), Err(ConfigError::Conflict { .. })));
    }

    #[test]
    fn jitter_is_below_its_bound() {
        let config = LogConfig::builder().segment_jitter_ms(10).build().unwrap();
        for random in [0, 1, 7, u32::MAX / 2, u32::MAX] {
            assert!(config.roll_jitter_ms(random) < 10);
        }
    }

    #[test]
    fn compacted_logs_roll_within_the_compaction_lag() {
        let lag = LogConfig::builder().max_compaction_lag_ms(5);
        assert_eq!(lag.clone().build().unwrap().roll_ms(), 7 * DAY_MS);
        let compacted = lag.cleanup_policy(CleanupPolicy::COMPACT).build().unwrap();
        assert_eq!(compacted.roll_ms(), 5);
    }
}
