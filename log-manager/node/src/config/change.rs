//! The argument of the calls that alter a config.

use super::{ConfigError, LogConfig};

/// A change to a log's config: pairs of a key and a value, or a [`LogConfig`].
///
/// A value of `None` returns its key to the default. A typed config sets the keys that it names. If
/// it names none, it resets the log to its manager's defaults. A standalone log then returns to
/// Kafka's, except where they would delete more.
pub trait ConfigChange {
    /// Returns the keys to set, or `None` if nothing changes.
    ///
    /// # Errors
    ///
    /// Fails for an unknown key or an invalid value, or if `defaults` fails.
    fn into_config<E: From<ConfigError>>(
        self,
        defaults: impl FnOnce() -> Result<LogConfig, E>,
    ) -> Result<Option<LogConfig>, E>;
}

impl ConfigChange for LogConfig {
    fn into_config<E>(self, _: impl FnOnce() -> Result<Self, E>) -> Result<Option<Self>, E> {
        Ok(Some(self))
    }
}

impl<'a, I: IntoIterator<Item = (&'a str, Option<&'a str>)>> ConfigChange for I {
    fn into_config<E: From<ConfigError>>(
        self,
        defaults: impl FnOnce() -> Result<LogConfig, E>,
    ) -> Result<Option<LogConfig>, E> {
        Ok(Some(LogConfig::from_changes(self, &defaults()?)?).filter(|it| !it.is_empty()))
    }
}
