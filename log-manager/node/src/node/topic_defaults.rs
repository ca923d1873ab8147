//! The broker-level layers of a topic's config.

use std::collections::BTreeMap;
use std::path::PathBuf;

use alluvium_metadata::{Configs, MetadataImage};
use alluvium_segment::Io;

use super::probe::Probe;
use super::resolve::Facts;
use super::values::Values;
use super::{ConfigSource, LogDir, NodeError, ServerProperties, StoredConfig, TopicConfig};
use crate::config::is_static_only;
use crate::{BrokerConfig, LogConfig, UnknownKey};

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
/// let defaults = TopicDefaults::new(&LogConfig::default()).dynamic(&image, Some(1));
/// let offsets = defaults.topic_config(&image, "__consumer_offsets");
/// assert!(offsets.deletion_config().cleanup_policy().compacts());
/// ```
#[derive(Debug)]
#[doc(alias = "DynamicBrokerConfig")]
pub struct TopicDefaults {
    pub(super) values: Values,
    pub(super) errors: Vec<NodeError>,
    /// The defaults that the program has passed.
    pub(super) given: LogConfig,
    /// The defaults that an earlier manager has stored in each log directory.
    pub(super) stored: Vec<(PathBuf, LogConfig)>,
}

impl TopicDefaults {
    /// Starts from the broker's static topic defaults.
    #[must_use]
    pub fn new(defaults: &LogConfig) -> Self {
        let mut values = Values::default();
        values.apply_config(ConfigSource::Default, defaults);
        Self { values, errors: Vec::new(), given: defaults.clone(), stored: Vec::new() }
    }

    /// Like [`new`](Self::new), and reads the defaults that a manager has stored in `dirs`.
    pub(super) fn read(given: &LogConfig, dirs: &[LogDir], probe: &Probe) -> Self {
        let mut defaults = Self::new(given);
        // The logs of an unreadable directory are offline, and must not affect the others.
        for dir in dirs.iter().map(LogDir::path) {
            match StoredConfig::read(&Io::new(), dir) {
                Ok(stored) => defaults.stored.extend(stored.map(|it| (dir.into(), it))),
                Err(error) => {
                    let error = probe.failure(error).filter(|_| StoredConfig::exists(dir));
                    defaults.errors.extend(error);
                }
            }
        }
        defaults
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
        let (mut values, mut errors) = self.for_topic(topic);
        errors.extend(values.apply(ConfigSource::Topic, image.topic_configs(topic)));
        self.conclude(values, errors, Facts { is_confirmed: true, ..Facts::default() })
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
            match BrokerConfig::from_properties(broker.clone()) {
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
