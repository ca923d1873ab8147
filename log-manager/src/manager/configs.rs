//! Resolves the config of each log, and stores the configs that the caller passes.

mod storing;
mod topics;

use crate::lifecycle::ManagerHosting;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::hosting;
use alluvium_log::{Log, LogError};
use alluvium_node::{
    ConfigChange, LogConfig, NodeError, PartitionPath, StoredConfig, TopicConfig, UnknownConfig,
};
use alluvium_platform::Shortage;
use alluvium_recovery::TopicPartition;

pub(super) use self::topics::Topics;
use super::data_dir::DataDir;
use super::scope::Scope;
use super::{Hosted, LogManager, ManagerError, Shared, StartReport};

impl LogManager {
    /// Sets and unsets single keys of a topic, like Kafka's `IncrementalAlterConfigs`.
    ///
    /// Every other key keeps its value. The change applies to existing and future partitions. It is
    /// stored in each partition directory, so create a partition before stopping.
    ///
    /// # Errors
    ///
    /// Returns `Config`, and changes nothing, for an unknown key or an invalid value. Returns
    /// `Stopped` after shutdown. After `File`, the config is in effect regardless, and each tick
    /// and the shutdown retry the write.
    pub fn alter_topic_config(
        &self,
        topic: &str,
        change: impl ConfigChange,
    ) -> Result<(), ManagerError> {
        let shared = &*self.shared;
        let config =
            change.into_config(|| Ok::<_, ManagerError>(shared.node.topic_defaults(topic)))?;
        config.map_or_else(|| shared.check_running(), |it| shared.set_topic_config(topic, it))
    }

    /// Returns why a partition's topic config could not be determined, if that is the case.
    ///
    /// Retention and compaction skip such a log until
    /// [`alter_topic_config`](Self::alter_topic_config) sets its `cleanup.policy`. Until then, its
    /// other keys apply but are not stored.
    #[must_use]
    pub fn unknown_config(&self, partition: &TopicPartition) -> Option<UnknownConfig> {
        self.shared.unknown_configs.get(partition).map(|reason| reason.clone())
    }
}

impl ManagerHosting<'_> {
    /// Like [`alter_topic_config`](LogManager::alter_topic_config), but applies the config only
    /// once it is stored.
    ///
    /// # Errors
    ///
    /// Returns `Stopped` after shutdown, or `File` if a write fails. The previous config then stays
    /// in effect, and is restored in the partitions that were already written.
    pub fn commit_topic_config(self, topic: &str, config: LogConfig) -> Result<(), ManagerError> {
        let shared = &*self.manager.shared;
        shared.check_running()?;
        shared.load_deferred_topic(topic)?;
        let _configuring = shared.configuring.lock(Scope::topic(topic));
        let (given, updates) = shared.plan_change(topic, config)?;
        let known: Vec<_> = updates.iter().filter(|it| it.is_known).collect();
        for (count, Update { log, config, .. }) in known.iter().enumerate() {
            if let Err(error) = shared.store_config(log, config) {
                // Only a failed fsync of the directory leaves the new file in place.
                let is_written = matches!(&error, ManagerError::File { source }
                    if source.path() == log.dir().path());
                for Update { log, .. } in &known[..count + usize::from(is_written)] {
                    warn_unstored(shared.store_config(log, &log.config()));
                }
                return Err(error);
            }
        }
        shared.topics.write().set_named(topic, Some(given));
        updates.iter().try_for_each(|it| shared.put_in_effect(it))
    }
}

/// The config that a log is about to get.
struct Update {
    partition: TopicPartition,
    log: Log,
    config: LogConfig,
    /// `false` while cleanup stays suspended. Storing the config would make that permanent.
    is_known: bool,
}

impl Update {
    fn new(partition: &TopicPartition, log: &Log, config: LogConfig, is_known: bool) -> Self {
        let config = log.hosting().unhosted().hosting().effective_config(config);
        Self { partition: partition.clone(), log: log.clone(), config, is_known }
    }
}

impl Shared {
    pub(super) fn set_topic_config(
        &self,
        topic: &str,
        config: LogConfig,
    ) -> Result<(), ManagerError> {
        self.check_running()?;
        self.load_deferred_topic(topic)?;
        // Held until all logs have the config, so that concurrent changes apply in one order.
        let configuring = self.configuring.lock(Scope::topic(topic));
        let (given, updates) = self.plan_change(topic, config)?;
        self.topics.write().set_named(topic, Some(given));
        let applied = first_error(updates.iter().map(|it| self.put_in_effect(it)));
        drop(configuring);
        let known = updates.iter().filter(|it| it.is_known);
        applied.and(first_error(known.map(|it| self.store_latest(&it.partition, &it.log))))
    }

