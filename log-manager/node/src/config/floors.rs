//! The defaults that a standalone log has run with, below which no manager's default deletes:
//! `docs/reference/node.md#standalone-logs`.

use super::layers::{LIMITS, POLICY};
use super::{LogConfig, LogConfigBuilder};

/// The topic keys that decide which records retention and compaction delete.
pub(crate) const DELETION_KEYS: [&str; 5] =
    [POLICY, LIMITS[0], LIMITS[1], "delete.retention.ms", "min.compaction.lag.ms"];

impl LogConfig {
    /// Returns the keys that a floor keeps from following their defaults, with their values.
    pub fn held_keys(&self) -> impl Iterator<Item = (&'static str, String)> {
        DELETION_KEYS.into_iter().filter(|key| self.floor(key).is_some()).filter_map(|key| {
            let value = self.value(key)?;
            (value != self.defaults()?.value(key)?).then_some((key, value))
        })
    }

    /// Returns the floor of a key that is not an override.
    pub(crate) fn floor(&self, key: &str) -> Option<&str> {
        self.0.named.floors.get(key).filter(|_| self.inherits(key)).map(String::as_str)
    }

    /// Returns a copy with other floors. Changes no value.
    pub(crate) fn with_floors(&self, floor: impl Fn(&str) -> Option<String>) -> Self {
        let floors = DELETION_KEYS.into_iter().filter_map(|key| Some((key, floor(key)?)));
        self.edited(|it| it.named.floors = floors.collect())
    }

    /// Returns a copy that deletes only the records that `other` deletes too.
    #[must_use]
    pub fn raised_to(&self, other: &Self) -> Self {
        let longer = |limit: fn(&Self) -> Option<u64>| Some(limit(self)?.max(limit(other)?));
        let policy = self.cleanup_policy().intersection(other.cleanup_policy());
        let (ms, bytes) = (longer(Self::retention_ms), longer(Self::retention_bytes));
        self.keeping(other).with_deletion(policy, ms, bytes)
    }
}

impl LogConfigBuilder {
    /// Makes the current values of `keys` their floors, unless a key is being unset.
    pub(super) fn floored(mut self, keys: impl Iterator<Item = &'static str>) -> Self {
        for key in keys {
            let value = LogConfig(self.0.clone().into()).value(key);
            let floor = value.filter(|_| !self.0.named.is_unset(key));
            self.0.named.floors.extend(floor.map(|it| (key, it)));
        }
        self
    }
}

/// Returns the value of `key` that deletes only what both `value` and `floor` delete.
pub(crate) fn raised(key: &str, value: &str, floor: &str) -> String {
    if key == POLICY {
        let is_shared = |word: &&str| value.contains(word) && floor.contains(word);
        ["compact", "delete"].into_iter().filter(is_shared).collect::<Vec<_>>().join(",")
    } else {
        std::cmp::max_by_key(floor, value, |it| limit(it)).into()
    }
}

/// Parses a time or size. A negative one is unlimited.
pub(crate) fn limit(text: &str) -> u64 {
    text.parse().unwrap_or(u64::MAX)
}
