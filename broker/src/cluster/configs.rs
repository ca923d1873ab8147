//! Feeds the metadata image to the config resolver, and adds the settings of replication.

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::node::TopicDefaults;
use alluvium_metadata::{Configs, MetadataImage};

use super::support::topic_refusal;
use crate::settings::{Settings, dynamic, with_broker_defaults};

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// The broker's defaults for topics.
#[derive(Debug)]
pub(crate) struct Defaults {
    layers: TopicDefaults,
    pub(crate) min_in_sync: u32,
    /// The dynamic configs that apply to this broker.
    pub(crate) dynamic: Configs,
    /// The invalid default for tiered topics, if there is one.
    invalid: Option<String>,
    has_tiering: bool,
}

/// The config that a topic's replicas run with.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Effective {
    pub(crate) log: LogConfig,
    pub(crate) min_in_sync: u32,
    /// The invalid value that suspends retention and compaction.
    pub(crate) invalid: Option<String>,
    pub(crate) refusal: Option<&'static str>,
}

impl Defaults {
    pub(crate) fn new(settings: &Settings, image: &MetadataImage, node_id: i32) -> Self {
        let dynamic = dynamic(image, node_id);
        // Kafka's seven days would be a guess at the `server.properties` of the other brokers.
        let own = settings.logs.log_defaults().on_kafka_node(settings.has_config_file);
        let tiered =
            with_broker_defaults(&own, settings.static_config().iter().chain(pairs(&dynamic)));
        let invalid = tiered.as_ref().err().map(ToString::to_string);
        let layers = TopicDefaults::new(&tiered.unwrap_or(own)).dynamic(image, Some(node_id));
        let min_in_sync = min_in_sync(&dynamic).unwrap_or(settings.min_in_sync_replicas);
        Self { layers, min_in_sync, dynamic, invalid, has_tiering: settings.tiered.is_some() }
    }

    /// Returns the config of a topic without overrides.
    pub(crate) fn log(&self) -> LogConfig {
        self.layers.topic_config(&MetadataImage::default(), "").config().clone()
    }

    pub(crate) fn topic(&self, image: &MetadataImage, name: &str) -> Effective {
        let found = self.layers.topic_config(image, name);
        let invalid = found.unknown().map(ToString::to_string).or_else(|| self.invalid.clone());
        let refusal = topic_refusal(found.config()).filter(|_| !self.has_tiering);
        let mut log = found.deletion_config();
        if self.invalid.is_some() || refusal.is_some() {
            log = log.to_builder().cleanup_policy(CleanupPolicy::NONE).build().unwrap_or(log);
        }
        let min_in_sync = min_in_sync(image.topic_configs(name)).unwrap_or(self.min_in_sync);
        Effective { log, min_in_sync, invalid, refusal }
    }
}

/// Returns the cluster-wide dynamic configs, overridden by this broker's. Leaves out the security
/// configs that cannot be dynamic.
pub(crate) fn dynamic(image: &MetadataImage, node_id: i32) -> Configs {
    let shared = image.cluster_configs().iter().filter(|it| dynamic::refusal(it.0, true).is_none());
    let own = image.broker_configs(node_id).iter();
    let own = own.filter(|it| dynamic::refusal(it.0, false).is_none());
    shared.chain(own).map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn min_in_sync(configs: &Configs) -> Option<u32> {
    configs.get(MIN_IN_SYNC)?.trim().parse().ok()
}

fn pairs(configs: &Configs) -> impl Iterator<Item = (&str, &str)> {
    configs.iter().map(|(key, value)| (key.as_str(), value.as_str()))
}
