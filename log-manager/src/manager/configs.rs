//! Applies the config that the node decides to each log, and changes the configs of topics.

mod storing;
mod topics;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use alluvium_log::{Log, LogError};
use alluvium_node::{ConfigChange, KeyChanges, LogConfig, PartitionPath, UnknownConfig};
use alluvium_recovery::TopicPartition;

pub(super) use self::storing::warn_unstored;
pub(super) use self::topics::{TopicKeys, Topics};
use super::scope::{Scope, ScopeGuard};
use super::{LogManager, ManagerError, Shared};
use crate::lifecycle::ManagerHosting;

impl LogManager {
    /// Sets and unsets single keys of a topic, like Kafka's `IncrementalAlterConfigs`.
    ///
    /// Every other key keeps its value. The change applies to all existing and future partitions,
    /// and is stored in each partition directory.
    ///
    /// # Errors
    ///
    /// These change nothing: `Config` for an unknown key or an invalid value, `Unknown` if the
    /// topic does not exist, `Offline` or `NotLoaded` if a partition is or may be unavailable, and
    /// `Stopped`. After `File`, the config is in effect regardless, so that retention can free a
    /// full disk. Each tick and the shutdown then retry the write.
    pub fn alter_topic_config(
        &self,
        topic: &str,
        change: impl ConfigChange,
    ) -> Result<(), ManagerError> {
        self.shared.alter_topic(topic, change.into_changes()?)
    }

    /// Returns [`Log::unknown_config`] for a loaded partition.
    #[must_use]
    pub fn unknown_config(&self, partition: &TopicPartition) -> Option<UnknownConfig> {
        self.shared.logs.get(partition)?.log.unknown_config()
    }
}

impl ManagerHosting<'_> {
    /// Gives the online and future partitions of a topic a config that the caller has decided, in
    /// place of their keys and the manager's defaults. Only its overrides are stored.
    ///
    /// # Errors
    ///
    /// Returns `Stopped` after shutdown. After `File`, the config is in effect regardless, and the
    /// write is retried.
    pub fn replace_topic_config(self, topic: &str, config: LogConfig) -> Result<(), ManagerError> {
        let shared = &*self.manager.shared;
        shared.change_topic(shared.lock_topic(topic)?, topic, TopicKeys::Replaced(config))
    }

    /// Like [`replace_topic_config`](Self::replace_topic_config), but applies the config only once
    /// it is stored.
    ///
    /// # Errors
    ///
    /// Returns `Stopped` after shutdown, or `File` if a write fails. The previous config then stays
    /// in effect, and is restored in the partitions that were already written.
    pub fn commit_topic_config(self, topic: &str, config: LogConfig) -> Result<(), ManagerError> {
        let shared = &*self.manager.shared;
        let _configuring = shared.lock_topic(topic)?;
        let keys = TopicKeys::Replaced(config);
        let updates = shared.plan(topic, &keys)?;
        for (count, (_, log, decided)) in updates.iter().enumerate() {
            if let Err(error) = shared.store_keys(log, decided.keys.as_ref()) {
                // Only a failed fsync of the directory leaves the new file in place.
                let is_written = matches!(&error, ManagerError::File { source }
                    if source.path() == log.dir().path());
                for (_, log, _) in &updates[..count + usize::from(is_written)] {
                    warn_unstored(shared.store_keys(log, Some(&log.config())));
                }
                return Err(error);
            }
        }
        shared.topics.write().set(topic, keys);
        for (partition, log, decided) in &updates {
            shared.put_in_effect(partition, log, decided);
        }
        Ok(())
    }
}

/// The config that a log is about to get.
#[derive(Debug)]
pub(super) struct Decided {
    pub(super) config: LogConfig,
    unknown: Option<UnknownConfig>,
    /// The content of its stored config, if that is to be written.
    keys: Option<LogConfig>,
}

/// The configs that startup has opened logs with and that still hold, by partition directory.
pub(super) type Decisions = HashMap<PathBuf, Decided>;

impl Shared {
    pub(super) fn alter_topic(&self, topic: &str, changes: KeyChanges) -> Result<(), ManagerError> {
        let configuring = self.lock_topic(topic)?;
        // A partition that missed the change would later delete by the old keys.
        self.check_whole(topic)?;
        let is_tiered = self.logs_of(topic).iter().any(|it| it.1.config().remote_storage());
        let keys = self.topics.read().keys(topic).then(changes.keeping_tiered(is_tiered));
        self.change_topic(configuring, topic, keys)
    }

    /// Sets the keys of a topic that is about to be created.
    pub(super) fn prepare_topic(&self, topic: &str, keys: KeyChanges) -> Result<(), ManagerError> {
        let configuring = self.lock_topic(topic)?;
        let keys = TopicKeys::Changed(self.topics.read().initial(topic).then(keys));
        let first = TopicPartition::new(topic, 0);
        let path = self.dirs.first().map(|it| it.path().join(first.to_string()));
        self.decide(&path.unwrap_or_default(), &keys).map_err(|it| refusal(&first, it))?;
        self.change_topic(configuring, topic, keys)
    }

