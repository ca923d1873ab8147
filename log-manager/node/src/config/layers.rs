//! Layers the keys that a caller has named over the config that a log already has:
//! `docs/reference/node.md#changing-a-config`.

use std::sync::Arc;

use super::floors::DELETION_KEYS;
use super::named::topic_keys;
use super::{CleanupPolicy, ConfigError, LogConfig, LogConfigBuilder, REMOTE_STORAGE, Settings};

pub(crate) const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];
pub(crate) const POLICY: &str = "cleanup.policy";

impl LogConfig {
    /// Returns `base` with the keys that this config names.
    ///
    /// Every call that takes a config applies it this way. A config that is built on
    /// [defaults](Self::as_defaults) also resets the other keys, unless that would delete more.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Conflict`] if a named value contradicts one of `base`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_node::{ConfigError, LogConfig};
    /// let for_ever = LogConfig::from_properties([("retention.ms", "-1")])?;
    /// let cap = LogConfig::from_properties([("retention.bytes", "1000000")])?;
    /// let both = cap.layered_over(&for_ever)?;
    /// assert_eq!((both.retention_ms(), both.retention_bytes()), (None, Some(1_000_000)));
    /// # Ok::<(), ConfigError>(())
    /// ```
    pub fn layered_over(&self, base: &Self) -> Result<Self, ConfigError> {
        let merged = if self.is_complete() {
            self.to_builder()
        } else {
            let others = if self.0.named.resets_others { &self.keeping(base) } else { base };
            let mut named = topic_keys().filter(|key| self.names(key));
            named.try_fold(others.to_builder(), |config, key| config.copy(key, self))?
        };
        let Some(defaults) = base.defaults() else { return merged.build() };
        // No later default may delete what this change has kept.
        let is_kept = |key: &&str| {
            if self.0.named.resets_others {
                base.floor(key).is_some() || !base.inherits(key)
            } else {
                !self.is_empty() && LIMITS.contains(key) && base.floor(key).is_some()
            }
        };
        merged.floored(DELETION_KEYS.into_iter().filter(is_kept)).over(defaults)
    }