    /// Stores the config that is in effect, unless the log has been removed. Locks only its
    /// partition, so that the topic's partitions on other disks can be created and deleted.
    fn store_latest(&self, partition: &TopicPartition, log: &Log) -> Result<(), ManagerError> {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        let is_same = |it: &Hosted| Arc::ptr_eq(it.log.dir(), log.dir());
        if [&self.futures, &self.logs]
            .iter()
            .any(|map| map.get(partition).is_some_and(|it| is_same(&it)))
        {
            return self.store_config(log, &log.config());
        }
        self.check_running()?;
        self.offline.get(partition).map_or(Ok(()), |dir| Err(dir.offline()))
    }

    /// Returns the config that a change of its topic would give `log`, if the change is valid.
    pub(super) fn predict_config(
        &self,
        topic: &str,
        log: &Log,
        config: LogConfig,
    ) -> Option<LogConfig> {
        let (_, updates) = self.plan_change(topic, config).ok()?;
        Some(updates.into_iter().find(|it| Arc::ptr_eq(it.log.dir(), log.dir()))?.config)
    }

    /// Validates a change. Returns all of the topic's named keys, and the config of each log.
    #[expect(clippy::needless_pass_by_value, reason = "the public calls take it by value")]
    fn plan_change(
        &self,
        topic: &str,
        config: LogConfig,
    ) -> Result<(LogConfig, Vec<Update>), ManagerError> {
        let config = config.as_change_of(&config);
        let named = self.topics.read().named(topic).cloned();
        let given = match &named {
            _ if config.is_reset(&self.config.log_defaults()) => {
                self.node.topic_defaults(topic).as_reset()
            }
            Some(earlier) => config.layered_over(earlier)?,
            None => config,
        };
        let logs = self.logs_of(topic);
        if logs.is_empty() && !given.is_complete() {
            let given = self.node.without_lag_conflict(given.clone());
            let defaults = self.node.new_topic_defaults(topic);
            given.layered_over(&defaults.unwrap_or_else(|| self.node.topic_defaults(topic)))?;
        }
        let updates = logs.iter().map(|(partition, log)| self.plan(partition, log, &given));
        let updates = updates.collect::<Result<_, _>>()?;
        Ok((given, updates))
    }

    fn plan(
        &self,
        partition: &TopicPartition,
        log: &Log,
        given: &LogConfig,
    ) -> Result<Update, ManagerError> {
        let (config, is_known) =
            if self.unknown_configs.contains_key(partition) && !given.is_complete() {
                let found = self.find_config(partition, &log.dir().path());
                let found = found.map_err(|it| log_failed(log, it))?.with_keys(given)?;
                (found.config().clone(), found.unknown().is_none())
            } else {
                (given.layered_over(&log.config())?.complete(), true)
            };
        Ok(Update::new(partition, log, config, is_known))
    }

    fn apply(&self, update: &Update) -> Result<(), ManagerError> {
        self.put_in_effect(update)?;
        if update.is_known { self.store_config(&update.log, &update.config) } else { Ok(()) }
    }

    fn put_in_effect(&self, update: &Update) -> Result<(), ManagerError> {
        let Update { partition, log, config, is_known } = update;
        log.hosting().unhosted().alter_config(config.clone()).map_err(|it| log_failed(log, it))?;
        self.unknown_configs.remove_if(partition, |_, _| *is_known);
        self.activity.activate(partition);
        Ok(())
    }

