//! The topic keys of tiered storage.

use super::value::{Bounds, Setting};
use super::{ConfigError, LogConfig};

/// The settings that apply if [`LogConfig::remote_storage`] is enabled, with Kafka's sentinels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TieringConfig {
    /// `local.retention.ms`: -1 for no limit, -2 (the default) for `retention.ms`.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`: -1 for no limit, -2 (the default) for `retention.bytes`.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`: the age at which a segment is uploaded, or -1 for local retention.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`: the bytes that must follow it instead, or -1 for local retention.
    pub copy_lag_bytes: i64,
    /// `remote.log.copy.disable`: stops uploads and local retention.
    pub copy_disable: bool,
    /// `remote.log.delete.on.disable`: allows a broker to disable tiering and delete remote data.
    pub delete_on_disable: bool,
}

impl Default for TieringConfig {
    fn default() -> Self {
        Self {
            local_retention_ms: -2,
            local_retention_bytes: -2,
            copy_lag_ms: 0,
            copy_lag_bytes: -1,
            copy_disable: false,
            delete_on_disable: false,
        }
    }
}

const LOCAL_MS: &str = "local.retention.ms";
const LOCAL_BYTES: &str = "local.retention.bytes";
const LAG_MS: &str = "remote.copy.lag.ms";
const LAG_BYTES: &str = "remote.copy.lag.bytes";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE: &str = "remote.log.delete.on.disable";
pub(super) const KEYS: [&str; 6] = [LOCAL_MS, LOCAL_BYTES, LAG_MS, LAG_BYTES, COPY_DISABLE, DELETE];

impl TieringConfig {
    /// Sets a value from text. Ignores the keys of other settings.
    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<(), ConfigError> {
        let number = |key, min| super::value::integer(key, text, Bounds::Int(min, i64::MAX));
        match key {
            LOCAL_MS => self.local_retention_ms = number(LOCAL_MS, -2)?,
            LOCAL_BYTES => self.local_retention_bytes = number(LOCAL_BYTES, -2)?,
            LAG_MS => self.copy_lag_ms = number(LAG_MS, -1)?,
            LAG_BYTES => self.copy_lag_bytes = number(LAG_BYTES, -1)?,
            COPY_DISABLE => self.copy_disable = Setting::parse(COPY_DISABLE, text, &Bounds::Any)?,
            DELETE => self.delete_on_disable = Setting::parse(DELETE, text, &Bounds::Any)?,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn check(self) -> Result<(), ConfigError> {
        self.overrides().try_for_each(|(key, text)| Self::default().set(key, &text))
    }

    /// Returns the values that differ from the defaults.
    pub(super) fn overrides(self) -> impl Iterator<Item = (&'static str, String)> {
        // Every build of a config asks, so the usual case formats nothing.
        (self != Self::default()).then_some(self).into_iter().flat_map(|config| {
            let defaults = Self::default().values();
            config.values().into_iter().filter(move |value| !defaults.contains(value))
        })
    }

    pub(super) fn values(self) -> [(&'static str, String); 6] {
        [
            (LOCAL_MS, self.local_retention_ms.to_string()),
            (LOCAL_BYTES, self.local_retention_bytes.to_string()),
            (LAG_MS, self.copy_lag_ms.to_string()),
            (LAG_BYTES, self.copy_lag_bytes.to_string()),
            (COPY_DISABLE, self.copy_disable.to_string()),
            (DELETE, self.delete_on_disable.to_string()),
        ]
    }
}

impl LogConfig {
    /// Returns the effective age limit of uploaded local segments, or `None` for no limit.
    #[must_use]
    pub fn local_retention_ms(&self) -> Option<u64> {
        local_limit(self.tiering().local_retention_ms, self.retention_ms())
    }

    /// Returns the effective size limit of a tiered log's local segments, or `None` for no limit.
    #[must_use]
    pub fn local_retention_bytes(&self) -> Option<u64> {
        local_limit(self.tiering().local_retention_bytes, self.retention_bytes())
    }

    /// Applies the checks that Kafka runs when a tiered topic is created or altered.
    ///
    /// # Errors
    ///
    /// Returns an error if the log is tiered and is compacted, or retains more locally than in all.
    pub fn check_tiering(&self) -> Result<(), ConfigError> {
        if !self.remote_storage() {
            return Ok(());
        }
        if self.cleanup_policy().compacts() {
            return Err(ConfigError::TieredCompaction);
        }
        for (key, local, other, total) in [
            (LOCAL_MS, self.local_retention_ms(), "retention.ms", self.retention_ms()),
            (LOCAL_BYTES, self.local_retention_bytes(), "retention.bytes", self.retention_bytes()),
        ] {
            if local.unwrap_or(u64::MAX) > total.unwrap_or(u64::MAX) {
                return Err(ConfigError::Conflict { key, other });
            }
        }
        Ok(())
    }
}

fn local_limit(local: i64, total: Option<u64>) -> Option<u64> {
    if local == -2 { total } else { local.try_into().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tiered(key: &str, text: &str) -> Result<LogConfig, ConfigError> {
        LogConfig::kafka().to_builder().remote_storage(true).properties([(key, text)])?.build()
    }

    #[test]
    fn tiering_keys_round_trip() {
        for (key, default) in TieringConfig::default().values() {
            let text = if default == "false" { "true" } else { "7" };
            assert_eq!(tiered(key, text).unwrap().to_properties()[key], text);
            assert!(tiered(key, "-3").unwrap_err().to_string().contains(key));
        }
    }

    #[test]
    fn a_tiered_log_is_not_compacted_and_retains_less_locally() {
        let is_valid = |key, text| tiered(key, text).unwrap().check_tiering().is_ok();
        assert!(is_valid(LOCAL_MS, "604800000") && is_valid(LOCAL_BYTES, "-1"));
        assert!(!is_valid(LOCAL_MS, "604800001") && !is_valid(LOCAL_MS, "-1"));
        assert!(!is_valid("cleanup.policy", "compact,delete"));
    }
}
