//! Effective topic configs: the topic's, then the broker's and the cluster's, then the static ones.

use alluvium_log_manager::{BrokerConfig, CleanupPolicy, ConfigError, LogConfig};
use alluvium_metadata::{Configs, MetadataImage};

use super::support::topic_refusal;
use crate::settings::Settings;
use crate::tiered::with_broker_defaults;

const MIN_IN_SYNC: &str = "min.insync.replicas";
/// Log settings that Kafka reads only from `server.properties`.
const STATIC_ONLY: [&str; 6] = [
    "log.dir",
    "log.dirs",
    "log.retention.hours",
    "log.retention.minutes",
    "log.roll.hours",
    "log.roll.jitter.hours",
];

/// The broker's defaults for topics.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Defaults {
    pub(crate) log: LogConfig,
    pub(crate) min_in_sync: u32,
    /// The dynamic configs that apply to this broker.
    pub(super) dynamic: Configs,
    invalid: Option<String>,
    has_tiering: bool,
}

/// The config that a topic's replicas run with.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Effective {
    pub(super) log: LogConfig,
    pub(super) min_in_sync: u32,
    /// The invalid value that suspends retention and compaction.
    pub(super) invalid: Option<String>,
    pub(super) refusal: Option<&'static str>,
}

impl Defaults {
    pub(crate) fn new(settings: &Settings, image: &MetadataImage, node_id: i32) -> Self {
        let dynamic = dynamic(image, node_id);
        // Kafka's seven days would be a guess at the `server.properties` of the other brokers.
        let unlimited = (!settings.has_retention_time()).then_some(("log.retention.ms", "-1"));
        let overrides = pairs(&dynamic).filter(|(key, _)| !STATIC_ONLY.contains(key));
        let merged = settings.static_config().iter().chain(unlimited).chain(overrides);
        let (log, invalid) = match log_defaults(&merged.collect::<Vec<_>>()) {
            Ok(log) => (log, None),
            Err(error) => (settings.logs.log_defaults(), Some(error.to_string())),
        };
        let min_in_sync = min_in_sync(&dynamic).unwrap_or(settings.min_in_sync_replicas);
        Self { log, min_in_sync, dynamic, invalid, has_tiering: settings.tiered.is_some() }
    }

    pub(super) fn topic(&self, image: &MetadataImage, name: &str) -> Effective {
        let overrides = image.topic_configs(name);
        let (mut builder, mut invalid) = (self.log.to_builder(), self.invalid.clone());
        // An upgraded cluster keeps keys that Kafka has removed.
        let is_known = |key| LogConfig::KEYS.contains(&key) || LogConfig::OTHER_KEYS.contains(&key);
        for pair in pairs(overrides).filter(|(key, _)| is_known(*key)) {
            match builder.clone().properties([pair]) {
                Ok(next) => builder = next,
                Err(error) => invalid = Some(error.to_string()),
            }
        }
        let built = builder.clone().build();
        invalid = invalid.or(built.as_ref().err().map(ToString::to_string));
        // Only the two compaction lags can conflict.
        let kept = builder.cleanup_policy(CleanupPolicy::NONE).min_compaction_lag_ms(0).build();
        let kept = kept.expect("every value was validated");
        let refusal = topic_refusal(&kept).filter(|_| !self.has_tiering);
        let log = built.ok().filter(|_| invalid.is_none() && refusal.is_none()).unwrap_or(kept);
        let min_in_sync = min_in_sync(overrides).unwrap_or(self.min_in_sync);
        Effective { log, min_in_sync, invalid, refusal }
    }
}

/// Returns the cluster-wide dynamic configs, overridden by this broker's.
pub(super) fn dynamic(image: &MetadataImage, node_id: i32) -> Configs {
    let mut configs = image.cluster_configs().clone();
    configs.extend(image.broker_configs(node_id).clone());
    configs
}

/// Validates a dynamic log setting. The controller leaves that to the forwarding broker.
pub(crate) fn check_dynamic(key: &str, value: &str) -> Result<(), String> {
    if STATIC_ONLY.contains(&key) {
        return Err(format!("`{key}` cannot be updated dynamically"));
    }
    log_defaults(&[(key, value)]).map(drop).map_err(|error| error.to_string())
}

fn log_defaults(broker: &[(&str, &str)]) -> Result<LogConfig, ConfigError> {
    let (config, _) = BrokerConfig::from_properties(broker.iter().copied())?;
    with_broker_defaults(&config.log_defaults(), broker.iter().copied())
}

fn min_in_sync(configs: &Configs) -> Option<u32> {
    configs.get(MIN_IN_SYNC)?.trim().parse().ok()
}

fn pairs(configs: &Configs) -> impl Iterator<Item = (&str, &str)> {
    configs.iter().map(|(key, value)| (key.as_str(), value.as_str()))
}