    /// Returns the config to open the log in `path` with: the node's, with the caller's keys.
    pub(super) fn resolve_config(
        &self,
        partition: &TopicPartition,
        path: &Path,
    ) -> Result<LogConfig, LogError> {
        let topic = partition.topic();
        let named = self.topics.read().named(topic).cloned();
        let mut given = named.clone().unwrap_or_default();
        if given.is_complete() && !self.detects_tiering {
            return Ok(given);
        }
        if self.stores_configs || !given.is_complete() {
            let prepared =
                self.node.prepare_partition(self.pool.io(), &PartitionPath::listed(path.into()));
            prepared.map_err(|error| node_failed(path, error))?;
        }
        let found = self.find_config(partition, path)?;
        if found.unknown().is_none() {
            if StoredConfig::exists(path) {
                let mut topics = self.topics.write();
                let topic = topics.entry(topic);
                topic.stored = Some(found.deletion_config());
                topic.is_outdated |= found.is_outdated();
            }
            if found.deletion_config() != *found.config() && !given.names("retention.ms") {
                tracing::warn!(%partition, "Kafka's default retention is unknown; set `log.retention.ms`");
            }
        }
        if found.config().min_compaction_lag_ms() > given.max_compaction_lag_ms()
            && !found.config().overrides().contains_key("min.compaction.lag.ms")
        {
            given = self.node.without_lag_conflict(given);
        }
        let found = found.with_keys(&given)?;
        if let Some(reason) = found.unknown() {
            self.unknown_configs.insert(partition.clone(), reason.clone());
        }
        warn_if_held(partition, found.config());
        let mut config = found.config().to_builder();
        if !self.detects_tiering && found.tiering().stated_by.is_none() && named.is_some() {
            config = config.remote_storage(given.remote_storage());
        }
        Ok(config.build()?)
    }

    fn find_config(
        &self,
        partition: &TopicPartition,
        path: &Path,
    ) -> Result<TopicConfig, LogError> {
        let found = match PartitionPath::resolve(path) {
            Ok(path) => self.node.config(&path),
            Err(error) if Shortage::of(&error).is_some() => {
                return Err(node_failed(path, error));
            }
            Err(_) => self.node.topic_config(partition.topic()),
        };
        found.check_read(path)?;
        Ok(found)
    }

    /// Stores the configs of all loaded logs, and reports those that are unknown.
    pub(super) fn settle_configs(&self, report: &mut StartReport) {
        warn_unstored(first_error(self.dirs.iter().map(|dir| self.apply_configs_in(dir))));
        for dir in &mut report.dirs {
            let unknown = dir.loaded.iter().filter_map(|(partition, _)| {
                Some((partition.clone(), self.warn_if_unknown(partition)?))
            });
            dir.unknown_configs = unknown.collect();
        }
    }

    /// Configures a newly registered log, whose topic config may have changed since it was opened.
    pub(super) fn configure_new(&self, partition: &TopicPartition, log: &Log) {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        // A future replica follows its current log, including any suspended retention.
        let current = self.logs.get(partition).map(|it| it.log.config());
        if let Some(current) = current {
            let followed = log.hosting().unhosted().alter_config(current);
            warn_unstored(followed.map_err(|it| log_failed(log, it)));
        }
        warn_unstored(self.apply_config(partition, log));
        self.warn_if_unknown(partition);
    }

    /// Drops what is known about a removed partition, so that a new topic does not inherit it.
    pub(super) fn forget_config(&self, partition: &TopicPartition) {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        self.unknown_configs.remove(partition);
        let mut topics = self.topics.write();
        if self.unlist(partition) {
            self.forget_topic(&mut topics, partition.topic());
        }
    }

    /// Removes a partition without a log from its topic. Returns whether it was the last.
    pub(super) fn unlist(&self, partition: &TopicPartition) -> bool {
        let is_last = |_: &String, indexes: &mut BTreeSet<i32>| {
            if !self.futures.contains_key(partition) {
                indexes.remove(&partition.partition());
            }
            indexes.is_empty()
        };
        self.partitions_of.remove_if_mut(partition.topic(), is_last).is_some()
    }

    /// Leaves a topic without partitions with the config that it would have after a restart.
    pub(super) fn forget_topic(&self, topics: &mut Topics, topic: &str) {
        // The node still has the cleaner checkpoint of the deleted topic.
        let looks_compacted =
            self.node.topic_config(topic).unknown() == Some(&UnknownConfig::LooksCompacted);
        topics.reset(topic, looks_compacted.then(|| self.node.topic_defaults(topic)));
    }

