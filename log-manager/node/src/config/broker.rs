//! The broker-level log config: Kafka's broker keys and their synonyms.

use std::path::PathBuf;

use super::broker_keys;
use super::keys::{UNLISTED, UnknownKey, is_broker_key, is_typo, nearest};
use super::macros::settings;
use super::synonyms::{SYNONYMS, Synonym, Target};
use super::value::{Bounds, Setting};
use super::{ConfigError, DAY_MS, I32_MAX, LogConfig, LogConfigBuilder, NEVER};

settings! {
    /// The validated config shared by all logs of a broker. Cheap to clone.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_node::{BrokerConfig, ConfigError};
    /// let properties = [("log.dirs", "/disk1,/disk2"), ("log.retention.hours", "720")];
    /// let (config, unknown) = BrokerConfig::from_properties(properties)?;
    /// assert_eq!(config.log_dirs().len(), 2);
    /// assert_eq!(config.log_defaults().retention_ms(), Some(2_592_000_000));
    /// assert!(unknown.is_empty());
    /// # Ok::<(), ConfigError>(())
    /// ```
    #[doc(alias = "KafkaConfig")]
    BrokerConfig(BrokerSettings), BrokerConfigBuilder;

    also {
        /// The values of the keys that a topic does not set.
        log_defaults: LogConfig, std::iter::empty();
    }

    /// The log directories, one for each disk. A log manager needs at least one. Kafka's default
    /// does not apply, because a reboot empties `/tmp`.
    log_dirs: Vec<PathBuf> = Vec::new(), "log.dirs",
        Bounds::Any;

    /// The number of threads per log directory that load and close logs. At least 1.
    recovery_threads: u32 = 2, "num.recovery.threads.per.data.dir", Bounds::Int(1, I32_MAX);

    /// The interval in milliseconds between retention checks. At least 1.
    retention_check_interval_ms: u64 = 300_000, "log.retention.check.interval.ms",
        Bounds::Int(1, i64::MAX);

    /// The interval in milliseconds between checks for logs to flush. `i64::MAX` disables the
    /// check, and 0 runs it once.
    flush_check_interval_ms: u64 = NEVER, "log.flush.scheduler.interval.ms", Bounds::Period;

    /// The interval in milliseconds between recovery point checkpoints; 0 writes one.
    recovery_point_interval_ms: u64 = 60_000, "log.flush.offset.checkpoint.interval.ms",
        Bounds::Int(0, I32_MAX);

    /// The interval in milliseconds between log start offset checkpoints; 0 writes one.
    log_start_interval_ms: u64 = 60_000, "log.flush.start.offset.checkpoint.interval.ms",
        Bounds::Int(0, I32_MAX);

    /// The interval in milliseconds between high watermark checkpoints; 0 writes one.
    high_watermark_interval_ms: u64 = 5_000, "replica.high.watermark.checkpoint.interval.ms",
        Bounds::Period;

    /// The delay in milliseconds between startup and the first run of the periodic tasks.
    initial_delay_ms: u64 = 30_000, "log.initial.task.delay.ms", Bounds::Int(0, i64::MAX);

    /// The time in milliseconds after which an idle producer id expires. At least 1.
    producer_id_expiration_ms: u64 = DAY_MS, "producer.id.expiration.ms", Bounds::Int(1, I32_MAX);

    /// The interval in milliseconds between checks for expired producer ids. At least 1.
    producer_id_check_interval_ms: u64 = 600_000, "producer.id.expiration.check.interval.ms",
        Bounds::Int(1, I32_MAX);

    /// The maximum transaction timeout in milliseconds. At least 1. The value is validated, and
    /// is for a broker's transaction coordinator.
    transaction_max_timeout_ms: u64 = 900_000, "transaction.max.timeout.ms",
        Bounds::Int(1, I32_MAX);

    /// Whether a transaction must be known to its coordinator before it writes.
    transaction_verification: bool = true, "transaction.partition.verification.enable",
        Bounds::Any;

    /// The bytes per log directory that recovery should have to scan after a crash. `None`, or -1
    /// in text form, stores no resume points. Kafka ignores this key.
    recovery_budget_bytes: Option<u64> = Some(BrokerConfig::RECOVERY_BUDGET_BYTES),
        "alluvium.recovery.budget.bytes", Bounds::Int(-1, i64::MAX);

    /// Whether recovery ignores resume points, and scans whole segments. Kafka ignores this key.
    recovery_full_scan: bool = false, "alluvium.recovery.full.scan", Bounds::Any;

    /// Whether compacted logs are cleaned.
    cleaner_enable: bool = true, "log.cleaner.enable", Bounds::Any;

    /// The number of cleaner threads. At least 1.
    cleaner_threads: u32 = 1, "log.cleaner.threads", Bounds::Int(1, I32_MAX);

    /// The total size in bytes of the cleaner's offset maps. Each thread needs more than 1 MiB.
    cleaner_dedupe_buffer_bytes: u64 = 128 << 20, "log.cleaner.dedupe.buffer.size",
        Bounds::Int(0, i64::MAX);

    /// The total size in bytes of Kafka's cleaner I/O buffers. The value is validated, but
    /// Alluvium's cleaner sizes its own buffers.
    cleaner_io_buffer_bytes: u32 = 512 << 10, "log.cleaner.io.buffer.size", Bounds::Int(0, I32_MAX);

    /// The maximum load factor of the cleaner's offset map, from 0 to 1.
    cleaner_load_factor: f64 = 0.9, "log.cleaner.io.buffer.load.factor", Bounds::Ratio;

    /// The limit on the cleaner's total I/O in bytes per second, or `None`. A fractional value is
    /// rounded up.
    cleaner_max_bytes_per_second: Option<u64> = None, "log.cleaner.io.max.bytes.per.second",
        Bounds::Rate;

    /// The time in milliseconds that the cleaner sleeps when no log needs cleaning.
    cleaner_backoff_ms: u64 = 15_000, "log.cleaner.backoff.ms", Bounds::Int(0, i64::MAX);
}

