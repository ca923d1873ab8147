//! The topic config that Alluvium stores in a partition directory.

use std::path::Path;

use alluvium_recovery::{FileError, Properties, replace_file};
use alluvium_segment::{Io, files};

use super::{ConfigSource, NodeError, PartitionPath};
use crate::config::{DELETION_KEYS, LIMITS};
use crate::{CleanupPolicy, ConfigError, LogConfig};

/// Reads and writes `alluvium-config.properties`, which lets a log's config survive a restart.
///
/// The file has every value in effect, the keys that are overrides, and the defaults below them:
/// `docs/format/stored-config.md`. In a log directory, it holds a manager's defaults. Kafka ignores
/// it.
///
/// # Examples
///
/// ```
/// use alluvium_node::{LogConfig, StoredConfig};
/// use alluvium_segment::Io;
///
/// let dir = tempfile::tempdir()?;
/// let config = LogConfig::builder().retention_ms(None).build()?;
/// StoredConfig::write(&Io::new(), dir.path(), &config)?;
/// assert_eq!(StoredConfig::read(&Io::new(), dir.path())?, Some(config));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoredConfig;

impl StoredConfig {
    /// The name of the file in a partition directory.
    pub const FILE_NAME: &'static str = files::STORED_CONFIG;

    /// Returns whether a directory has the file.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        dir.join(Self::FILE_NAME).exists()
    }

    /// Returns whether `given` makes a choice about deletion or tiering, which must outlast its
    /// caller. A complete copy of Kafka's defaults makes none.
    #[must_use]
    pub fn is_needed_for(given: &LogConfig) -> bool {
        let defaults = LogConfig::default();
        let is_chosen = |key: &str| {
            if given.is_complete() {
                given.value(key) != defaults.value(key)
            } else {
                given.names(key)
            }
        };
        given.remote_storage() || DELETION_KEYS.into_iter().any(is_chosen)
    }

    /// Reads the config of a partition, or returns `None` if it has no such file.
    ///
    /// Keys added by later releases are ignored.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, truncated or has an invalid value. Defaults never replace
    /// a missing value that controls deletion.
    pub fn read(io: &Io, partition_dir: &Path) -> Result<Option<LogConfig>, NodeError> {
        let path = partition_dir.join(Self::FILE_NAME);
        let Some(stored) = Properties::read_optional(io, &path).map_err(NodeError::file)? else {
            return Ok(None);
        };
        if DELETION_KEYS.iter().chain(&[LAST_KEY]).any(|key| stored.value(key).is_none()) {
            return Err(NodeError::IncompleteConfig { path });
        }
        parse(&stored, partition_dir)
            .map(Some)
            .map_err(|source| NodeError::Config { origin: ConfigSource::Stored, source })
    }

    /// Reads the config of another partition of the same topic and log directory.
    ///
    /// # Errors
    ///
    /// Fails like [`read`](Self::read), or if the log directory cannot be listed.
    pub fn of_sibling(io: &Io, partition: &PartitionPath) -> Result<Option<LogConfig>, NodeError> {
        let siblings = partition.siblings_in(partition.log_dir())?;
        siblings.iter().find_map(|dir| Self::read(io, dir).transpose()).transpose()
    }

    /// Replaces the file atomically and durably, unless it already holds `config`.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the file cannot be written.
    pub fn write(io: &Io, partition_dir: &Path, config: &LogConfig) -> Result<(), FileError> {
        match Self::read(io, partition_dir) {
            Ok(Some(stored)) if Self::text(&stored) == Self::text(config) => return Ok(()),
            Err(NodeError::File { source }) if source.damage().is_none() => return Err(source),
            _ => {}
        }
        replace_file(io, &partition_dir.join(Self::FILE_NAME), Self::text(config).as_bytes())
    }

    /// Returns the content of the file.
    #[must_use]
    pub fn text(config: &LogConfig) -> String {
        let mut properties = Properties::new();
        for (key, value) in config.to_properties() {
            properties.set(key, value);
        }
        for key in config.inherited_limits() {
            properties.set(&inherited(key), "true");
        }
        let altered: Vec<_> = LIMITS.into_iter().filter(|key| config.is_altered(key)).collect();
        if !altered.is_empty() || config.followed_defaults().is_some() {
            properties.set(ALTERED, altered.join(","));
        }
        if let Some(defaults) = config.followed_defaults() {
            let keys: Vec<_> = config.overrides().into_keys().collect();
            properties.set(OVERRIDES, keys.join(","));
            properties.set(DETACHED, config.is_detached().to_string());
            for (key, value) in defaults.to_properties() {
                properties.set(&format!("{key}{DEFAULT}"), value);
                if let Some(floor) = config.floor(key) {
                    properties.set(&format!("{key}{FLOOR}"), floor);
                }
            }
        }
        properties.set(LAST_KEY, "1");
        properties.to_text()
    }
}

fn parse(stored: &Properties, dir: &Path) -> Result<LogConfig, ConfigError> {
    let with_suffix = |suffix: &str| {
        let pairs = stored.iter().filter_map(|(key, it)| Some((key.strip_suffix(suffix)?, it)));
        LogConfig::from_properties(pairs.filter(|(key, _)| LogConfig::is_topic_key(key)))
    };
    let lists =
        |list, key: &str| Some(stored.value(list)?.split([',', ' ', '\t']).any(|it| it == key));
    let has_overrides = stored.value(OVERRIDES).is_some();
    // Format 6 keeps every limit across an open with an empty config, and format 5 keeps none.
    let is_altered = |key: &str| lists(ALTERED, key).unwrap_or(has_overrides);
    let config = with_suffix("")?.complete().altering(is_altered);
    if !has_overrides {
        let is_marked =
            |key: &str| LIMITS.contains(&key) && stored.value(&inherited(key)).is_some();
        let floor = |key: &str| config.value(key).filter(|_| is_marked(key));
        return Ok(config.inheriting(is_marked).with_floors(floor));
    }
    let defaults = with_suffix(DEFAULT)?.complete();
    let is_detached = stored.value(DETACHED) == Some("true");
    let floors = if stored.value(ALTERED).is_none() && may_be_standalone(&defaults, dir) {
        // Both releases give a detached log the policy that a manager names.
        let policy =
            if is_detached { CleanupPolicy::COMPACT_AND_DELETE } else { defaults.cleanup_policy() };
        defaults.with_deletion(policy, defaults.retention_ms(), defaults.retention_bytes())
    } else {
        with_suffix(FLOOR)?
    };
    Ok(config
        .inheriting(|key| lists(OVERRIDES, key) == Some(false))
        .with_defaults(&defaults)
        .with_floors(|key| floors.value(key).filter(|_| floors.names(key)))
        .detached_if(is_detached))
}

/// Returns whether a standalone log can have written a format 6 file, which has no floors. Such a
/// log has a state file, and Kafka's defaults apart from those that it keeps.
fn may_be_standalone(defaults: &LogConfig, dir: &Path) -> bool {
    LogConfig::default().keeping(defaults) == defaults.keeping(defaults)
        && dir.join(files::LOG_STATE).exists()
}

const OVERRIDES: &str = "overrides";
const ALTERED: &str = "altered";
const DETACHED: &str = "detached";

/// The suffix of the key that holds a default.
const DEFAULT: &str = ".default";
/// The suffix of the key that holds a floor.
const FLOOR: &str = ".floor";

/// Returns the key that marks a limit as a copy of a default in format 5.
fn inherited(key: &str) -> String {
    format!("{key}.inherited")
}

/// Written last, so that a truncated file is detected.
const LAST_KEY: &str = "version";
