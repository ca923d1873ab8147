//! The error of reading the settings.

use std::io;
use std::path::PathBuf;

use alluvium_log_manager::config::ConfigError;
use alluvium_recovery::Damage;

/// An error reading or validating the settings.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SettingsError {
    /// The properties file cannot be read.
    #[error("cannot read {}", path.display())]
    #[non_exhaustive]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The properties file cannot be parsed.
    #[error("{} is not a valid properties file", path.display())]
    #[non_exhaustive]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: Damage,
    },
    /// A log storage config is invalid.
    #[error(transparent)]
    #[non_exhaustive]
    Logs {
        /// The validation error.
        source: ConfigError,
    },
    /// A broker config or flag has an invalid value.
    #[error("`{key}` is {value}, expected {expected}")]
    #[non_exhaustive]
    Value {
        /// Kafka's key, or the flag.
        key: &'static str,
        /// The value as given.
        value: String,
        /// The accepted values.
        expected: &'static str,
    },
    /// A security or safety setting asks for protection that the broker does not provide.
    #[error("cannot honour `{key}`: {reason}")]
    #[non_exhaustive]
    Unsupported {
        /// Kafka's key.
        key: String,
        /// The missing feature and the next step.
        reason: String,
    },
}

impl SettingsError {
    pub(super) fn value(key: &'static str, value: &str, expected: &'static str) -> Self {
        Self::Value { key, value: value.to_owned(), expected }
    }
}
