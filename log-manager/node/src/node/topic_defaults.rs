//! The broker-level layers of a topic's config.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use alluvium_metadata::{Configs, MetadataImage};
use alluvium_platform::Shortage;
use alluvium_recovery::FileError;
use alluvium_segment::Io;

use super::decide::Sources;
use super::probe::Probe;
use super::stored_config::RecordedDefaults;
use super::values::Values;
use super::{
    ConfigSource, LogDir, Node, NodeError, NodeKind, ServerProperties, StoredConfig, TopicConfig,
    with_causes,
};
use crate::config::{COMPACTION_TIMES, POLICY, is_static_only};
use crate::{BrokerConfig, KeyChanges, LogConfig, UnknownKey};

/// The topic defaults of one broker: its static config, and then the dynamic configs of the cluster
/// and of the broker.
///
/// A [`Node`](crate::Node) reads them from its disk. A broker that follows the controllers builds
/// them from its current metadata image, and gets the same configs.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::MetadataImage;
/// use alluvium_node::{LogConfig, TopicDefaults};
///
/// let image = MetadataImage::default();
/// let defaults = TopicDefaults::new(&LogConfig::kafka()).dynamic(&image, Some(1));
/// let offsets = defaults.topic_config(&image, "__consumer_offsets");
/// assert!(offsets.deletion_config().cleanup_policy().compacts());
/// ```
#[derive(Debug, Default)]
#[doc(alias = "DynamicBrokerConfig")]
pub struct TopicDefaults {
    pub(super) values: Values,
    pub(super) errors: Vec<NodeError>,
    /// The recorded defaults that the program no longer names.
    unnamed: Vec<&'static str>,
    /// The log directories in which a manager has recorded its defaults.
    pub(super) recorded_in: Vec<PathBuf>,
    /// Whether Kafka's `retention.ms` stands in for an unread `server.properties`.
    pub(super) has_kafka_retention: bool,
}

impl TopicDefaults {
    /// Starts from the broker's static topic defaults.
    #[must_use]
    pub fn new(defaults: &LogConfig) -> Self {
        let mut values = Values::default();
        values.apply_config(ConfigSource::Default, defaults);
        Self { values, ..Self::default() }
    }

    /// Reads the defaults that a manager has recorded in `dirs`. They apply to a program that has
    /// none of its own.
    pub(super) fn read_recorded(&mut self, dirs: &[LogDir], has_own: bool, probe: &Probe) {
        // A corrupt record can hold nothing that such a program has stopped naming.
        let names_all =
            COMPACTION_TIMES.iter().chain(&[POLICY]).all(|it| self.values.0.contains_key(it));
        for dir in dirs.iter().map(LogDir::path) {
            let recorded = RecordedDefaults::read(&Io::new(), dir).unwrap_or_else(|error| {
                // The logs of an unreadable directory are offline, and must not affect the others.
                let error = probe.failure(error).filter(|_| StoredConfig::exists(dir));
                self.errors.extend(error.filter(|_| !names_all));
                None
            });
            let Some(recorded) = recorded else { continue };
            if recorded.is_current && !has_own && self.recorded_in.is_empty() {
                self.values.apply_config(ConfigSource::Recorded, &recorded.keys);
            }
            self.recorded_in.extend(recorded.is_current.then(|| dir.into()));
            self.unnamed.extend(recorded.required_keys());
        }
        self.unnamed.retain(|key| !self.values.0.contains_key(key));
        self.unnamed.sort_unstable();
        self.unnamed.dedup();
    }

    pub(super) fn guesses_retention(&self) -> bool {
        self.has_kafka_retention && self.values.source("retention.ms") == ConfigSource::Default
    }

    /// Returns the sources of a topic without a config of its own.
    pub(super) fn sources(&self, topic: &str) -> Sources {
        let mut values = self.values.clone();
        let errors = values.apply(ConfigSource::InternalTopic, internal(topic).iter().copied());
        let shortage = self.errors.iter().find_map(|it| Shortage::of(it));
        let node_error = (self.errors.first().map(|it| with_causes(it)), shortage);
        let (unnamed, guesses_retention) = (self.unnamed.clone(), self.guesses_retention());
        Sources { values, unnamed, errors, node_error, guesses_retention, ..Sources::default() }
    }

