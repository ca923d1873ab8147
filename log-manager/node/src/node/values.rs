//! Layered config values, each with its source.

use std::collections::BTreeMap;
use std::fmt;

use super::NodeError;
use crate::LogConfig;

/// Where a config value was set. The variants are in order of precedence, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ConfigSource {
    /// The caller, through [`NodeOptions::set`](crate::NodeOptions::set).
    Override,
    /// A file that Alluvium wrote: [`StoredConfig`](crate::StoredConfig), or the broker's
    /// `alluvium-topics.properties`.
    Stored,
    /// The topic's config in the metadata log.
    Topic,
    /// The config with which Kafka creates this internal topic.
    InternalTopic,
    /// This broker's dynamic config in the metadata log.
    DynamicBroker,
    /// The cluster-wide dynamic default in the metadata log.
    DynamicCluster,
    /// `server.properties`.
    ServerProperties,
    /// The defaults that the last manager has recorded in the log directory.
    Recorded,
    /// The built-in default, or [`NodeOptions::defaults`](crate::NodeOptions::defaults).
    Default,
}

impl fmt::Display for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Override => "explicit override",
            Self::Stored => "stored topic config",
            Self::Topic => "topic config in the metadata log",
            Self::InternalTopic => "internal topic config",
            Self::DynamicBroker => "dynamic broker config",
            Self::DynamicCluster => "dynamic cluster config",
            Self::ServerProperties => "server.properties",
            Self::Recorded => "recorded default",
            Self::Default => "default",
        })
    }
}

/// The effective value of a topic key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigValue {
    /// The value in Kafka's text form.
    pub value: String,
    /// Where it was set.
    pub source: ConfigSource,
}

/// The named topic keys with their values. Each layer overrides those applied before it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Values(pub(super) BTreeMap<&'static str, ConfigValue>);

impl Values {
    pub(super) fn set(
        &mut self,
        source: ConfigSource,
        key: &'static str,
        value: impl Into<String>,
    ) {
        self.0.insert(key, ConfigValue { value: value.into(), source });
    }

    /// Applies the values that `config` names.
    pub(super) fn apply_config(&mut self, source: ConfigSource, config: &LogConfig) {
        for (key, value) in config.named_values() {
            self.set(source, key, value);
        }
    }

    /// Applies topic keys and their broker synonyms, and ignores other keys. Returns an error for
    /// each invalid value, which is skipped.
    pub(super) fn apply<K: AsRef<str>, V: AsRef<str>>(
        &mut self,
        origin: ConfigSource,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Vec<NodeError> {
        let pairs: Vec<_> = pairs.into_iter().collect();
        let pairs = pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref())).collect();
        let mut errors = Vec::new();
        for value in crate::config::topic_values(&pairs) {
            match value {
                Ok((key, value)) => self.set(origin, key, value),
                Err(source) => errors.push(NodeError::Config { origin, source }),
            }
        }
        errors
    }

    /// Builds the config. Of two contradictory values, drops the one of higher precedence and
    /// reports it in `errors`.
    pub(super) fn build(&mut self, errors: &mut Vec<NodeError>) -> LogConfig {
        loop {
            let pairs = self.0.iter().map(|(key, value)| (*key, value.value.as_str()));
            let source = match LogConfig::from_properties(pairs) {
                Ok(config) => {
                    return config.inheriting(|key| self.source(key) > ConfigSource::InternalTopic);
                }
                Err(source) => source,
            };
            let blamed = self.0.iter().filter(|(key, _)| source.is_about(key));
            let Some((origin, key)) = blamed.map(|(key, value)| (value.source, *key)).min() else {
                unreachable!("the defaults are valid, so `{source}` is about a key that is set");
            };
            self.0.remove(key);
            errors.push(NodeError::Config { origin, source });
        }
    }

    pub(super) fn source(&self, key: &str) -> ConfigSource {
        self.0.get(key).map_or(ConfigSource::Default, |value| value.source)
    }
}
