//! A log's config as its overrides over its defaults.

use std::collections::BTreeMap;

use super::floors::raised;
use super::named::topic_keys;
use super::{ConfigError, LogConfig, LogConfigBuilder};

impl LogConfig {
    /// Returns the keys that are set for the topic, with their values. The others follow the
    /// [defaults](Self::defaults).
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
        let keys = topic_keys().filter(|key| self.names(key) && !self.inherits(key));
        keys.filter_map(|key| Some((key, self.text_of(key)?))).collect()
    }

    /// Returns the values to which unset keys return, if this is the config of a log.
    #[must_use]
    pub fn defaults(&self) -> Option<&Self> {
        self.0.named.defaults.as_ref()
    }

    /// Returns the config of a log that has these values as its defaults, and overrides none.
    #[must_use]
    pub fn without_overrides(&self) -> Self {
        self.inheriting(|_| true).with_defaults(&self.edited(|it| it.named.record_all()))
    }

    /// Returns a config that unsets every key, like [`from_changes`](Self::from_changes) with these
    /// values as the defaults.
    #[must_use]
    pub fn as_reset(&self) -> Self {
        self.edited(|it| {
            it.named.record_all();
            topic_keys().for_each(|key| it.named.unset(key));
        })
    }

    /// Returns whether `key` follows its default. A value that differs from it is an override,
    /// whatever has changed it.
    pub(crate) fn inherits(&self, key: &str) -> bool {
        let is_same = |it: &Self| {
            if let Some(floor) = self.0.named.floors.get(key) {
                return self.value(key) == it.value(key).map(|it| raised(key, &it, floor));
            }
            self.has_same_value(it, key).unwrap_or_else(|| {
                (it.tiering(), it.remote_storage()) == (self.tiering(), self.remote_storage())
                    || it.text_of(key) == self.text_of(key)
            })
        };
        self.0.named.inherits(key) && self.defaults().is_none_or(is_same)
    }

    pub(crate) fn inherited_keys(&self) -> impl Iterator<Item = &'static str> {
        topic_keys().filter(|key| self.inherits(key))
    }

    /// Returns the defaults of a log, unless it overrides every key.
    pub(crate) fn followed_defaults(&self) -> Option<&Self> {
        self.inherited_keys().next().and(self.defaults())
    }

    pub(crate) fn inheriting(&self, is_inherited: impl Fn(&str) -> bool) -> Self {
        self.edited(|it| it.named.inherit_where(is_inherited))
    }

    /// Returns the config of a log with these values and `defaults`.
    pub(crate) fn with_defaults(&self, defaults: &Self) -> Self {
        self.edited(|it| it.named.set_defaults(defaults))
    }

    /// Returns whether the log ignores the default policy that its log directory has stored.
    pub(crate) fn is_detached(&self) -> bool {
        self.defaults().is_some_and(|it| it.0.named.is_detached)
    }

    pub(crate) fn detached_if(self, is_detached: bool) -> Self {
        let defaults = self.defaults().filter(|_| is_detached);
        let defaults = defaults.map(|it| it.edited(|it| it.named.is_detached = true));
        defaults.map(|it| self.with_defaults(&it)).unwrap_or(self)
    }

    /// Returns a copy whose unset keys keep their values, instead of taking a log's defaults.
    pub(crate) fn without_unset(&self) -> Self {
        self.edited(|it| it.named.clear_unset())
    }
}

impl LogConfigBuilder {
    /// Builds the config of a log. Its unset keys get their values from `defaults`.
    pub(super) fn over(mut self, defaults: &LogConfig) -> Result<LogConfig, ConfigError> {
        for key in topic_keys() {
            if self.0.named.is_unset(key) {
                let floor = self.0.named.floors.remove(key);
                self = self.copy(key, defaults)?;
                if let Some((floor, default)) = floor.zip(defaults.value(key)) {
                    self = self.properties([(key, &*raised(key, &default, &floor))])?;
                    self.0.named.floors.insert(key, floor);
                }
                self.0.named.inherit(key);
            }
        }
        self.0.named.set_defaults(defaults);
        self.build()
    }
}
