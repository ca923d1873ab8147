//! The keys that the caller has given each topic since startup.

use std::collections::HashMap;

use alluvium_node::{KeyChanges, LogConfig};

/// What the caller has said about a topic's config.
#[derive(Clone, Debug)]
pub(crate) enum TopicKeys {
    /// Changes to the stored keys. Applying them twice has no further effect.
    Changed(KeyChanges),
    /// A host has decided the whole config, including its defaults.
    Replaced(LogConfig),
}

impl TopicKeys {
    pub(crate) fn then(self, later: KeyChanges) -> Self {
        Self::Changed(match self {
            Self::Changed(changes) => changes.then(later),
            Self::Replaced(config) => KeyChanges::replacing(&config).then(later),
        })
    }
}

#[derive(Debug)]
pub(crate) struct Topics {
    /// The keys of the options, which outlast a topic's last partition.
    declared: HashMap<String, TopicKeys>,
    /// These include the declared keys.
    changed: HashMap<String, TopicKeys>,
}

impl Topics {
    pub(crate) fn new(declared: HashMap<String, TopicKeys>) -> Self {
        Self { declared, changed: HashMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.declared.is_empty()
    }

    pub(crate) fn named(&self, topic: &str) -> Option<&TopicKeys> {
        self.changed.get(topic).or_else(|| self.declared.get(topic))
    }

    pub(crate) fn keys(&self, topic: &str) -> TopicKeys {
        self.named(topic).cloned().unwrap_or_else(|| TopicKeys::Changed(KeyChanges::default()))
    }

    /// Returns the keys that a new topic starts with, in place of any that its partitions have.
    pub(crate) fn initial(&self, topic: &str) -> KeyChanges {
        let unset = KeyChanges::replacing(&LogConfig::default());
        match self.declared.get(topic) {
            Some(TopicKeys::Changed(changes)) => unset.then(changes.clone()),
            Some(TopicKeys::Replaced(config)) => KeyChanges::replacing(config),
            None => unset,
        }
    }

    pub(crate) fn set(&mut self, topic: &str, keys: TopicKeys) {
        self.changed.insert(topic.into(), keys);
    }

    /// Forgets all but the declared keys of a topic.
    pub(crate) fn reset(&mut self, topic: &str) {
        self.changed.remove(topic);
    }

    pub(crate) fn remove(&mut self, topic: &str) {
        self.changed.remove(topic);
        self.declared.remove(topic);
    }
}
