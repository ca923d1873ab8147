//! Config errors.

use std::fmt;

/// The reason that a config was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The key is unknown.
    #[error("unknown topic config `{key}`{}", hint(*nearest))]
    #[non_exhaustive]
    Unknown {
        /// The key as given.
        key: String,
        /// The closest known key, if one is similar.
        nearest: Option<&'static str>,
    },
    /// An unknown broker key nearly spells one that decides what is deleted or synced.
    #[error("unknown key `{key}`, did you mean `{intended}`? Correct or remove it")]
    #[non_exhaustive]
    Misspelled {
        /// The key as given.
        key: String,
        /// The key that it resembles.
        intended: &'static str,
    },
    /// The value is malformed or out of range.
    #[error("`{key}` is {}, expected {expected}", shown(value))]
    #[non_exhaustive]
    Value {
        /// Kafka's key.
        key: &'static str,
        /// The value as given.
        value: String,
        /// The accepted values.
        expected: Expected,
    },
    /// Two settings contradict each other.
    #[error("`{key}` is above `{other}`")]
    #[non_exhaustive]
    Conflict {
        /// The key whose value is too large.
        key: &'static str,
        /// The key whose value is too small.
        other: &'static str,
    },
    /// Tiered storage and compaction are both enabled.
    #[error(
        "a log cannot be both tiered and compacted: `remote.storage.enable` is true and \
         `cleanup.policy` includes `compact`"
    )]
    TieredCompaction,
}

impl ConfigError {
    pub(super) fn unknown(key: &str) -> Self {
        Self::Unknown {
            key: key.into(),
            nearest: super::keys::nearest(key, super::LogConfig::KEYS),
        }
    }

    pub(crate) fn is_about(&self, name: &str) -> bool {
        match self {
            Self::Unknown { key, .. } | Self::Misspelled { key, .. } => key == name,
            Self::Value { key, .. } => *key == name,
            Self::Conflict { key, other } => [*key, *other].contains(&name),
            Self::TieredCompaction => name == "cleanup.policy",
        }
    }
}

/// The values that a setting accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expected {
    /// An integer in an inclusive range.
    #[non_exhaustive]
    Integer {
        /// The smallest value.
        min: i64,
        /// The largest value.
        max: i64,
    },
    /// A non-zero integer in an inclusive range.
    #[non_exhaustive]
    NonZeroInteger {
        /// The smallest value.
        min: i64,
        /// The largest value.
        max: i64,
    },
    /// A number from 0 to 1.
    Ratio,
    /// A number above 0.
    Positive,
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A comma-separated list of directories.
    Paths,
    /// A comma-separated list of these words.
    ListOf(&'static [&'static str]),
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer { min, max } => write!(f, "a whole number from {min} to {max}"),
            Self::NonZeroInteger { min, max } => {
                write!(f, "a whole number from {min} to {max} that is not 0")
            }
            Self::Ratio => f.write_str("a number from 0 to 1"),
            Self::Positive => f.write_str("a number above 0"),
            Self::Boolean => f.write_str("true or false"),
            Self::Paths => f.write_str("a comma-separated list of directories"),
            Self::OneOf(words) => write!(f, "one of {}", words.join(", ")),
            Self::ListOf(words) => write!(f, "a list of {}", words.join(", ")),
        }
    }
}

fn shown(value: &str) -> &str {
    if value.is_empty() { "empty" } else { value }
}

fn hint(nearest: Option<&str>) -> String {
    nearest.map(|key| format!(", did you mean `{key}`?")).unwrap_or_default()
}