    /// Applies the cluster's dynamic configs, and then those of the broker `node_id`.
    #[must_use]
    pub fn dynamic(mut self, image: &MetadataImage, node_id: Option<i32>) -> Self {
        self.apply_dynamic(ConfigSource::DynamicCluster, image.cluster_configs());
        if let Some(id) = node_id {
            self.apply_dynamic(ConfigSource::DynamicBroker, image.broker_configs(id));
        }
        self
    }

    /// Returns the effective config of a topic according to `image`, which must be current.
    #[must_use]
    pub fn topic_config(&self, image: &MetadataImage, topic: &str) -> TopicConfig {
        let mut sources = self.sources(topic);
        sources
            .errors
            .extend(sources.values.apply(ConfigSource::Topic, image.topic_configs(topic)));
        sources.decide(&KeyChanges::default(), || Ok(None))
    }

    fn apply_dynamic(&mut self, source: ConfigSource, configs: &Configs) {
        // Kafka ignores `log.dirs` and secondary units, such as `log.retention.hours`.
        let configs = configs.iter().filter(|(key, _)| !is_static_only(key));
        self.errors.extend(self.values.apply(source, configs));
    }

    /// Validates `server` as a broker does, applies its valid values, and returns misspelled keys.
    ///
    /// Alluvium's broker ignores the case of a key, whereas Kafka ignores a key in the wrong case.
    /// With `is_kafka`, such a key therefore leaves the config in doubt.
    pub(super) fn apply_server(
        &mut self,
        server: &ServerProperties,
        is_kafka: bool,
    ) -> Vec<UnknownKey> {
        let origin = ConfigSource::ServerProperties;
        let lowercase: ServerProperties =
            server.iter().map(|(key, value)| (key.to_ascii_lowercase(), value)).collect();
        for (key, _) in server.iter().filter(|(key, _)| is_kafka && lowercase.get(key).is_none()) {
            if crate::config::is_log_synonym(&key.to_ascii_lowercase()) {
                self.errors.push(NodeError::KeyCase { key: key.into() });
            }
        }
        let (mut topic, mut broker): (BTreeMap<_, _>, _) =
            lowercase.iter().partition(|(key, _)| LogConfig::is_topic_key(key));
        for key in lowercase.ignored_topic_keys() {
            topic.remove(key);
        }
        let unknown_keys = loop {
            match BrokerConfig::ignoring_unknown(broker.clone()) {
                Ok((_, unknown_keys)) => break unknown_keys,
                Err(source) => {
                    let count = broker.len();
                    broker.retain(|key, _| !source.is_about(key));
                    self.errors.push(NodeError::Config { origin, source });
                    if broker.len() == count {
                        break Vec::new();
                    }
                }
            }
        };
        self.errors.extend(self.values.apply(origin, broker.into_iter().chain(topic)));
        unknown_keys
    }
}

impl Node {
    /// Records a manager's defaults in a log directory, for tools and for its next startup. Call
    /// this with the directory's lock, after storing the keys of each of its partitions.
    ///
    /// # Errors
    ///
    /// Fails like [`StoredConfig::write`].
    pub fn record_defaults(&self, io: &Io, log_dir: &Path) -> Result<(), FileError> {
        // An error may be caused by a corrupt record, which must stay.
        if self.kind != NodeKind::Standalone || !self.errors().is_empty() {
            return Ok(());
        }
        let keys = self.defaults.values.clone().build(&mut Vec::new()).inheriting(|_| false);
        let unnamed = self.defaults.unnamed.clone();
        RecordedDefaults { keys, unnamed, is_current: true }.write(io, log_dir)
    }
}

/// Returns the cleanup config with which Kafka creates an internal topic.
pub(super) fn internal(topic: &str) -> &'static [(&'static str, &'static str)] {
    match topic {
        "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
        // Kafka trims these by offset, if at all, and never by age or size.
        "__share_group_state" | "__remote_log_metadata" | "__cluster_metadata" => {
            &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
        }
        _ => &[],
    }
}
