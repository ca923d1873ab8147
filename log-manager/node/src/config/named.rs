//! Tracks which keys of a config are named, and by which layer.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ConfigError, LogConfig, REMOTE_STORAGE, Settings};

pub(crate) const POLICY: &str = "cleanup.policy";
pub(crate) const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];
pub(crate) const COMPACTION_TIMES: [&str; 2] = ["delete.retention.ms", "min.compaction.lag.ms"];

/// The topic keys that decide which records retention and compaction delete.
pub(crate) const DELETION_KEYS: [&str; 5] =
    [POLICY, LIMITS[0], LIMITS[1], COMPACTION_TIMES[0], COMPACTION_TIMES[1]];

/// Distinguishes a named value from an equal default, with one bit for each of [`topic_keys`].
/// Ignored in comparisons.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Named {
    keys: u64,
    /// The named keys that are defaults of a manager or broker, and not the topic's own.
    inherited: u64,
}

const _: () = assert!(LogConfig::KEYS.len() + LogConfig::OTHER_KEYS.len() < 64);

impl Named {
    /// Names a topic key, and ignores any other key.
    pub(super) fn record(&mut self, key: &str) {
        self.keys |= bit(key);
        self.inherited &= !bit(key);
    }

    pub(super) fn has(self, key: &str) -> bool {
        self.keys & bit(key) != 0
    }
}

impl PartialEq for Named {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl LogConfig {
    /// Returns whether `key` is set, even to its default.
    #[must_use]
    pub fn names(&self, key: &str) -> bool {
        self.0.named.has(key)
    }

    /// Returns whether no key is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.named.keys == 0
    }

    /// Returns the keys that are set for the topic, with their values. The others follow defaults.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_node::{ConfigError, LogConfig};
    /// let defaults = LogConfig::from_properties([("flush.messages", "1")])?;
    /// let keys = LogConfig::from_properties([("retention.ms", "-1")])?;
    /// let config = keys.layered_over(&defaults.without_overrides())?;
    /// assert_eq!(config.overrides(), [("retention.ms", "-1".into())].into());
    /// assert_eq!(config.flush_messages(), 1);
    /// # Ok::<(), ConfigError>(())
    /// ```
    #[must_use]
    pub fn overrides(&self) -> BTreeMap<&'static str, String> {
        self.own_keys().filter_map(|key| Some((key, self.text_of(key)?))).collect()
    }

    /// Returns the config of a log that has these values as its defaults, and overrides none.
    #[must_use]
    pub fn without_overrides(&self) -> Self {
        self.inheriting(|_| true)
    }

    /// Returns `base` with the [overrides](Self::overrides) of this config.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Conflict`] if an override contradicts a value of `base`.
    pub fn layered_over(&self, base: &Self) -> Result<Self, ConfigError> {
        let keys = self.overrides();
        base.to_builder().properties(keys.iter().map(|(key, it)| (*key, it.as_str())))?.build()
    }

    /// Returns a copy that names every key, and therefore replaces a log's whole config.
    #[must_use]
    pub fn complete(&self) -> Self {
        self.edited(|it| it.named = Named { keys: u64::MAX, inherited: 0 })
    }

    /// Returns whether the config is [complete](Self::complete).
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.0.named.keys == u64::MAX
    }

    pub(super) fn own_keys(&self) -> impl Iterator<Item = &'static str> {
        keys_of(self.0.named.keys & !self.0.named.inherited)
    }

    /// Returns the named keys of every layer, with their values.
    pub(crate) fn named_values(&self) -> impl Iterator<Item = (&'static str, String)> {
        keys_of(self.0.named.keys).filter_map(|key| Some((key, self.text_of(key)?)))
    }

    pub(crate) fn inheriting(&self, is_inherited: impl Fn(&str) -> bool) -> Self {
        let keys = keys_of(self.0.named.keys).filter(|key| is_inherited(key));
        self.edited(|it| it.named.inherited = keys.map(bit).sum())
    }

    /// Returns the value of any key that has an effect, in text form.
    pub(super) fn text_of(&self, key: &str) -> Option<String> {
        let remote = || (key == REMOTE_STORAGE).then(|| self.remote_storage().to_string());
        let tiering = || Some(self.tiering().values().into_iter().find(|it| it.0 == key)?.1);
        self.value(key).or_else(remote).or_else(tiering)
    }

    pub(super) fn edited(&self, edit: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = Settings::clone(&self.0);
        edit(&mut settings);
        Self(Arc::new(settings))
    }
}

pub(super) fn topic_keys() -> impl Iterator<Item = &'static str> {
    LogConfig::KEYS.iter().chain(LogConfig::OTHER_KEYS).copied()
}

fn keys_of(bits: u64) -> impl Iterator<Item = &'static str> {
    topic_keys().enumerate().filter(move |(index, _)| bits >> index & 1 == 1).map(|it| it.1)
}

fn bit(key: &str) -> u64 {
    topic_keys().position(|it| it == key).map_or(0, |index| 1 << index)
}