/// A builder for [`BrokerConfig`]. [`build`](Self::build) validates the values.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct BrokerConfigBuilder(BrokerSettings);

impl BrokerConfigBuilder {
    /// Validates the values and builds the config.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Value`] for an out-of-range value.
    pub fn build(self) -> Result<BrokerConfig, ConfigError> {
        self.check()?;
        // Kafka checks this even when the cleaner is disabled.
        let least = u64::from(self.0.cleaner_threads) * LEAST_DEDUPE_BYTES;
        let bounds = Bounds::Int(i64::try_from(least).unwrap_or(i64::MAX), i64::MAX);
        self.0.cleaner_dedupe_buffer_bytes.check("log.cleaner.dedupe.buffer.size", &bounds)?;
        Ok(BrokerConfig(std::sync::Arc::new(self.0)))
    }
}

impl BrokerConfig {
    /// The default of [`recovery_budget_bytes`](Self::recovery_budget_bytes): 256 MiB.
    pub const RECOVERY_BUDGET_BYTES: u64 = 256 << 20;

    /// Kafka 4.4.0's broker keys that the log layer accepts and ignores.
    pub const OTHER_KEYS: &'static [&'static str] = broker_keys::OTHER;

    /// Builds a config from the keys of a `server.properties`, and returns the unknown keys.
    ///
    /// Among synonyms the finest unit takes precedence: `log.roll.ms` over `log.roll.hours`, and
    /// `log.retention.ms` over `.minutes` over `.hours`. `log.dirs` takes precedence over
    /// `log.dir`. As in Kafka, a negative retention time means no limit and 0 is rejected.
    /// [`OTHER_KEYS`](Self::OTHER_KEYS) and unknown keys are ignored.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Value`] for a malformed or out-of-range value, and
    /// [`ConfigError::Conflict`] if the minimum compaction lag exceeds the maximum. Both name the
    /// keys as given. Returns [`ConfigError::Misspelled`] for an unknown key that nearly spells a
    /// key about deletion or flushing.
    pub fn from_properties<'a>(
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(Self, Vec<UnknownKey>), ConfigError> {
        let (config, unknown) = Self::ignoring_unknown(properties)?;
        unknown.iter().try_for_each(UnknownKey::check)?;
        Ok((config, unknown))
    }

    /// Like [`from_properties`](Self::from_properties), but ignores unknown keys as Kafka does.
    pub(crate) fn ignoring_unknown<'a>(
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(Self, Vec<UnknownKey>), ConfigError> {
        let (mut broker, mut log) = (Self::builder(), LogConfig::builder());
        let mut found: [Option<(Synonym, &str)>; SYNONYMS.len()] = [None; SYNONYMS.len()];
        let mut unknown = Vec::new();
        for (key, text) in properties {
            let text = text.trim();
            if let Some(synonym) = Synonym::of(key) {
                // Kafka also validates a synonym that another one overrides.
                let (mut broker, mut log) = (Self::builder(), LogConfig::builder());
                synonym
                    .apply(text, false, |target, text| set(&mut broker, &mut log, target, text))?;
                let best = &mut found[synonym.row];
                if best.is_none_or(|(best, _)| synonym.rank <= best.rank) {
                    *best = Some((synonym, text));
                }
            }
            if !broker.set(key, text)? && !is_broker_key(key) {
                unknown.push(UnknownKey::new(key, text, intended(key)));
            }
        }
        for (synonym, text) in found.iter().flatten() {
            synonym.apply(text, true, |target, text| set(&mut broker, &mut log, target, text))?;
        }
        broker.0.log_defaults = log.build().map_err(|refused| as_given(refused, &found))?;
        Ok((broker.build()?, unknown))
    }
}

