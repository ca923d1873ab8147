//! Resolves the config of each log, and stores the configs that the caller passes.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::atomic::Ordering;

use alluvium_log::hosting;
use alluvium_log::{Log, LogError, TaskKind};
use alluvium_node::{ConfigSource, LogConfig, PartitionPath, StoredConfig, UnknownConfig};
use alluvium_platform::Shortage;
use alluvium_recovery::TopicPartition;

use super::{LogManager, ManagerError, Shared, StartReport};

impl LogManager {
    /// Sets a topic's config for its existing and future logs.
    ///
    /// The config is stored in each partition directory and survives a restart, so create a
    /// partition before stopping. A failed write is logged and retried on each tick and at
    /// shutdown; use [`try_set_topic_config`](Self::try_set_topic_config) to see the error.
    pub fn set_topic_config(&self, topic: &str, config: LogConfig) {
        warn_unstored(self.try_set_topic_config(topic, config));
    }

    /// Like [`set_topic_config`](Self::set_topic_config), but reports a failure to store it.
    ///
    /// # Errors
    ///
    /// Returns `Stopped` after shutdown, or `File` if a write fails. The config is in effect
    /// regardless.
    pub fn try_set_topic_config(&self, topic: &str, config: LogConfig) -> Result<(), ManagerError> {
        self.shared.set_topic_config(topic, config)
    }

    /// Stores a topic's config, and applies it only if that succeeds.
    ///
    /// # Errors
    ///
    /// Returns `Stopped` after shutdown, or `File` if a write fails. The previous config then stays
    /// in effect, and is restored in the partitions that were already written.
    pub fn commit_topic_config(&self, topic: &str, config: LogConfig) -> Result<(), ManagerError> {
        let shared = &*self.shared;
        shared.check_running()?;
        shared.load_deferred_topic(topic)?;
        let mut topics = shared.topics.write();
        let logs = shared.logs_of(topic);
        for (count, (_, log)) in logs.iter().enumerate() {
            if let Err(error) = shared.store_config(log, &log.effective_config(config.clone())) {
                // Only a failed fsync of the directory leaves the new file in place.
                let is_written = matches!(&error, ManagerError::File { source }
                    if source.path() == log.dir().path());
                for (_, log) in &logs[..count + usize::from(is_written)] {
                    warn_unstored(shared.store_config(log, &log.config()));
                }
                return Err(error);
            }
        }
        for (partition, log) in &logs {
            log.unhosted().set_config(config.clone());
            shared.unknown_configs.remove(partition);
            shared.activity.activate(partition);
        }
        topics.insert(topic.to_owned(), config);
        Ok(())
    }

    /// Returns why a partition's topic config could not be determined, if that is the case.
    ///
    /// Retention and compaction skip such a log until
    /// [`set_topic_config`](Self::set_topic_config) supplies its config.
    #[must_use]
    pub fn unknown_config(&self, partition: &TopicPartition) -> Option<UnknownConfig> {
        self.shared.unknown_configs.get(partition).map(|reason| reason.clone())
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
        let mut topics = self.topics.write();
        topics.insert(topic.to_owned(), config);
        self.apply_configs(&topics, self.logs_of(topic))
    }

    /// Returns the config to open the log in `path` with: the caller's, or else the node's.
    pub(super) fn resolve_config(
        &self,
        partition: &TopicPartition,
        path: &Path,
    ) -> Result<LogConfig, LogError> {
        let topic = partition.topic();
        if let Some(given) = self.topics.read().get(topic).filter(|_| !self.detects_tiering) {
            return Ok(given.clone());
        }
        let found = match PartitionPath::resolve(path) {
            Ok(path) => self.node.config(&path),
            Err(error) if Shortage::of(&error).is_some() => {
                return Err(hosting::directory_error(path.into(), std::io::Error::other(error)));
            }
            Err(_) => self.node.topic_config(topic),
        };
        found.check_read(path)?;
        if let Some(given) = self.topics.read().get(topic) {
            return Ok(found.replaced_by(given));
        }
        if let Some(reason) = found.unknown() {
            self.unknown_configs.insert(partition.clone(), reason.clone());
        } else if found.value("cleanup.policy").is_some_and(|it| it.source == ConfigSource::Stored)
            && has_stored_config(path)
        {
            self.stored_configs.insert(topic.to_owned(), found.config().clone());
        }
        let config = found.deletion_config();
        if found.unknown().is_none() && config.retention_ms() != found.config().retention_ms() {
            tracing::warn!(%partition, "Kafka's default retention is unknown; set `log.retention.ms`");
        }
        Ok(config)
    }

    /// Stores the configs of all loaded logs, and reports those that are unknown.
    pub(super) fn settle_configs(&self, report: &mut StartReport) {
        warn_unstored(self.apply_all_configs());
        for dir in &mut report.dirs {
            let unknown = dir.loaded.iter().filter_map(|(partition, _)| {
                Some((partition.clone(), self.warn_if_unknown(partition)?))
            });
            dir.unknown_configs = unknown.collect();
        }
    }

