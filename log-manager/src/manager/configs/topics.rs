//! The config state of each topic.

use std::collections::HashMap;

use alluvium_node::LogConfig;

/// What the manager knows about each topic's config, besides the configs of its logs.
#[derive(Debug)]
pub(crate) struct Topics(HashMap<String, Topic>);

#[derive(Clone, Debug, Default)]
pub(super) struct Topic {
    /// The keys of the options, which every startup applies again.
    declared: Option<LogConfig>,
    /// The keys that the caller has set or unset, including the declared ones.
    pub(super) named: Option<LogConfig>,
    /// The config found in a partition directory. New partitions inherit it.
    pub(super) stored: Option<LogConfig>,
    /// Whether a partition's file was written with other defaults.
    pub(super) is_outdated: bool,
}

impl Topic {
    fn new(declared: Option<LogConfig>, stored: Option<LogConfig>) -> Self {
        Self { named: declared.clone(), declared, stored, is_outdated: false }
    }
}

impl Topics {
    pub(crate) fn declared(configs: HashMap<String, LogConfig>) -> Self {
        Self(configs.into_iter().map(|(name, it)| (name, Topic::new(Some(it), None))).collect())
    }

    pub(crate) fn named(&self, topic: &str) -> Option<&LogConfig> {
        self.0.get(topic)?.named.as_ref()
    }

    pub(crate) fn set_named(&mut self, topic: &str, config: Option<LogConfig>) {
        self.entry(topic).named = config;
    }

    pub(crate) fn declares(&self, topic: &str, key: &str) -> bool {
        self.0.get(topic).and_then(|it| it.declared.as_ref()).is_some_and(|it| it.names(key))
    }

    pub(crate) fn remove(&mut self, topic: &str) {
        self.0.remove(topic);
    }

    /// Forgets all but the declared keys of a topic. Its next partition inherits `stored`.
    pub(super) fn reset(&mut self, topic: &str, stored: Option<LogConfig>) {
        let declared = self.0.remove(topic).and_then(|it| it.declared);
        if declared.is_some() || stored.is_some() {
            *self.entry(topic) = Topic::new(declared, stored);
        }
    }

    pub(super) fn get(&self, topic: &str) -> Option<Topic> {
        self.0.get(topic).cloned()
    }

    pub(super) fn entry(&mut self, topic: &str) -> &mut Topic {
        self.0.entry(topic.to_owned()).or_default()
    }
}
