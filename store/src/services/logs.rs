//! Creates, configures and deletes logs.

use std::sync::Arc;

use alluvium_log_manager::{Log as RawLog, LogConfig, ManagerError, NewLog};
use alluvium_recovery::TopicPartition;
use alluvium_segment::validate_topic;

use super::engine::Engine;
use crate::disk::entries::key;
use crate::disk::{create_partition, tiering};
use crate::log::OpenLog;
use crate::values::config::Config;
use crate::values::error::{Error, Result};
use crate::values::limits::Limits;

impl Engine {
    /// See [`Store::existing_log`](crate::Store::existing_log).
    pub(crate) fn existing_log(&self, name: &str) -> Result<Option<Arc<OpenLog>>> {
        self.check_name(name)?;
        self.check_open()?;
        let disk = &self.disk;
        let mut logs = self.logs.lock();
        let loaded = logs.load(name)?;
        match disk.manager.log(&TopicPartition::new(name, 0)) {
            Err(ManagerError::Unknown { .. }) => Ok(None),
            Err(error) => Err(error.into()),
            Ok(_) => Ok(loaded),
        }
    }

    /// See [`Store::delete_log`](crate::Store::delete_log).
    pub(crate) fn delete_log(&self, name: &str) -> Result<()> {
        self.check_open()?;
        self.check_name(name)?;
        let disk = &self.disk;
        let _no_backup = disk.deletions.exclude_backup();
        let _no_deletion = disk.deletions.exclude_deletions();
        let mut logs = self.logs.lock();
        let no_round = self.rounds.exclude();
        let (tiering, partition) = (self.disk.tiering(), TopicPartition::new(name, 0));
        disk.reserve.retry_if_full(|| {
            let _catalog = tiering.map(|it| it.prepare_deletion(&partition)).transpose()?;
            Ok(disk.manager.delete(&partition)?)
        })?;
        drop(no_round);
        logs.remove(name);
        disk.state.log_deleted(name);
        self.maintenance.cleaner.clear_uncleanable(&partition);
        // The log is deleted regardless. The task board has any failure.
        drop(disk.manager.hosting().remove_deleted_logs());
        // Creating a log with this name repeats it.
        drop(disk.write_state(|entries| Ok(entries.removal(key::all(name)))));
        Ok(())
    }

    pub(crate) fn open_log(
        &self,
        name: &str,
        config: Option<(LogConfig, Limits)>,
    ) -> Result<Arc<OpenLog>> {
        self.check_name(name)?;
        self.check_open()?;
        let (disk, partition) = (&self.disk, TopicPartition::new(name, 0));
        let mut logs = self.logs.lock();
        let loaded = logs.load(name)?;
        let (has_bucket, existing) =
            (self.disk.tiering().is_some(), disk.manager.log(&partition).ok());
        let configure = |(config, limits): (LogConfig, Limits)| match limits.cap {
            None => Ok((tiering::configure(config, has_bucket, existing.as_ref())?, limits)),
            Some(_) if existing.as_ref().is_some_and(|it| it.config().remote_storage()) => {
                Err(Error::invalid(format!("log `{name}` is tiered, and cannot have `max_bytes`")))
            }
            Some(_) => Ok((config, limits)),
        };
        let config = config.map(configure).transpose()?;
        if let Some(log) = loaded {
            let raw = disk.manager.get_or_create(&partition, &NewLog::new())?;
            if let Some((config, limits)) = config {
                // A shorter retention is a way out of a full disk.
                let set = || disk.reserve.retry_if_full(|| self.set_config(name, &raw, &config));
                let is_changed = raw.config() != config;
                log.reconfigure(limits, || self.with_limits(name, limits, set))?;
                if is_changed {
                    self.maintenance.cleaner.clear_uncleanable(&partition);
                }
            }
            return Ok(log);
        }
        // On a case-insensitive file system, both logs would share one directory.
        if let Some(other) = logs.other_case(name) {
            let message = format!("log name `{name}` differs from `{other}` only by case");
            return Err(Error::invalid(message));
        }
        let default = || configure((Config::new().build()?, Limits::default()));
        let (config, limits) = config.map_or_else(default, Ok)?;
        if !self.path.join(partition.to_string()).try_exists()? {
            // The entries of a deleted log must not return after a crash.
            disk.commit_state(|entries| Ok(entries.removal(key::all(name))))?;
        }
        self.with_limits(name, limits, || logs.add(name, self.create_log(&partition, &config)?))
    }

    /// Stores a log's limits, and restores the previous ones if `apply` then fails.
    fn with_limits<T>(
        &self,
        name: &str,
        limits: Limits,
        apply: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let disk = &self.disk;
        let before = Limits::read(&disk.state.entries(), name);
        if before == limits {
            return apply();
        }
        let store = |limits: Limits| disk.commit_state(|it| Ok(limits.changes(it, name)));
        store(limits)?;
        apply().inspect_err(|_| drop(store(before)))
    }

    fn create_log(&self, partition: &TopicPartition, config: &LogConfig) -> Result<RawLog> {
        let raw = create_partition(&self.disk.manager, partition, config.clone())?;
        if let Some(tiering) = self.disk.tiering() {
            tiering.attach_new(partition, &raw);
        }
        Ok(raw)
    }

    fn set_config(&self, name: &str, log: &RawLog, config: &LogConfig) -> Result<()> {
        let tiering = self.disk.tiering();
        let _catalog = tiering.map(|it| it.prepare_config(log, config)).transpose()?;
        Ok(self.disk.manager.hosting().commit_topic_config(name, config.clone())?)
    }

    fn check_name(&self, name: &str) -> Result<()> {
        if self.disk.state.reserves(name) {
            return Err(Error::invalid(format!("log name `{name}` is reserved for the store")));
        }
        Ok(validate_topic(name)?)
    }
}
