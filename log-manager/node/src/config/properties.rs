//! Converts between [`LogConfig`] and topic keys in text form.

use std::collections::BTreeMap;

use super::synonyms::{SYNONYMS, Synonym, Target};
use super::{ConfigError, LogConfig, REMOTE_STORAGE};

impl LogConfig {
    /// Returns every topic key with its value, as [`from_properties`](Self::from_properties)
    /// reads them. Omits the [`tiering`](Self::tiering) settings that have their defaults, and
    /// Alluvium's own key unless it is enabled, because Kafka would refuse it.
    ///
    /// # Examples
    ///
    /// ```
    /// let properties = alluvium_node::LogConfig::default().to_properties();
    /// assert_eq!(properties["cleanup.policy"], "delete");
    /// ```
    #[must_use]
    pub fn to_properties(&self) -> BTreeMap<&'static str, String> {
        let is_listed =
            |key: &&&str| !key.starts_with("alluvium.") || self.retention_by_timestamp();
        let values =
            Self::KEYS.iter().filter(is_listed).filter_map(|key| Some((*key, self.value(key)?)));
        let values = values.chain(self.tiering().overrides());
        values.chain([(REMOTE_STORAGE, self.remote_storage().to_string())]).collect()
    }

    pub(crate) fn is_topic_key(key: &str) -> bool {
        Self::KEYS.contains(&key) || Self::OTHER_KEYS.contains(&key)
    }
}

/// Returns whether `key` is a broker key that sets a topic default.
pub(crate) fn is_log_synonym(key: &str) -> bool {
    Synonym::of(key).is_some_and(|synonym| matches!(SYNONYMS[synonym.row].1, Target::Log(_)))
}

/// Returns whether Kafka reads a log setting only from `server.properties`.
///
/// Source: `DynamicLogConfig.ReconfigurableConfigs` in Kafka.
pub(crate) fn is_static_only(key: &str) -> bool {
    Synonym::of(key).is_some_and(|synonym| synonym.rank > 0 || !is_log_synonym(key))
}

/// Translates broker and topic keys to validated topic values, lowest precedence first.
pub(crate) fn topic_values(
    given: &BTreeMap<&str, &str>,
) -> Vec<Result<(&'static str, String), ConfigError>> {
    let mut values = Vec::new();
    // Most layers of a config are empty, and startup applies them for every partition.
    if given.is_empty() {
        return values;
    }
    for (names, target) in SYNONYMS {
        let Target::Log(key) = *target else { continue };
        let first = names.iter().find_map(|(name, _)| Some((Synonym::of(name)?, given.get(name)?)));
        let Some((synonym, text)) = first.filter(|(it, _)| it.key() != key) else { continue };
        let mut converted = String::new();
        let applied = synonym.apply(text.trim(), true, |_, text| {
            converted.push_str(text);
            LogConfig::builder().set(key, text)
        });
        values.push(applied.map(|()| (key, converted)));
    }
    for &key in LogConfig::KEYS.iter().chain(LogConfig::OTHER_KEYS) {
        if let Some(text) = given.get(key) {
            let checked = LogConfig::builder().properties([(key, *text)]);
            values.push(checked.map(|_| (key, text.trim().to_owned())));
        }
    }
    values
}
