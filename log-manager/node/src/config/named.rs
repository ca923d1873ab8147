//! Tracks which keys of a config its caller has named.

use std::collections::BTreeMap;

use super::LogConfig;

/// Distinguishes a value that the caller set from an equal default. Ignored in comparisons.
#[derive(Clone, Debug, Default)]
pub(super) struct Named {
    /// One bit for each of [`topic_keys`].
    keys: u64,
    /// Whether the other keys return to their defaults instead of keeping a log's values.
    pub(super) resets_others: bool,
    /// The keys whose value is a copy of a default, which no caller has named for the topic.
    inherited: u64,
    /// The keys that take their value from the defaults of the log to which the config is applied.
    unset: u64,
    /// The keys that were set on an open log, rather than passed to open it.
    altered: u64,
    /// The values below which inherited keys do not follow their defaults.
    pub(super) floors: BTreeMap<&'static str, String>,
    /// The defaults below the overrides, if this is the config of a log.
    pub(super) defaults: Option<LogConfig>,
    /// Whether these are the defaults of a topic that keeps no policy of its log directory.
    pub(super) is_detached: bool,
}

const _: () = assert!(LogConfig::KEYS.len() + LogConfig::OTHER_KEYS.len() < 64);

impl Named {
    /// Names a topic key, and ignores any other key.
    pub(super) fn record(&mut self, key: &str) {
        let bit = bit(key);
        self.keys |= bit;
        self.inherited &= !bit;
        self.unset &= !bit;
        self.altered &= !bit;
        self.floors.remove(key);
    }

    /// Takes what `from` knows about a key that was just [recorded](Self::record).
    pub(super) fn copy(&mut self, key: &str, from: &Self) {
        let bit = bit(key);
        self.inherited |= from.inherited & bit;
        self.unset |= from.unset & bit;
        self.altered |= from.altered & bit;
        self.floors.extend(from.floors.get_key_value(key).map(|it| (*it.0, it.1.clone())));
    }

    pub(super) fn alter(&mut self, key: &str) {
        self.altered |= bit(key);
    }

    pub(super) fn is_altered(&self, key: &str) -> bool {
        self.altered & bit(key) != 0
    }

    pub(super) fn inherit(&mut self, key: &str) {
        self.inherited |= bit(key);
    }

    pub(super) fn inherit_where(&mut self, is_inherited: impl Fn(&str) -> bool) {
        for (index, key) in topic_keys().enumerate() {
            self.inherited |= u64::from(is_inherited(key)) << index;
        }
    }

    pub(super) fn inherits(&self, key: &str) -> bool {
        self.inherited != 0 && self.inherited & bit(key) != 0
    }

    pub(super) fn unset(&mut self, key: &str) {
        self.inherit(key);
        self.unset |= bit(key);
    }

    pub(super) fn is_unset(&self, key: &str) -> bool {
        self.unset != 0 && self.unset & bit(key) != 0
    }

    /// Names every key as an override.
    pub(super) fn record_all(&mut self) {
        *self = Self { keys: u64::MAX, ..Self::default() };
    }

    /// Makes the unset keys keep the values that they have.
    pub(super) const fn clear_unset(&mut self) {
        self.unset = 0;
    }

    /// Names every key. Those that had no name are inherited from `defaults`.
    pub(super) fn set_defaults(&mut self, defaults: &LogConfig) {
        let (inherited, defaults) = (self.inherited | !self.keys, Some(defaults.clone()));
        let (altered, floors) = (self.altered, std::mem::take(&mut self.floors));
        *self = Self { keys: u64::MAX, inherited, altered, floors, defaults, ..Self::default() };
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.keys & bit(key) != 0
    }

    pub(super) const fn has_all(&self) -> bool {
        self.keys == u64::MAX
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.keys == 0
    }
}

impl PartialEq for Named {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

pub(super) fn topic_keys() -> impl Iterator<Item = &'static str> {
    LogConfig::KEYS.iter().chain(LogConfig::OTHER_KEYS).copied()
}

fn bit(key: &str) -> u64 {
    topic_keys().position(|it| it == key).map_or(0, |index| 1 << index)
}