    /// Configures the logs in `dir`, and returns the first failed write.
    fn apply_configs_in(&self, dir: &DataDir) -> Result<(), ManagerError> {
        let maps = [&self.futures, &self.logs];
        let is_here = |it: &Hosted| it.dir.index == dir.index && dir.is_live();
        let entries = maps.into_iter().flatten().filter(|it| is_here(it));
        let partitions: BTreeSet<_> = entries.map(|it| it.key().clone()).collect();
        let mut dirs = BTreeSet::new();
        let applied = first_error(partitions.iter().map(|partition| {
            // A tick must not wait for a change that is writing to another disk.
            let scope = || Scope::partition(partition);
            let wait = || self.check_running().is_err().then(|| self.configuring.lock(scope()));
            let Some(_configuring) = self.configuring.try_lock(scope()).or_else(wait) else {
                dir.has_unstored_configs.store(true, Ordering::Release);
                return Ok(());
            };
            let hosted =
                maps.iter().filter_map(|it| Some(it.get(partition)?.clone())).find(is_here);
            let Some(Hosted { log, .. }) = hosted else { return Ok(()) };
            let applied = self.apply_config(partition, &log);
            dirs.extend(defaults_dir(&log));
            applied
        }));
        // A stale file on a disk without logs would outlast a change of the defaults.
        dirs.extend((dir.is_live() && StoredConfig::exists(dir.path())).then(|| dir.path().into()));
        applied.and(first_error(dirs.iter().map(|it| self.store_defaults(it))))
    }

    /// Returns the online logs and future replicas of a topic.
    fn logs_of(&self, topic: &str) -> Vec<(TopicPartition, Log)> {
        let indexes = self.partitions_of.get(topic).map(|it| it.clone()).unwrap_or_default();
        let mut logs = Vec::new();
        for partition in indexes.into_iter().map(|index| TopicPartition::new(topic, index)) {
            // Look in `futures` first: a concurrent promotion moves the entry to `logs`.
            for map in [&self.futures, &self.logs] {
                let hosted = map.get(&partition).filter(|it| it.dir.is_live());
                logs.extend(hosted.map(|it| (partition.clone(), it.log.clone())));
            }
        }
        logs
    }

    /// Applies and stores the caller's keys and the current defaults. A log that has no stored
    /// config first inherits that of another partition of its topic.
    pub(super) fn apply_config(
        &self,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let Some(topic) = self.topics.read().get(partition.topic()) else { return Ok(()) };
        let sibling = topic.stored.as_ref().filter(|_| !StoredConfig::exists(&log.dir().path()));
        if let Some(sibling) = sibling {
            let config = log.config().following(sibling, log.size_bytes() > 0);
            let config = topic.named.clone().unwrap_or_default().layered_over(&config)?;
            self.apply(&Update::new(partition, log, config, true))
        } else if let Some(named) = &topic.named {
            self.apply(&self.plan(partition, log, named)?)
        } else if topic.is_outdated && !self.unknown_configs.contains_key(partition) {
            self.store_config(log, &log.config())
        } else {
            Ok(())
        }
    }

    /// Like [`apply_config`](Self::apply_config), for a log that startup has not loaded.
    pub(super) fn configure_opened(
        &self,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        self.apply_config(partition, log)?;
        defaults_dir(log).map_or(Ok(()), |it| self.store_defaults(&it))
    }

    fn warn_if_unknown(&self, partition: &TopicPartition) -> Option<UnknownConfig> {
        let reason = self.unknown_configs.get(partition)?.clone();
        tracing::warn!(%partition, %reason, "unknown topic config; log cleanup is suspended");
        Some(reason)
    }
}

/// Returns the log directory, if the log can rely on the defaults that are stored there.
fn defaults_dir(log: &Log) -> Option<PathBuf> {
    let relies = log.config().inherited_limits().any(|it| it == "retention.ms");
    log.dir().path().parent().filter(|_| relies).map(Into::into)
}

/// Warns if a log deletes less than the manager's defaults, although it does not override them.
fn warn_if_held(partition: &TopicPartition, config: &LogConfig) {
    for (key, value) in config.held_keys() {
        tracing::warn!(%partition, key, value, "the default would delete more than the log's earlier one; set or unset the key for the topic");
    }
}

/// Runs every step, and returns the first error.
fn first_error(steps: impl Iterator<Item = Result<(), ManagerError>>) -> Result<(), ManagerError> {
    steps.reduce(Result::and).unwrap_or(Ok(()))
}

fn node_failed(path: &Path, error: NodeError) -> LogError {
    hosting::directory_error(path.into(), std::io::Error::other(error))
}

fn log_failed(log: &Log, source: LogError) -> ManagerError {
    ManagerError::Log { partition: log.name().into(), source }
}

pub(super) fn warn_unstored(stored: Result<(), ManagerError>) {
    if let Err(error) = stored {
        let error: &dyn std::error::Error = &error;
        tracing::error!(error, "cannot store a topic config; will retry");
    }
}