fn set(
    broker: &mut BrokerConfigBuilder,
    log: &mut LogConfigBuilder,
    target: Target,
    text: &str,
) -> Result<bool, ConfigError> {
    match target {
        Target::Log(key) => log.set(key, text),
        Target::Broker(key) => broker.set(key, text),
    }
}

/// Replaces the topic keys in an error with the broker keys that the caller gave.
fn as_given(refused: ConfigError, found: &[Option<(Synonym, &str)>]) -> ConfigError {
    let given = |key: &'static str| {
        let row = SYNONYMS.iter().position(|(_, target)| target.key() == key);
        row.and_then(|row| found[row]).map_or(key, |(synonym, _)| synonym.key())
    };
    match refused {
        ConfigError::Conflict { key, other } => {
            ConfigError::Conflict { key: given(key), other: given(other) }
        }
        other => other,
    }
}

/// Suggests a broker key. A topic key with a `log.` prefix means its synonym, however that is
/// spelled: `log.segment.ms` is `log.roll.ms`, not `log.segment.bytes`.
fn intended(key: &str) -> Option<&'static str> {
    let topic_key = key.strip_prefix("log.").unwrap_or(key);
    let (stem, unit) = topic_key.rsplit_once('.').unwrap_or((topic_key, ""));
    let in_ms = matches!(unit, "hours" | "minutes").then(|| format!("{stem}.ms"));
    let topic_key = in_ms.as_deref().unwrap_or(topic_key);
    match SYNONYMS.iter().find(|(_, target)| target.key() == topic_key) {
        Some((names, _)) => {
            let same_unit = names.iter().find(|(name, _)| name.ends_with(unit));
            same_unit.or(names.first()).map(|(name, _)| *name)
        }
        // The keys of vendors and of older Kafka versions resemble many that the log ignores.
        None => nearest(key, &[&all_keys()[..], BrokerConfig::OTHER_KEYS, &UNLISTED].concat())
            .filter(|known| is_typo(key, known))
            .or_else(|| nearest(key, &[&all_keys()[..], &TIERING_KEYS].concat())),
    }
}

/// Suggested too, because the nearest other key would also delete remote segments.
const TIERING_KEYS: [&str; 3] =
    ["log.local.retention.bytes", "log.local.retention.ms", "remote.log.storage.system.enable"];

fn all_keys() -> Vec<&'static str> {
    let synonyms = SYNONYMS.iter().flat_map(|(names, _)| names.iter().map(|(name, _)| *name));
    BrokerConfig::KEYS.iter().copied().chain(synonyms).collect()
}