    /// Stores the config of a new log before it is registered and can accept records. Otherwise a
    /// restart could apply the default retention to them. Abandons the log on failure.
    pub(super) fn store_initial_config(
        &self,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let stored = self.apply_config(&self.topics.read(), partition, log);
        stored.inspect_err(|_| log.abandon())
    }

    /// Configures a newly registered log, whose topic config may have changed since it was opened.
    pub(super) fn configure_new(&self, partition: &TopicPartition, log: &Log) {
        let topics = self.topics.write();
        // A future replica follows its current log, including any suspended retention.
        if let Some(current) = self.logs.get(partition) {
            log.unhosted().set_config(current.log.config());
        }
        warn_unstored(self.apply_config(&topics, partition, log));
        self.warn_if_unknown(partition);
    }

    /// Retries the config writes that failed.
    pub(super) fn retry_unstored_configs(&self) {
        if self.has_unstored_configs.swap(false, Ordering::AcqRel) {
            let stored = self.apply_all_configs();
            match &stored {
                Ok(()) => self.tasks.succeeded(TaskKind::Checkpoint, StoredConfig::FILE_NAME, 0),
                Err(error) => {
                    self.tasks.failed(TaskKind::Checkpoint, StoredConfig::FILE_NAME, error);
                }
            }
            warn_unstored(stored);
        }
    }

    /// Drops what is known about a removed partition, so that a new topic does not inherit it.
    pub(super) fn forget_config(&self, partition: &TopicPartition) {
        self.unknown_configs.remove(partition);
        let topic = partition.topic();
        let is_last = |_: &String, indexes: &mut BTreeSet<i32>| {
            if !self.futures.contains_key(partition) {
                indexes.remove(&partition.partition());
            }
            indexes.is_empty()
        };
        self.partitions_of.remove_if_mut(topic, is_last);
        if self.logs_of(topic).is_empty() {
            self.stored_configs.remove(topic);
        }
    }

    fn apply_all_configs(&self) -> Result<(), ManagerError> {
        let given = self.topics.write();
        let topics: Vec<_> = self.partitions_of.iter().map(|it| it.key().clone()).collect();
        self.apply_configs(&given, topics.iter().flat_map(|topic| self.logs_of(topic)).collect())
    }

    /// Configures the logs, and returns the first failed write.
    fn apply_configs(
        &self,
        given: &HashMap<String, LogConfig>,
        logs: Vec<(TopicPartition, Log)>,
    ) -> Result<(), ManagerError> {
        let mut result = Ok(());
        for (partition, log) in logs {
            result = result.and(self.apply_config(given, &partition, &log));
        }
        result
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

    /// Applies and stores the caller's config. Without one, a log that has no stored config
    /// inherits that of another partition of its topic.
    fn apply_config(
        &self,
        given: &HashMap<String, LogConfig>,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let (topic, dir) = (partition.topic(), log.dir().path());
        let inherited = || {
            let sibling = self.stored_configs.get(topic)?.clone();
            (!has_stored_config(&dir)).then_some(sibling)
        };
        let Some(config) = given.get(topic).cloned().or_else(inherited) else { return Ok(()) };
        log.unhosted().set_config(config);
        self.unknown_configs.remove(partition);
        self.activity.activate(partition);
        self.store_config(log, &log.config())
    }

    /// Writes `config` to the log's directory. After a failure, ticks store the config in effect.
    fn store_config(&self, log: &Log, config: &LogConfig) -> Result<(), ManagerError> {
        let dir = log.dir().path();
        if !self.stores_configs && !has_stored_config(&dir) {
            return Ok(());
        }
        let stored = match log.prepare_config_change(config) {
            Ok(false) => Ok(()),
            Ok(true) => StoredConfig::write(self.pool.io(), &dir, config)
                .map_err(|source| ManagerError::File { source }),
            Err(source) => Err(ManagerError::Log { partition: log.name().into(), source }),
        };
        stored.inspect_err(|_| self.has_unstored_configs.store(true, Ordering::Release))
    }

    fn warn_if_unknown(&self, partition: &TopicPartition) -> Option<UnknownConfig> {
        let reason = self.unknown_configs.get(partition)?.clone();
        tracing::warn!(%partition, %reason, "unknown topic config; log cleanup is suspended");
        Some(reason)
    }
}

fn has_stored_config(dir: &Path) -> bool {
    dir.join(StoredConfig::FILE_NAME).exists()
}

fn warn_unstored(stored: Result<(), ManagerError>) {
    if let Err(error) = stored {
        let error: &dyn std::error::Error = &error;
        tracing::error!(error, "cannot store a topic config; will retry");
    }
}