    /// Loads a topic's logs, and excludes other changes, so that all logs get them in one order.
    fn lock_topic(&self, topic: &str) -> Result<ScopeGuard<'_>, ManagerError> {
        self.check_running()?;
        self.load_deferred_topic(topic)?;
        Ok(self.configuring.lock(Scope::topic(topic)))
    }

    fn change_topic(
        &self,
        configuring: ScopeGuard<'_>,
        topic: &str,
        keys: TopicKeys,
    ) -> Result<(), ManagerError> {
        let updates = self.plan(topic, &keys)?;
        self.topics.write().set(topic, keys);
        for (partition, log, decided) in &updates {
            self.put_in_effect(partition, log, decided);
        }
        // The partitions on other disks can be created and deleted while one disk is written.
        drop(configuring);
        let stored = updates.iter().map(|(partition, log, _)| self.store_latest(partition, log));
        stored.reduce(Result::and).unwrap_or(Ok(()))
    }

    /// Returns the config that each online log of a topic has under `keys`.
    fn plan(
        &self,
        topic: &str,
        keys: &TopicKeys,
    ) -> Result<Vec<(TopicPartition, Log, Decided)>, ManagerError> {
        let plan = |(partition, log)| {
            let decided = self.decide_for(&partition, &log, keys)?;
            Ok((partition, log, decided))
        };
        self.logs_of(topic).into_iter().map(plan).collect()
    }

    fn decide_for(
        &self,
        partition: &TopicPartition,
        log: &Log,
        keys: &TopicKeys,
    ) -> Result<Decided, ManagerError> {
        if let TopicKeys::Replaced(config) = keys {
            let config =
                if log.config().remote_storage() { config.tiered() } else { config.clone() };
            return Ok(Decided { keys: Some(config.clone()), unknown: None, config });
        }
        // A future replica follows its current log, including any suspended retention.
        let current = self.logs.get(partition).map(|it| it.log.dir().path());
        let path = current.unwrap_or_else(|| log.dir().path());
        self.decide(&path, keys).map_err(|it| refusal(partition, it))
    }

    /// Returns the config to open the log in `path` with.
    pub(super) fn decide_to_open(
        &self,
        partition: &TopicPartition,
        path: &Path,
    ) -> Result<Decided, LogError> {
        let keys = self.topics.read().keys(partition.topic());
        self.decide(path, &keys)
    }

    /// Returns the config of the log in `path`: the node's, with the caller's keys.
    pub(super) fn decide(&self, path: &Path, keys: &TopicKeys) -> Result<Decided, LogError> {
        let partition = PartitionPath::listed(path.into());
        let changes = match keys {
            TopicKeys::Changed(changes) => changes,
            TopicKeys::Replaced(config) => {
                let found = self.detects_tiering.then(|| self.node.config(&partition));
                found.as_ref().map_or(Ok(()), |it| it.check_read(path))?;
                let config = found.map_or_else(|| config.clone(), |it| it.replaced_by(config));
                return Ok(Decided { keys: Some(config.clone()), unknown: None, config });
            }
        };
        let found = self.node.config_after(&partition, changes)?;
        found.check_read(path)?;
        let keys = found.keys_to_store().cloned();
        let mut config = found.deletion_config();
        if !self.detects_tiering && !changes.is_empty() && found.tiering().stated_by.is_none() {
            let is_named = config.overrides().contains_key("remote.storage.enable");
            config = config.to_builder().remote_storage(is_named && found.is_tiered()).build()?;
        }
        Ok(Decided { config, unknown: found.unknown().cloned(), keys })
    }

    fn put_in_effect(&self, partition: &TopicPartition, log: &Log, decided: &Decided) {
        if let Some(reason) = decided.unknown.as_ref().filter(|_| log.unknown_config().is_none()) {
            tracing::warn!(%partition, "unknown topic config: {}", reason.advice());
        }
        if decided.config != log.config() {
            self.activity.activate(partition);
        }
        log.hosting().put_config(decided.config.clone(), decided.unknown.clone());
    }

    /// Applies and stores the current config of a log. The caller holds its `configuring` lock.
    pub(super) fn apply_config(
        &self,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let keys = self.topics.read().keys(partition.topic());
        let decided = self.retried(&log.dir().path(), self.decide_for(partition, log, &keys))?;
        self.apply_decided(partition, log, &decided)
    }

    fn apply_decided(
        &self,
        partition: &TopicPartition,
        log: &Log,
        decided: &Decided,
    ) -> Result<(), ManagerError> {
        self.put_in_effect(partition, log, decided);
        self.store_keys(log, decided.keys.as_ref())
    }

    /// Configures a log whose topic config may have changed since it was opened.
    pub(super) fn configure(
        &self,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        self.apply_config(partition, log)
    }

    /// Drops what is known about a removed partition, so that a new topic does not inherit it.
    pub(super) fn forget_config(&self, partition: &TopicPartition) {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        let mut topics = self.topics.write();
        if self.unlist(partition) {
            topics.reset(partition.topic());
            self.node.forget_topic(partition.topic());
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
}

fn refusal(partition: &TopicPartition, error: LogError) -> ManagerError {
    match error {
        LogError::Config { source, .. } => source.into(),
        source => ManagerError::Log { partition: partition.to_string(), source },
    }
}