/// The minimum offset map size of one cleaner thread.
///
/// Source: `KafkaConfig.validateValues` in Kafka.
const LEAST_DEDUPE_BYTES: u64 = (1 << 20) + 1;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn read(properties: &[(&str, &str)]) -> BrokerConfig {
        let (config, unknown) = BrokerConfig::from_properties(properties.iter().copied()).unwrap();
        assert_eq!(unknown, []);
        config
    }

    #[test]
    fn every_synonym_sets_a_setting_that_exists() {
        for (names, target) in SYNONYMS {
            match target {
                Target::Log(key) => assert!(LogConfig::KEYS.contains(key), "{key}"),
                Target::Broker(key) => assert!(BrokerConfig::KEYS.contains(key), "{key}"),
            }
            assert!(!names.is_empty());
        }
    }

    #[test]
    fn the_finest_synonym_wins_whatever_the_order() {
        let ms = ("log.retention.ms", "5");
        let minutes = ("log.retention.minutes", "2");
        let hours = ("log.retention.hours", "3");
        for all in [[ms, minutes, hours], [hours, minutes, ms], [minutes, ms, hours]] {
            assert_eq!(read(&all).log_defaults().retention_ms(), Some(5));
        }
        assert_eq!(read(&[hours, minutes]).log_defaults().retention_ms(), Some(120_000));
        assert_eq!(read(&[hours]).log_defaults().retention_ms(), Some(10_800_000));
    }

    #[test]
    fn any_negative_retention_time_keeps_for_ever() {
        for key in ["log.retention.ms", "log.retention.minutes", "log.retention.hours"] {
            for text in ["-1", "-2", "-2147483648"] {
                assert_eq!(
                    read(&[(key, text)]).log_defaults().retention_ms(),
                    None,
                    "{key} {text}"
                );
            }
            assert!(read(&[(key, "1")]).log_defaults().retention_ms().is_some(), "{key}");
        }
    }

    #[test]
    fn a_retention_time_of_zero_is_refused_unless_a_finer_one_hides_it() {
        for key in ["log.retention.ms", "log.retention.minutes", "log.retention.hours"] {
            let refused = BrokerConfig::from_properties([(key, "0")]).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("`{key}` is 0, expected")), "{refused}");
            assert!(refused.ends_with("that is not 0"), "{refused}");
        }
        let hidden = read(&[("log.retention.minutes", "0"), ("log.retention.ms", "5")]);
        assert_eq!(hidden.log_defaults().retention_ms(), Some(5));
        let hidden = read(&[("log.retention.ms", "-5"), ("log.retention.hours", "0")]);
        assert_eq!(hidden.log_defaults().retention_ms(), None);
    }

    #[test]
    fn of_a_key_given_twice_the_last_counts() {
        let config = read(&[("log.roll.ms", "5"), ("log.roll.ms", "6")]);
        assert_eq!(config.log_defaults().segment_ms(), 6);
    }

    #[test]
    fn the_rate_of_the_cleaner_is_a_number_above_zero() {
        let rate = |text| {
            let (config, _) =
                BrokerConfig::from_properties([("log.cleaner.io.max.bytes.per.second", text)])?;
            Ok::<_, ConfigError>(config.cleaner_max_bytes_per_second())
        };
        assert_eq!(BrokerConfig::default().cleaner_max_bytes_per_second(), None);
        assert_eq!(rate("1000000"), Ok(Some(1_000_000)));
        assert_eq!(rate("1.5E6"), Ok(Some(1_500_000)));
        assert_eq!(rate("0.25"), Ok(Some(1)));
        assert_eq!(rate("1.7976931348623157E308"), Ok(None));
        for text in ["0", "-1", "NaN", "fast", ""] {
            let refused = rate(text).unwrap_err().to_string();
            let key = "log.cleaner.io.max.bytes.per.second";
            let text = if text.is_empty() { "empty" } else { text };
            assert_eq!(refused, format!("`{key}` is {text}, expected a number above 0"));
        }
        let refused = BrokerConfig::builder().cleaner_max_bytes_per_second(Some(0)).build();
        assert!(matches!(refused, Err(ConfigError::Value { .. })));
    }

    #[test]
    fn log_dirs_wins_over_log_dir() {
        let config = read(&[("log.dir", "/one"), ("log.dirs", " /two , /three ")]);
        assert_eq!(config.log_dirs(), [PathBuf::from("/two"), PathBuf::from("/three")]);
        assert_eq!(read(&[("log.dir", "/one")]).log_dirs(), [PathBuf::from("/one")]);
    }

    #[test]
    fn a_flush_interval_defaults_to_that_of_the_look_for_it() {
        let config = read(&[("log.flush.scheduler.interval.ms", "3000")]);
        assert_eq!(config.log_defaults().flush_ms(), 3000);
        assert_eq!(config.flush_check_interval_ms(), 3000);
    }

    #[test]
    fn every_unknown_key_is_returned() {
        let keys = [
            "log.segment.byte",
            "listeners",
            "num.partition",
            "listener.name.a.plain.sasl.jaas.config",
            "config.providers.file.class",
            "super.users",
            "my.plugin.setting",
        ];
        let (_, unknown) = BrokerConfig::from_properties(keys.map(|key| (key, "5"))).unwrap();
        let found: Vec<_> = unknown.iter().map(|it| (&*it.key, it.nearest)).collect();
        let expected = [
            ("log.segment.byte", Some("log.segment.bytes")),
            ("num.partition", Some("num.partitions")),
            ("my.plugin.setting", None),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_topic_key_with_the_log_prefix_suggests_its_broker_synonym() {
        for (given, meant) in [
            ("log.segment.ms", "log.roll.ms"),
            ("log.segment.hours", "log.roll.hours"),
            ("log.segment.index.bytes", "log.index.size.max.bytes"),
        ] {
            let (_, unknown) = BrokerConfig::from_properties([(given, "1")]).unwrap();
            assert_eq!(unknown[0].nearest, Some(meant));
        }
    }

    #[test]
    fn a_key_of_a_vendor_or_an_older_kafka_is_no_misspelling() {
        for key in [
            "confluent.license.topic.replication.factor",
            "client.quota.callback.static.fetch",
            "zookeeper.session.timeout.ms",
            "controlled.shutdown.retry.backoff.ms",
            "control.plane.listener.name",
        ] {
            let (_, unknown) = BrokerConfig::from_properties([(key, "1")]).unwrap();
            assert!(unknown[0].may_belong_to_plugin(), "{}", unknown[0]);
        }
    }

    #[test]
    fn no_kafka_key_counts_as_misspelled() {
        let properties = BrokerConfig::OTHER_KEYS.iter().map(|key| (*key, "x"));
        let (config, unknown) = BrokerConfig::from_properties(properties).unwrap();
        assert_eq!((config, unknown), (BrokerConfig::default(), Vec::new()));
        assert!(BrokerConfig::OTHER_KEYS.is_sorted());
        // Without the list, these three would be reported as misspelled.
        for key in
            ["offsets.retention.minutes", "log.local.retention.ms", "log.local.retention.bytes"]
        {
            assert!(BrokerConfig::OTHER_KEYS.contains(&key) && nearest(key, &all_keys()).is_some());
        }
    }

    #[test]
    fn ours_and_the_others_are_all_keys_of_the_broker_and_none_is_both() {
        let ours: BTreeSet<&str> = all_keys().into_iter().collect();
        let others: BTreeSet<&str> = BrokerConfig::OTHER_KEYS.iter().copied().collect();
        assert!(ours.is_disjoint(&others));
        // The number of keys in Kafka 4.4.0's `KafkaConfig.configDef`.
        assert_eq!(ours.union(&others).filter(|it| !it.starts_with("alluvium.")).count(), 379);
    }

    #[test]
    fn every_misspelled_key_is_reported() {
        for key in all_keys() {
            let misspelled = format!("{key}x");
            match BrokerConfig::from_properties([(misspelled.as_str(), "1")]) {
                Ok((_, unknown)) => assert_eq!(unknown.len(), 1, "{misspelled}"),
                Err(error) => assert!(error.to_string().contains(&misspelled), "{error}"),
            }
        }
    }

    #[test]
    fn a_value_outside_its_bounds_names_the_key_and_the_text_as_given() {
        for (key, text) in [
            ("num.recovery.threads.per.data.dir", "0"),
            ("log.segment.bytes", "5"),
            ("log.roll.hours", "x"),
            ("log.roll.hours", "0"),
            ("log.roll.ms", "0"),
            ("log.roll.jitter.hours", "-1"),
            ("log.retention.hours", "2147483648"),
            ("log.retention.bytes", "all"),
            ("message.max.bytes", "-1"),
            ("max.decompressed.message.bytes", "0"),
            ("log.cleaner.min.cleanable.ratio", "2"),
            ("log.cleanup.policy", "remove"),
            ("log.preallocate", "yes"),
        ] {
            let refused = BrokerConfig::from_properties([(key, text)]).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("`{key}` is {text}, expected")), "{refused}");
        }
    }

    #[test]
    fn a_bad_value_is_refused_even_where_a_finer_synonym_hides_it() {
        let (hours, ms) = (("log.roll.hours", "0"), ("log.roll.ms", "5"));
        for both in [[hours, ms], [ms, hours]] {
            let refused = BrokerConfig::from_properties(both).unwrap_err().to_string();
            assert!(refused.starts_with("`log.roll.hours` is 0"), "{refused}");
        }
    }

    #[test]
    fn crossing_compaction_lags_are_named_by_the_keys_of_the_broker() {
        let min = ("log.cleaner.min.compaction.lag.ms", "5");
        let max = ("log.cleaner.max.compaction.lag.ms", "4");
        let refused = BrokerConfig::from_properties([min, max]).unwrap_err().to_string();
        assert_eq!(refused, format!("`{}` is above `{}`", min.0, max.0));
    }

    #[test]
    fn the_largest_record_is_a_setting_of_the_broker_too() {
        let config = read(&[("max.decompressed.message.bytes", "5000")]);
        assert_eq!(config.log_defaults().max_decompressed_message_bytes(), 5000);
    }
}
