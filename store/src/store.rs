//! The store handle: opens, lists and deletes logs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::{Log as RawLog, LogConfig, ManagerError, NewLog, StartReport};
use alluvium_recovery::TopicPartition;
use alluvium_segment::validate_topic;

use crate::compaction::Attempts;
use crate::config::Config;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::limits::Limits;
use crate::log::{Log, LogState};
use crate::maintenance::free_space;
use crate::options::Options;
use crate::state_log::key;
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
    /// and `Storage` if the directory is unusable. A full disk is not.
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
    /// Fails like [`log`](Self::log), or with `InvalidInput` if the config is invalid. After an
    /// error, the previous config stays in effect and no log is created.
    pub fn log_with(&self, name: &str, config: Config) -> Result<Log> {
        let limits = config.limits;
        self.open_log(name, Some((config.build()?, limits)))
    }

    /// Opens a log if it exists. Creates nothing.
    ///
    /// # Errors
    ///
    /// Fails like [`log`](Self::log).
    #[doc(alias = "open_log", alias = "get_log")]
    pub fn existing_log(&self, name: &str) -> Result<Option<Log>> {
        self.check_name(name)?;
        self.engine.check_open()?;
        let (core, engine) = (&self.engine.core, Arc::clone(&self.engine));
        let mut logs = core.logs.lock();
        let state = core.load(&mut logs, name)?;
        match core.manager.log(&TopicPartition::new(name, 0)) {
            Err(ManagerError::Unknown { .. }) => Ok(None),
            Err(error) => Err(error.into()),
            Ok(raw) => Ok(state.map(|state| Log { raw, state, engine })),
        }
    }

    /// Returns the names of all logs, sorted, except those that failed to load.
    #[must_use]
    pub fn log_names(&self) -> Vec<String> {
        self.engine.core.logs.lock().keys().cloned().collect()
    }

    /// Deletes a log with its records, config and consumers, and frees its disk space.
    ///
    /// Remote segments, and files that a shortage leaves behind, are removed in the background.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if the log does not exist. After a shortage, the log is unchanged.
    pub fn delete_log(&self, name: &str) -> Result<()> {
        self.engine.check_open()?;
        self.check_name(name)?;
        let core = &self.engine.core;
        let _no_backup = core.backup_lock.read();
        let _no_deletion = core.deletion_lock.write();
        let mut logs = core.logs.lock();
        let no_round = core.rounds.running.lock();
        let (tiering, partition) = (self.engine.core.tiering(), TopicPartition::new(name, 0));
        core.reserve.retry_if_full(|| {
            let _catalog = tiering.map(|it| it.prepare_deletion(&partition)).transpose()?;
            Ok(core.manager.delete(&partition)?)
        })?;
        drop(no_round);
        // An atomic write to this log can be waiting for room in another.
        let active = core.manager.active_partitions();
        active
            .iter()
            .filter_map(|it| logs.get(it.topic()))
            .flatten()
            .for_each(|it| it.usage.wake());
        logs.remove(name).flatten().inspect(|it| it.usage.wake());
        core.forget_idle(name);
        core.state.log_deleted(name);
        self.engine.cleaner.clear_uncleanable(&partition);
        // The log is deleted regardless. The task board has any failure.
        drop(core.manager.remove_deleted_logs());
        // Creating a log with this name repeats it.
        drop(core.write_state(|entries| Ok(entries.removal(key::all(name)))));
        Ok(())
    }

    /// Runs the uploads, retention and compaction that are due, on the calling thread.
    ///
    /// Call this to free space at once, or in a process that exits before the background threads
    /// get to the work.
    ///
    /// # Errors
    ///
    /// Returns the first failure to upload, delete or compact a segment, after doing all other
    /// work. A log that the cleaner has given up on fails every call until it is repaired.
    pub fn run_maintenance(&self) -> Result<()> {
        let (engine, core) = (&self.engine, &self.engine.core);
        engine.check_open()?;
        let mut result = engine.core.tiering().map_or(Ok(()), Tiering::run);
        let no_backup = (core.backup_lock.read(), core.deletion_lock.read());
        // `tick` skips a log that a background thread is compacting.
        let paused = engine.cleaner.pause_threads();
        result = result.and(core.manager.remove_deleted_logs().map_err(Error::from));
        let logs = core.due_logs();
        for (log, state) in &logs {
            result = result.and(core.finish_interrupted(log, state));
            result =
                result.and(core.delete_acknowledged(log, state, 0)).and(core.retain(log, state));
        }
        result = result.and(core.shrink_state());
        for waiting in engine.cleaner.uncleanable().iter().filter(|it| it.shortage().is_some()) {
            engine.cleaner.clear_uncleanable(&waiting.partition);
        }
        // Each round compacts one log.
        let _rounds = logs.iter().take_while(|_| !engine.cleaner.tick().is_idle()).count();
        core.compact_with_reserve(&engine.cleaner, &mut Attempts::default());
        for (log, _) in &logs {
            result = result.and(free_space(log));
        }
        drop((paused, no_backup));
        engine.check_open()?;
        result?;
        engine.cleaner.uncleanable().into_iter().next().map_or(Ok(()), |it| {
            Err(Error::caused(format!("cannot compact log `{}`", it.partition.topic()), it.reason))
        })
    }

    /// Returns the canonical path of the store's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.engine.path
    }

    /// Returns what recovery repaired, quarantined or could not load when the store was opened.
    ///
    /// In a store with more than 16 logs, one whose files are unchanged is loaded on first use. Its
    /// entry here is empty.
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
    /// Returns `Storage` if a flush fails. Dropping the store can only log such an error. A
    /// shortage is no error once the records are durable, but makes the next open run recovery.
    pub fn close(self) -> Result<()> {
        self.engine.stop()
    }

    fn open_log(&self, name: &str, config: Option<(LogConfig, Limits)>) -> Result<Log> {
        self.check_name(name)?;
        self.engine.check_open()?;
        let (core, partition) = (&self.engine.core, TopicPartition::new(name, 0));
        let mut logs = core.logs.lock();
        let state = core.load(&mut logs, name)?;
        let (has_bucket, existing) =
            (self.engine.core.tiering().is_some(), core.manager.log(&partition).ok());
        let configure = |(config, limits): (LogConfig, Limits)| match limits.cap {
            None => Ok((tiering::configure(config, has_bucket, existing.as_ref())?, limits)),
            Some(_) if existing.as_ref().is_some_and(|it| it.config().remote_storage()) => {
                Err(Error::invalid(format!("log `{name}` is tiered, and cannot have `max_bytes`")))
            }
            Some(_) => Ok((config, limits)),
        };
        let config = config.map(configure).transpose()?;
        if let Some(state) = &state {
            let raw = core.manager.get_or_create(&partition, &NewLog::new())?;
            if let Some((config, limits)) = config {
                let _trimming = state.trimming.lock();
                if !limits.is_queue {
                    core.store_queue_start(state)?;
                }
                // A shorter retention is a way out of a full disk.
                let set = || core.reserve.retry_if_full(|| self.set_config(name, &raw, &config));
                self.with_limits(name, limits, set)?;
                // A new cap may have room for the key indexes.
                let is_same = state.usage.limits() == limits;
                *state.keys.is_evicted.lock() &= is_same;
                state.usage.set_limits(limits);
                state.config_changed();
                core.touch(state);
            }
            return Ok(Log { raw, state: Arc::clone(state), engine: Arc::clone(&self.engine) });
        }
        // On a case-insensitive file system, both logs would share one directory.
        if let Some(other) = other_case(&logs, name) {
            let message = format!("log name `{name}` differs from `{other}` only by case");
            return Err(Error::invalid(message));
        }
        let default = || configure((Config::new().build()?, Limits::default()));
        let (config, limits) = config.map_or_else(default, Ok)?;
        if !self.path().join(partition.to_string()).try_exists()? {
            // The entries of a deleted log must not return after a crash.
            core.commit_state(|entries| Ok(entries.removal(key::all(name))))?;
        }
        let (raw, state) =
            self.with_limits(name, limits, || self.create_log(&partition, &config))?;
        let state = Arc::new(state);
        logs.insert(name.to_owned(), Some(Arc::clone(&state)));
        core.reserve.set_log_count(logs.len());
        Ok(Log { raw, state, engine: Arc::clone(&self.engine) })
    }

    /// Stores a log's limits, and restores the previous ones if `apply` then fails.
    fn with_limits<T>(
        &self,
        name: &str,
        limits: Limits,
        apply: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let core = &self.engine.core;
        let before = Limits::read(&core.state.entries(), name);
        if before == limits {
            return apply();
        }
        let store = |limits: Limits| core.commit_state(|it| Ok(limits.changes(it, name)));
        store(limits)?;
        apply().inspect_err(|_| drop(store(before)))
    }

    fn create_log(
        &self,
        partition: &TopicPartition,
        config: &LogConfig,
    ) -> Result<(RawLog, LogState)> {
        let core = &self.engine.core;
        // Set first, so that it applies to the first segment. Creating the log stores it.
        core.manager.commit_topic_config(partition.topic(), config.clone())?;
        let raw = core.manager.get_or_create(partition, &NewLog::new())?;
        if let Some(tiering) = self.engine.core.tiering() {
            tiering.attach_new(partition, &raw);
        }
        Ok((raw.clone(), LogState::recover(core, &raw, partition.topic())?))
    }

    fn set_config(&self, name: &str, log: &RawLog, config: &LogConfig) -> Result<()> {
        let tiering = self.engine.core.tiering();
        let _catalog = tiering.map(|it| it.prepare_config(log, config)).transpose()?;
        Ok(self.engine.core.manager.commit_topic_config(name, config.clone())?)
    }

    fn check_name(&self, name: &str) -> Result<()> {
        if self.engine.core.state.reserves(name) {
            return Err(Error::invalid(format!("log name `{name}` is reserved for the store")));
        }
        Ok(validate_topic(name)?)
    }
}

/// Returns a key that equals `name` but for case. Follows only the spellings that some key starts
/// with, so that the time does not grow with the number of logs.
fn other_case<T>(logs: &BTreeMap<String, T>, name: &str) -> Option<String> {
    let mut prefixes = vec![String::new()];
    for letter in name.chars() {
        let cases = BTreeSet::from([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
        let longer =
            prefixes.iter().flat_map(|it| cases.iter().map(move |case| format!("{it}{case}")));
        let is_used = |prefix: &String| {
            logs.range::<String, _>(prefix..).next().is_some_and(|(key, _)| key.starts_with(prefix))
        };
        prefixes = longer.filter(is_used).collect();
    }
    prefixes.into_iter().find(|spelling| logs.contains_key(spelling))
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("path", &self.path()).finish_non_exhaustive()
    }
}
