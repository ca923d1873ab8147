//! What a backup records about a topic, so that it can be created again.

use std::collections::BTreeMap;

use alluvium_log_manager::node::{ConfigSource, MetadataLog, Node, NodeKind, TopicConfig};
use alluvium_log_manager::{LogConfig, TopicPartition};
use alluvium_recovery::CheckpointKind;
use alluvium_segment::Io;
use serde::{Deserialize, Serialize};

use crate::PartitionId;

/// A topic's layout and stated config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicInfo {
    /// The partition count, if the metadata log had the topic.
    pub partitions: Option<usize>,
    /// The replication factor, if the metadata log had the topic.
    pub replication_factor: Option<usize>,
    /// The values that were set on the topic itself, or `None` if they were unknown.
    pub config: Option<BTreeMap<String, String>>,
    /// The values that came from `server.properties` or a dynamic broker config, if they were
    /// saved.
    pub inherited: Option<BTreeMap<String, String>>,
    /// Whether the cleaner had compacted the partition under a `cleanup.policy` that the backup
    /// could not see.
    pub looks_compacted: bool,
}

impl TopicInfo {
    pub(super) fn of(node: &Node, id: &PartitionId, config: &TopicConfig) -> Self {
        let (image, topic) = (node.metadata_log().map(MetadataLog::image), &*id.topic);
        let found = image.and_then(|it| it.topic(topic)).filter(|_| config.unknown().is_none());
        // A stored config can have every key, so Kafka's default values say nothing.
        let defaults = kafka_defaults();
        let own = config.values().filter(|(key, it)| {
            it.source <= ConfigSource::Topic && defaults.get(key) != Some(&it.value)
        });
        let mut stated: BTreeMap<_, _> = found
            .and(image)
            .map(|it| it.topic_configs(topic))
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        stated.extend(own.map(|(key, it)| (key.to_owned(), it.value.clone())));
        let of_broker = ConfigSource::DynamicBroker..=ConfigSource::Recorded;
        // Alluvium's default has no time limit, whereas that of a Kafka destination does.
        let is_unlimited = |key, source| {
            key == "retention.ms"
                && source == ConfigSource::Default
                && node.kind() == NodeKind::Standalone
                && !is_assumed(config, key)
        };
        let inherited = config
            .values()
            .filter(|it| of_broker.contains(&it.1.source) || is_unlimited(it.0, it.1.source));
        let first = found.and_then(|it| it.partition(0));
        Self {
            // The hint is exact, and counting for each partition would be quadratic.
            partitions: first.and(found).map(|it| it.partitions().size_hint().0),
            replication_factor: first
                .map(|it| it.replicas.len().saturating_sub(it.adding_replicas.len())),
            looks_compacted: is_assumed(config, "cleanup.policy") && was_cleaned(node, id),
            config: config.unknown().is_none().then_some(stated),
            inherited: Some(
                inherited.map(|(key, it)| (key.to_owned(), it.value.clone())).collect(),
            ),
        }
    }

    /// Derives the stated config from the effective one, which is all that older backups have.
    pub(super) fn from_effective(config: &BTreeMap<String, String>) -> Self {
        let is_known = config.get("cleanup.policy").is_some_and(|it| !it.is_empty());
        Self { config: is_known.then(|| without_defaults(config)), ..Self::default() }
    }
}

/// A [`TopicInfo`] in the header of a generation. It keeps serde out of the public API.
#[derive(Serialize, Deserialize)]
pub(super) struct TopicJson {
    config: Option<BTreeMap<String, String>>,
    inherited: Option<BTreeMap<String, String>>,
    #[serde(default)]
    looks_compacted: bool,
    partitions: Option<usize>,
    replication_factor: Option<usize>,
}

impl From<TopicInfo> for TopicJson {
    fn from(info: TopicInfo) -> Self {
        let TopicInfo { partitions, replication_factor, config, inherited, looks_compacted } = info;
        Self { config, inherited, looks_compacted, partitions, replication_factor }
    }
}

impl From<TopicJson> for TopicInfo {
    fn from(json: TopicJson) -> Self {
        let TopicJson { config, inherited, looks_compacted, partitions, replication_factor } = json;
        Self { partitions, replication_factor, config, inherited, looks_compacted }
    }
}

/// Returns whether a source that was not read could override this key.
pub(super) fn is_assumed(config: &TopicConfig, key: &str) -> bool {
    config.assumed().iter().any(|it| it.0 == key)
}

/// Returns whether `key` lists throttled replicas, which name the brokers of one cluster.
pub(super) fn is_throttle(key: &str) -> bool {
    key.ends_with(".throttled.replicas")
}

fn was_cleaned(node: &Node, id: &PartitionId) -> bool {
    let (io, key) = (Io::new(), TopicPartition::new(&*id.topic, id.partition));
    let mut all = node.log_dirs().iter().flat_map(|it| it.checkpoint(&io, CheckpointKind::Cleaner));
    all.any(|it| it.offset(&key).is_some())
}

/// Returns the values that a topic of a Kafka cluster has without any config.
pub(super) fn kafka_defaults() -> BTreeMap<&'static str, String> {
    LogConfig::default().on_kafka_node(true).to_properties()
}

pub(super) fn without_defaults(config: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let (defaults, mut stated) = (kafka_defaults(), config.clone());
    stated.retain(|key, value| defaults.get(key.as_str()) != Some(value));
    stated
}
