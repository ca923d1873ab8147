//! The store handle: opens, lists and deletes logs.

use std::collections::btree_map::Entry;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::Outcome;
use alluvium_log_manager::{LogConfig, NewLog, StartReport};
use alluvium_recovery::TopicPartition;
use alluvium_segment::validate_topic;
use parking_lot::Mutex;

use crate::config::Config;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Log;
use crate::options::Options;
use crate::producers::ProducerPool;
use crate::tiering::{self, Tiering};

/// A directory of named logs. Flushing, retention and compaction run in the background.
///
/// Clones are cheap and share the store. It closes when the last handle is dropped; logs,
/// iterators and transactions count as handles.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Config, Store};
///
/// let dir = tempfile::tempdir()?;
/// let store = Store::open(&dir)?;
/// let events = store.log("events")?;
/// let users = store.log_with("users", Config::compacted())?;
/// assert_eq!(store.log_names(), ["events", "users"]);
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone)]
pub struct Store {
    pub(crate) engine: Arc<Engine>,
}

impl Options {
    /// Opens or creates a store with these options.
    ///
    /// # Errors
    ///
    /// See [`Store::open`].
    pub fn open(&self, path: impl AsRef<Path>) -> Result<Store> {
        Ok(Store { engine: Arc::new(Engine::start(path.as_ref(), self)?) })
    }
}

impl Store {
    /// Opens or creates the store in `path`. After a crash, recovers its logs and aborts open
    /// transactions.
    ///
    /// # Errors
    ///
    /// Returns `Locked` if the store is already open, `InvalidInput` for a Kafka broker's
    /// directory or one with a foreign subdirectory named like a partition, such as `reports-2024`,
    /// and `Storage` if the directory is unusable.
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        Self::options().open(path)
    }

    /// Returns the default options, to customize before opening a store.
    pub fn options() -> Options {
        Options::default()
    }

    /// Opens a log with its stored config, or creates one that keeps every record.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` unless `name` is a Kafka topic name: 1 to 249 ASCII letters, digits,
    /// `.`, `_` or `-`. Names must differ by more than case. Fails if the log cannot be loaded.
    pub fn log(&self, name: &str) -> Result<Log> {
        self.open_log(name, None)
    }

    /// Opens or creates a log, and replaces its whole stored config with `config`.
    ///
    /// The config also applies to existing records and to handles that are already open.
    ///
    /// # Errors
    ///
    /// Fails like [`log`](Self::log), or with `InvalidInput` if the config is invalid.
    pub fn log_with(&self, name: &str, config: Config) -> Result<Log> {
        self.open_log(name, Some(config.build()?))
    }

    /// Returns the names of all loaded logs, sorted.
    #[must_use]
    pub fn log_names(&self) -> Vec<String> {
        self.engine.logs.lock().keys().cloned().collect()
    }

    /// Deletes a log with its records and config. Its files are removed after one minute, or when
    /// the store is next opened. Its remote segments are removed in the background.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if the log does not exist.
    pub fn delete_log(&self, name: &str) -> Result<()> {
        self.engine.check_open()?;
        let _no_backup = self.engine.deletion_lock.lock();
        let mut logs = self.engine.logs.lock();
        let (tiering, partition) = (self.engine.tiering.as_ref(), TopicPartition::new(name, 0));
        let _catalog = tiering.map(|it| it.prepare_deletion(&partition)).transpose()?;
        self.engine.manager.delete(&partition)?;
        logs.remove(name);
        Ok(())
    }

    /// Runs the uploads, retention and compaction that are due, on the calling thread.
    ///
    /// This is only needed in a process that exits before the background threads get to the work.
    ///
    /// # Errors
    ///
    /// Returns the first failure to upload, delete or compact a segment.
    pub fn run_maintenance(&self) -> Result<()> {
        let engine = &self.engine;
        engine.check_open()?;
        let uploaded = engine.tiering.as_ref().map_or(Ok(()), Tiering::run);
        let _no_backup = engine.deletion_lock.lock();
        // Cancel background compaction, because `tick` skips a log that is being compacted.
        engine.cleaner.stop();
        let result = engine.manager.partitions().iter().try_for_each(|partition| {
            engine.manager.log(partition)?.delete_old_segments()?;
            match engine.cleaner.tick().outcome {
                Outcome::Failed(error) | Outcome::DiskFailed(error) => {
                    Err(Error::new(ErrorKind::Storage, error))
                }
                _ => Ok(()),
            }
        });
        engine.cleaner.start_threads()?;
        uploaded.and(result)
    }

    /// Returns the canonical path of the store's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.engine.path
    }

    /// Returns what recovery repaired, quarantined or could not load when the store was opened.
    #[must_use]
    pub fn recovery_report(&self) -> &StartReport {
        &self.engine.report
    }

    /// Flushes and closes all logs, and ends their tails.
    ///
    /// Remaining handles fail with `Closed`. Drop all logs and iterators before reopening the
    /// store, because they keep the directory locked.
    ///
    /// # Errors
    ///
    /// Returns `Storage` if a flush fails. Dropping the store can only log such an error.
    pub fn close(self) -> Result<()> {
        self.engine.stop()
    }

    fn open_log(&self, name: &str, config: Option<LogConfig>) -> Result<Log> {
        validate_topic(name)?;
        self.engine.check_open()?;
        let (manager, partition) = (&self.engine.manager, TopicPartition::new(name, 0));
        let mut logs = self.engine.logs.lock();
        let (tiering, existing) = (self.engine.tiering.as_ref(), manager.log(&partition).ok());
        let configure = |config| tiering::configure(config, tiering.is_some(), existing.as_ref());
        let mut config = config.map(configure).transpose()?;
        if !logs.contains_key(name) {
            // On a case-insensitive file system, both logs would share one directory.
            if let Some(other) = logs.keys().find(|other| other.eq_ignore_ascii_case(name)) {
                let message = format!("log name `{name}` differs from `{other}` only by case");
                return Err(Error::invalid(message));
            }
            // Set first, so that it applies to the first segment.
            let default = configure(Config::new().build()?)?;
            manager.set_topic_config(name, config.get_or_insert(default).clone());
        }
        let raw = manager.get_or_create(&partition, &NewLog::new())?;
        if let Some(config) = config {
            let _catalog = tiering.map(|it| it.prepare_config(&raw, &config)).transpose()?;
            manager.try_set_topic_config(name, config)?;
        }
        let producers = match logs.entry(name.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(Arc::new(Mutex::new(ProducerPool::recover(&raw)?)))
            }
        };
        Ok(Log { raw, producers: Arc::clone(producers), engine: Arc::clone(&self.engine) })
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("path", &self.path()).finish_non_exhaustive()
    }
}