    /// Builds the config that sets and unsets single keys, as Kafka's `IncrementalAlterConfigs`
    /// does. `None` returns a key to the log's default, or else to its value in `defaults`.
    ///
    /// # Errors
    ///
    /// Fails like [`from_properties`](Self::from_properties), except that an invalid value of a
    /// tiering key is always an error.
    pub fn from_changes<'a>(
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
        defaults: &Self,
    ) -> Result<Self, ConfigError> {
        let change = |mut config: LogConfigBuilder, (key, text): (_, Option<&str>)| {
            let Some(text) = text else {
                config = config.copy(key, defaults)?;
                config.0.named.unset(key);
                return Ok(config);
            };
            config.0.tiering.set(key, text.trim())?;
            config.properties([(key, text)])
        };
        changes.into_iter().try_fold(Self::builder(), change)?.build()
    }

    /// Returns a copy for an open log. Its limits are not [`limits_of_open`](Self::limits_of_open).
    #[must_use]
    pub fn as_change_of(&self, current: &Self) -> Self {
        // A config that is built on the current one names the unchanged keys too.
        let is_copy = |key: &str| self.is_complete() && self.value(key) == current.value(key);
        self.altering(|key| if is_copy(key) { current.is_altered(key) } else { self.names(key) })
    }

    /// Returns the limits that an open with an empty config resets: those that delete more than
    /// Kafka's defaults, unless they were set while the log was open.
    pub fn limits_of_open(&self) -> impl Iterator<Item = &'static str> {
        let reset = Self::default().keeping(self);
        LIMITS.into_iter().filter(move |key| {
            self.cleanup_policy().deletes()
                && !self.is_altered(key)
                && reset.value(key) != self.value(key)
        })
    }

    pub(crate) fn is_altered(&self, key: &str) -> bool {
        self.0.named.is_altered(key) && !self.inherits(key)
    }

    pub(crate) fn altering(&self, is_altered: impl Fn(&str) -> bool) -> Self {
        let keys = LIMITS.into_iter().filter(|key| is_altered(key));
        self.edited(|it| keys.for_each(|key| it.named.alter(key)))
    }

    /// Returns whether the caller has set `key`, even to its default.
    #[must_use]
    pub fn names(&self, key: &str) -> bool {
        self.0.named.has(key)
    }

    /// Returns whether the caller has set no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.named.is_empty()
    }

    /// Returns whether the config asks for nothing but `defaults`: it names no key, or is built on
    /// them and overrides none.
    #[must_use]
    pub fn is_reset(&self, defaults: &Self) -> bool {
        self.is_empty()
            || (self.0.named.resets_others && self == defaults && self.overrides().is_empty())
    }

    /// Returns a copy that names every key, and therefore replaces a log's whole config.
    #[must_use]
    pub fn complete(&self) -> Self {
        if self.is_complete() { self.clone() } else { self.edited(|it| it.named.record_all()) }
    }

    /// Returns whether the config is [complete](Self::complete), as that of an open log is.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.0.named.has_all()
    }

    /// Returns a copy whose unnamed keys reset those of a log, unless that would delete more.
    ///
    /// [`BrokerConfig::log_defaults`](super::BrokerConfig::log_defaults) returns such a config.
    #[must_use]
    pub fn as_defaults(&self) -> Self {
        self.inheriting(|key| self.names(key)).edited(|it| it.named.resets_others = true)
    }

    /// Returns a copy that deletes no record that `other` keeps.
    ///
    /// The policy has `delete` only if both have it. Otherwise a retention limit that is named
    /// later would take effect.
    #[must_use]
    pub fn keeping(&self, other: &Self) -> Self {
        let longer = |limit: fn(&Self) -> Option<u64>| {
            let [own, other] =
                [self, other].map(|it| limit(it).filter(|_| it.cleanup_policy().deletes()));
            Some(own?.max(other?))
        };
        self.edited(|it| {
            it.cleanup_policy = match (it.cleanup_policy, other.cleanup_policy()) {
                (own, other) if own.deletes() && !other.deletes() => other,
                (own, other) if other.compacts() => own,
                (own, _) if own.deletes() => CleanupPolicy::DELETE,
                _ => CleanupPolicy::NONE,
            };
            it.retention_ms = longer(Self::retention_ms);
            it.retention_bytes = longer(Self::retention_bytes);
            it.delete_retention_ms = it.delete_retention_ms.max(other.delete_retention_ms());
            it.min_compaction_lag_ms = it.min_compaction_lag_ms.max(other.min_compaction_lag_ms());
            it.max_compaction_lag_ms = it.max_compaction_lag_ms.max(it.min_compaction_lag_ms);
        })
    }

    /// Returns the config of a partition that has stored none, although `sibling` of the same topic
    /// has. A standalone log can have stored that for itself only, so existing records are kept.
    #[must_use]
    pub fn following(&self, sibling: &Self, has_records: bool) -> Self {
        if has_records && !sibling.deletes_like(self) {
            sibling.keeping(self).raised_to(sibling)
        } else {
            sibling.clone()
        }
    }

    /// Returns whether the caller set the cleanup policy or a retention limit.
    #[must_use]
    pub fn has_explicit_retention(&self) -> bool {
        self.names(POLICY) || LIMITS.iter().any(|key| self.names(key))
    }

    /// Returns the keys of the retention limits that are copies of a default.
    pub fn inherited_limits(&self) -> impl Iterator<Item = &'static str> {
        LIMITS.into_iter().filter(|key| self.inherits(key))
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

impl LogConfigBuilder {
    /// Names `key` as `from` does, with its value.
    pub(super) fn copy(self, key: &str, from: &LogConfig) -> Result<Self, ConfigError> {
        // The absence of these values has no text form.
        let mut copied = match key {
            "internal.segment.bytes" => self.internal_segment_bytes(from.internal_segment_bytes()),
            "min.insync.replicas" => self.min_in_sync_replicas(from.min_in_sync_replicas()),
            _ => self.properties([(key, &*from.text_of(key).unwrap_or_default())])?,
        };
        copied.0.named.copy(key, &from.0.named);
        Ok(copied)
    }
}
