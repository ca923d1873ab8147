//! Converts the stored configs of formats 2 to 8: `docs/format/stored-config.md#version-1`.

use alluvium_recovery::Properties;

use super::protective_keys;
use crate::config::{DELETION_KEYS, LIMITS, POLICY};
use crate::{ConfigError, LogConfig};

/// Returns the own keys under which a log deletes nothing that it kept under `file`.
///
/// `recorded` has the defaults of its log directory. `has_state` shows a standalone log.
pub(super) fn migrate(
    file: &Properties,
    recorded: &LogConfig,
    has_state: bool,
) -> Result<LogConfig, ConfigError> {
    let config = values(file, "")?;
    let Some(overrides) = file.value("overrides") else {
        let is_inherited = |key: &&str| file.value(&format!("{key}.inherited")).is_some();
        let lifted = LIMITS.into_iter().filter(is_inherited).map(|key| (key, "-1"));
        return config.to_builder().properties(lifted)?.build();
    };
    let defaults = values(file, ".default")?;
    let floors = values(file, ".floor")?;
    // Format 6 has no floors. The defaults of a standalone log took their place.
    let had_floors = has_state && file.value("altered").is_none();
    let mut keys = Vec::new();
    for (key, value) in config.named_values() {
        let default = defaults.named_values().find(|it| it.0 == key).map(|it| it.1);
        let floor = floors.value(key).filter(|_| floors.names(key));
        let floor = floor.or_else(|| default.clone().filter(|_| had_floors));
        let is_at_floor = DELETION_KEYS.contains(&key) && floor.as_ref() == Some(&value);
        let is_listed = overrides.split([',', ' ', '\t']).any(|it| it == key);
        let is_edited = default.as_ref() != Some(&value);
        // No default restores a value that the log directory has not recorded.
        let is_unrecorded = protective_keys(&config).any(|it| it == key)
            && recorded.value(key).as_ref() != Some(&value);
        let is_detached = key == POLICY && file.value("detached") == Some("true");
        if !is_listed && is_at_floor && LIMITS.contains(&key) {
            // No caller named this limit for the log, and no shorter default may reach it.
            keys.push((key, "-1".into()));
        } else if is_listed || is_edited || is_at_floor || is_unrecorded || is_detached {
            keys.push((key, value));
        }
    }
    LogConfig::from_properties(keys.iter().map(|(key, value)| (*key, value.as_str())))
}

/// Parses the topic keys that have `suffix`. The others were ignored by these formats too.
pub(super) fn values(file: &Properties, suffix: &str) -> Result<LogConfig, ConfigError> {
    let pairs = file.iter().filter_map(|(key, value)| Some((key.strip_suffix(suffix)?, value)));
    LogConfig::from_properties(pairs.filter(|(key, _)| LogConfig::is_topic_key(key)))
}
