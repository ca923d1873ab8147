//! The file with a partition's own keys, or with a manager's defaults.

mod version1;

use std::path::Path;

use alluvium_recovery::{FileError, Properties, replace_file};
use alluvium_segment::{Io, files};

use super::{ConfigSource, NodeError, checksum};
use crate::config::{COMPACTION_TIMES, DELETION_KEYS, POLICY};
use crate::{ConfigError, LogConfig};

const CHECKSUM: &str = "checksum";
const UNNAMED: &str = "unnamed";
/// Written last, so that a truncated file is detected.
const VERSION: &str = "version";

/// Reads and writes `alluvium-config.properties`, which lets a log's config survive a restart.
///
/// The file has the log's own keys and a checksum: `docs/format/stored-config.md`. In a log
/// directory, it has a manager's defaults. Kafka ignores it.
///
/// # Examples
///
/// ```
/// use alluvium_node::{LogConfig, StoredConfig};
/// use alluvium_segment::Io;
///
/// let dir = tempfile::tempdir()?;
/// let config = LogConfig::builder().retention_ms(Some(3_600_000)).build()?;
/// StoredConfig::write(&Io::new(), dir.path(), &config)?;
/// assert_eq!(StoredConfig::read(&Io::new(), dir.path())?, Some(config));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoredConfig;

/// The content of the file in a log directory.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordedDefaults {
    pub(super) keys: LogConfig,
    /// The keys that an earlier manager named, and whose default would delete other records.
    pub(super) unnamed: Vec<&'static str>,
    /// Whether `keys` were all named, and every partition has a file. Version 1 shows neither.
    pub(super) is_current: bool,
}

impl StoredConfig {
    /// The name of the file in a partition directory.
    pub const FILE_NAME: &'static str = files::STORED_CONFIG;

    /// Returns whether a directory has the file.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        dir.join(Self::FILE_NAME).exists()
    }

    /// Reads the own keys of a partition, or returns `None` if it has no such file.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or truncated, fails its checksum or has an invalid key.
    pub fn read(io: &Io, partition_dir: &Path) -> Result<Option<LogConfig>, NodeError> {
        let keys = match read(io, partition_dir)? {
            None => return Ok(None),
            Some(file) if is_current(&file) => parse(&file),
            Some(file) => {
                let log_dir = partition_dir.parent().unwrap_or(partition_dir);
                // The node reports an unreadable record. Without one, more keys keep their values.
                let recorded = RecordedDefaults::read(io, log_dir).ok().flatten();
                let has_state = partition_dir.join(files::LOG_STATE).exists();
                version1::migrate(&file, &recorded.unwrap_or_default().keys, has_state)
            }
        };
        keys.map(Some).map_err(invalid)
    }

    /// Atomically and durably stores the [overrides](LogConfig::overrides) of `config`, unless the
    /// file already holds them.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the file cannot be written.
    pub fn write(io: &Io, partition_dir: &Path, config: &LogConfig) -> Result<(), FileError> {
        write(io, partition_dir, &Self::text(config))
    }

    /// Returns the content of the file.
    #[must_use]
    pub fn text(config: &LogConfig) -> String {
        encode(config, &[])
    }
}

impl RecordedDefaults {
    pub(super) fn read(io: &Io, log_dir: &Path) -> Result<Option<Self>, NodeError> {
        let Some(file) = read(io, log_dir)? else { return Ok(None) };
        let is_current = is_current(&file);
        let keys = if is_current { parse(&file) } else { version1::values(&file, "") };
        let listed = file.value(UNNAMED).unwrap_or_default();
        let unnamed = DELETION_KEYS.into_iter().filter(|key| listed.contains(key)).collect();
        Ok(Some(Self { keys: keys.map_err(invalid)?, unnamed, is_current }))
    }

    pub(super) fn write(&self, io: &Io, log_dir: &Path) -> Result<(), FileError> {
        write(io, log_dir, &encode(&self.keys, &self.unnamed))
    }

    /// Returns the keys that a manager must go on naming. A retention limit is not among them,
    /// because its default deletes nothing.
    pub(super) fn required_keys(&self) -> impl Iterator<Item = &'static str> {
        protective_keys(&self.keys).chain(self.unnamed.iter().copied())
    }
}

/// Returns the keys whose default would delete a record that `config` keeps, or stop compaction.
fn protective_keys(config: &LogConfig) -> impl Iterator<Item = &'static str> + use<> {
    let default = LogConfig::default();
    let [tombstones, lag] = COMPACTION_TIMES;
    let keys = [
        (config.cleanup_policy() != default.cleanup_policy()).then_some(POLICY),
        (config.delete_retention_ms() > default.delete_retention_ms()).then_some(tombstones),
        (config.min_compaction_lag_ms() > default.min_compaction_lag_ms()).then_some(lag),
    ];
    keys.into_iter().flatten()
}

/// Reads a whole file of a known version.
fn read(io: &Io, dir: &Path) -> Result<Option<Properties>, NodeError> {
    let path = dir.join(StoredConfig::FILE_NAME);
    let Some(file) = Properties::read_optional(io, &path).map_err(NodeError::file)? else {
        return Ok(None);
    };
    checksum::verify(CHECKSUM, &file, &path)?;
    let is_version1 = file.value(VERSION).map(str::trim) == Some("1")
        && DELETION_KEYS.iter().all(|key| file.value(key).is_some());
    if is_version1 || is_current(&file) {
        Ok(Some(file))
    } else {
        Err(NodeError::IncompleteConfig { path })
    }
}

fn is_current(file: &Properties) -> bool {
    file.value(VERSION).map(str::trim) == Some("2")
}

fn parse(file: &Properties) -> Result<LogConfig, ConfigError> {
    // Under a valid checksum, an unknown key is a later release's. Otherwise it is a typo.
    let is_read = |key: &str| match file.value(CHECKSUM) {
        Some(_) => LogConfig::is_topic_key(key),
        None => key != VERSION && key != UNNAMED,
    };
    LogConfig::from_properties(file.iter().filter(|it| is_read(it.0)))
}

fn encode(config: &LogConfig, unnamed: &[&str]) -> String {
    let keys = config.overrides();
    let unnamed = unnamed.join(",");
    let mut entries: Vec<_> = keys.iter().map(|(key, value)| (*key, value.as_str())).collect();
    entries.extend((!unnamed.is_empty()).then_some((UNNAMED, &*unnamed)));
    entries.push((VERSION, "2"));
    checksum::encode(CHECKSUM, &entries)
}

fn write(io: &Io, dir: &Path, text: &str) -> Result<(), FileError> {
    let path = dir.join(StoredConfig::FILE_NAME);
    match Properties::read_optional(io, &path) {
        Ok(Some(stored)) if stored.to_text() == text => Ok(()),
        Err(error) if error.damage().is_none() => Err(error),
        _ => replace_file(io, &path, text.as_bytes()),
    }
}

const fn invalid(source: ConfigError) -> NodeError {
    NodeError::Config { origin: ConfigSource::Stored, source }
}
