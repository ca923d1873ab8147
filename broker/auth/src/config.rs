//! The security configs of one listener.

use std::collections::BTreeMap;
use std::fmt;

/// The configs that apply to one listener, without their `listener.name.NAME.` prefix.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Config(BTreeMap<String, String>);

impl Config {
    /// Returns a value, even if it is empty.
    #[must_use]
    pub fn raw(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Returns a value unless it is empty.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.raw(key).filter(|value| !value.is_empty())
    }

    /// Sets a value.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<String>) -> Self {
        self.0.insert(key.to_owned(), value.into());
        self
    }

    /// Removes the keys that do not start with `prefix`.
    #[must_use]
    pub fn only(mut self, prefix: &str) -> Self {
        self.0.retain(|key, _| key.starts_with(prefix));
        self
    }

    /// Returns the items of a comma-separated value.
    pub fn list(&self, key: &str) -> impl Iterator<Item = &str> {
        self.raw(key).unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty())
    }
}

/// Of a repeated key, the last value counts.
impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Config {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// A config that is invalid, or names a file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}`: {reason}")]
#[non_exhaustive]
pub struct ConfigError {
    /// Kafka's key, without a listener prefix.
    pub key: String,
    /// The cause and the next step.
    pub reason: String,
}

impl ConfigError {
    /// Creates an error. `reason` must not quote a secret.
    pub fn new(key: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self { key: key.into(), reason: reason.to_string() }
    }
}
