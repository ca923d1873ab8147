//! The config overrides of every topic, resolved from the node model at startup.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::node::{
    BrokerLogDirs, BrokerTopics, ConfigSource, Node, NodeKind, TieringEvidence, TopicConfig,
    UnknownConfig,
};
use alluvium_recovery::FileError;
use alluvium_segment::Io;
use parking_lot::{Mutex, RwLock};

use super::TopicError;
use super::config_file::{ByTopic, ConfigFile};
use super::{CLUSTER_METADATA, DiskError, PartitionCounts};
use crate::settings::{Settings, with_broker_defaults};
use crate::topic::{Overrides, REMOTE_STORAGE};

/// Returns overrides under which neither retention nor compaction deletes a record.
fn keep_everything(is_tiered: bool) -> Overrides {
    let keep = [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];
    let all = keep.into_iter().chain(is_tiered.then_some((REMOTE_STORAGE, "true")));
    all.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The topic defaults and each topic's overrides.
#[derive(Debug)]
pub(crate) struct TopicConfigs {
    node: Node,
    defaults: LogConfig,
    /// Whether the operator accepts that a Kafka disk diverges from its metadata log.
    may_diverge: bool,
    /// The overrides in effect, from every source.
    effective: RwLock<ByTopic>,
    /// The file and the overrides that belong in it. Values from the metadata log never do, because
    /// a copy would go stale when Kafka changes them.
    stored: Mutex<(ConfigFile, ByTopic)>,
}

impl TopicConfigs {
    /// Resolves the config of every topic on disk or in `counts`, without writing anything.
    ///
    /// A topic whose config is uncertain gets [`keep_everything`].
    pub(crate) fn resolve(
        node: Node,
        file: ConfigFile,
        counts: &PartitionCounts,
        settings: &Settings,
    ) -> Result<Self, DiskError> {
        let mut stored: ByTopic = file.copies().flat_map(Clone::clone).collect();
        let mut effective = ByTopic::new();
        let mut uncertain = BTreeMap::new();
        let mut configs: Vec<_> = partition_configs(&node)?.collect();
        let on_disk: BTreeSet<_> = configs.iter().map(|(topic, _)| topic.clone()).collect();
        let lost = counts.topics().filter(|topic| !on_disk.contains(*topic));
        configs.extend(lost.map(|topic| (topic.clone(), node.topic_config(topic))));
        for (topic, config) in configs {
            let mut overrides = overrides_of(&config);
            let TieringEvidence { stated_by, has_catalog, starts_below_local, .. } =
                config.tiering();
            let is_stored = stored.get(&topic).is_some_and(|it| it.contains_key(REMOTE_STORAGE));
            let is_own = node.kind() == NodeKind::Standalone && (is_stored || has_catalog);
            if config.is_tiered() && !is_own {
                return Err(DiskError::Tiered(topic));
            }
            // Without tiering, loading would raise the log start offset past a lost catalog.
            let is_catalog_lost = starts_below_local && settings.tiered.is_none();
            match (has_catalog || is_catalog_lost, settings.tiered.is_some()) {
                (true, false) => return Err(DiskError::TieringDisabled(topic)),
                (true, true) => {
                    overrides.insert(REMOTE_STORAGE.into(), "true".into());
                    if stated_by.is_none() {
                        // The config was lost. Store one that deletes nothing.
                        stored.entry(topic.clone()).or_default().extend(keep_everything(true));
                    }
                }
                // Without a catalog, nothing was uploaded.
                (false, false) => drop(overrides.remove(REMOTE_STORAGE)),
                (false, true) => {}
            }
            let first = effective.entry(topic.clone()).or_insert_with(|| overrides.clone());
            let reason = match config.unknown() {
                _ if !BrokerTopics::agree([Some(&*first), Some(&overrides)]) => {
                    "the copies of its config disagree".to_owned()
                }
                _ if has_catalog && stated_by.is_none() => "its config was lost".to_owned(),
                Some(unknown) => unknown.advice(),
                None if node.kind() == NodeKind::ZooKeeper && !stored.contains_key(&topic) => {
                    "its config is in ZooKeeper".to_owned()
                }
                None => continue,
            };
            let is_foreign = config.unknown() == Some(&UnknownConfig::Unformatted);
            if uncertain.insert(topic.clone(), is_foreign).is_none() {
                tracing::warn!(topic, "retention and compaction are disabled: {reason}");
            }
        }
        for (topic, is_foreign) in uncertain {
            // No partition is left to show whether the bucket has segments of the topic.
            let keep = keep_everything(settings.tiered.is_some() && !on_disk.contains(&topic));
            // Persist the result: rewriting the file hides that a copy was lost or outdated.
            let is_lost = node.kind() == NodeKind::Standalone && file.copies().next().is_none();
            if is_lost
                || is_foreign
                || !BrokerTopics::agree(file.copies().map(|copy| copy.get(&topic)))
            {
                stored.entry(topic.clone()).or_default().extend(keep.clone());
            }
            effective.entry(topic).or_default().extend(keep);
        }
        let tiered = settings.static_config().iter().filter(|_| settings.tiered.is_some());
        let defaults = with_broker_defaults(&defaults(&node)?, tiered)
            .map(|it| it.without_overrides())
            .map_err(|error| DiskError::InvalidConfig(error.to_string()))?;
        let (effective, stored) = (RwLock::new(effective), Mutex::new((file, stored)));
        let may_diverge = settings.allow_unsupported_metadata;
        Ok(Self { node, defaults, may_diverge, effective, stored })
    }

    /// Brings the file up to date in every log directory. The caller must hold their locks.
    pub(crate) fn sync(&self) {
        let (file, stored) = &mut *self.stored.lock();
        // `write` logs each failure. A full disk must not prevent startup.
        if self.is_kafka_disk() {
            file.write_if_needed(stored).ok();
        } else {
            file.write(stored).ok();
        }
    }

    /// Records the log directories, so that the loss of a disk or of every config is noticed.
    pub(super) fn list_log_dirs(&self) {
        let dirs: Vec<_> = self.node.log_dirs().iter().map(|dir| dir.path().into()).collect();
        let write = match self.node.metadata_log() {
            Some(_) => BrokerLogDirs::join_kafka,
            None if self.is_kafka_disk() => return,
            None => BrokerLogDirs::write,
        };
        if let Err(error) = write(&Io::new(), &dirs) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "failed to record the log directories");
        }
    }

    /// Returns whether a recorded log directory is not in `log.dirs`.
    pub(super) fn has_absent_dir(&self) -> bool {
        !self.node.absent_directory_ids().is_empty()
    }

    /// Returns whether a topic may have remote segments, even if tiering is now disabled.
    pub(super) fn may_be_tiered(&self, topic: &str) -> bool {
        let in_effect = config_with(&self.defaults, &self.overrides(topic));
        self.node.topic_config(topic).is_tiered() || in_effect.is_ok_and(|it| it.remote_storage())
    }

    pub(crate) const fn defaults(&self) -> &LogConfig {
        &self.defaults
    }

    /// Returns a topic's overrides.
    pub(crate) fn overrides(&self, topic: &str) -> Overrides {
        self.effective.read().get(topic).cloned().unwrap_or_default()
    }

    /// Returns the effective config of every topic.
    pub(crate) fn all(&self) -> Result<Vec<(String, LogConfig)>, ConfigError> {
        let topics = self.effective.read();
        topics
            .iter()
            .map(|(name, it)| Ok((name.clone(), config_with(&self.defaults, it)?)))
            .collect()
    }

    /// Returns whether Kafka's metadata log has a topic with this ID.
    pub(crate) fn is_in_metadata_log(&self, id: alluvium_record_format::Uuid) -> bool {
        self.node.metadata_log().is_some_and(|log| log.image().topic_by_id(id).is_some())
    }

    /// Returns a topic's partition count in Kafka's metadata log.
    pub(crate) fn kafka_partition_count(&self, id: alluvium_record_format::Uuid) -> Option<usize> {
        Some(self.node.metadata_log()?.image().topic_by_id(id)?.partitions().count())
    }

    /// Returns whether Kafka formatted the log directories.
    pub(crate) fn is_kafka_disk(&self) -> bool {
        self.node.kind() != NodeKind::Standalone
    }

    /// Refuses new partitions on a Kafka disk. Kafka would discard them with their records.
    pub(super) fn check_new_partitions(&self) -> Result<(), TopicError> {
        if self.is_kafka_disk() && !self.may_diverge { Err(TopicError::KafkaDisk) } else { Ok(()) }
    }

    /// Adds the overrides that a topic has without a client asking for them.
    pub(crate) fn with_implied(&self, topic: &str, mut overrides: Overrides) -> Overrides {
        let (own, defaults) = (self.node.topic_config(topic), self.node.topic_config(""));
        let internal = own.values().filter(|(_, it)| it.source == ConfigSource::InternalTopic);
        // An entry in the file marks a topic that Kafka's metadata lacks as this broker's own.
        let marker =
            defaults.values().filter(|it| it.0 == "cleanup.policy" && self.is_kafka_disk());
        for (key, implied) in internal.chain(marker) {
            overrides.entry(key.to_owned()).or_insert_with(|| implied.value.clone());
        }
        overrides
    }

    /// Durably replaces a topic's overrides. An empty map removes the topic.
    pub(crate) fn set(&self, topic: &str, overrides: &Overrides) -> Result<(), FileError> {
        let update = |topics: &mut ByTopic| {
            topics.remove(topic);
            if !overrides.is_empty() {
                topics.insert(topic.to_owned(), overrides.clone());
            }
        };
        let (file, stored) = &mut *self.stored.lock();
        let mut next = stored.clone();
        update(&mut next);
        file.write_if_needed(&next)?;
        *stored = next;
        update(&mut self.effective.write());
        Ok(())
    }
}

/// Replaces the whole config of a topic's logs. The manager retries a failed write.
pub(crate) fn apply_config(
    manager: &alluvium_log_manager::LogManager,
    topic: &str,
    config: &LogConfig,
) {
    if let Err(error) = manager.hosting().replace_topic_config(topic, config.clone()) {
        let error = &error as &dyn std::error::Error;
        tracing::error!(topic, error, "cannot store a topic config");
    }
}

/// Applies `overrides` to `defaults`.
pub(crate) fn config_with(
    defaults: &LogConfig,
    overrides: &Overrides,
) -> Result<LogConfig, ConfigError> {
    let pairs = overrides.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    defaults.to_builder().properties(pairs)?.build()
}

/// Returns the topic name and config of each partition on disk, except the metadata log.
fn partition_configs(
    node: &Node,
) -> Result<impl Iterator<Item = (String, TopicConfig)>, DiskError> {
    let mut partitions = Vec::new();
    for dir in node.log_dirs().iter().filter(|dir| dir.path().exists()) {
        partitions.extend(dir.partitions()?);
    }
    Ok(partitions.into_iter().filter_map(|partition| {
        let topic = partition.topic_partition()?.topic().to_owned();
        (topic != CLUSTER_METADATA).then(|| (topic, node.config(&partition)))
    }))
}

fn overrides_of(config: &TopicConfig) -> Overrides {
    let topic_level = config.values().filter(|(_, it)| it.source <= ConfigSource::InternalTopic);
    topic_level.map(|(key, it)| (key.to_owned(), it.value.clone())).collect()
}

/// Returns the topic defaults, including dynamic broker configs.
///
/// Kafka's `server.properties` is not on its disks. Without it, seven days would be a guess.
fn defaults(node: &Node) -> Result<LogConfig, DiskError> {
    let defaults = node.topic_config("");
    if !node.lacks_retention_time() {
        return Ok(defaults.config().clone());
    }
    tracing::warn!(
        "topics without `retention.ms` do not expire, because Kafka's default for this disk is \
         unknown; pass its server.properties with --config, or set `log.retention.ms`"
    );
    let unlimited = defaults.config().to_builder().retention_ms(None).build();
    unlimited.map_err(|error| DiskError::InvalidConfig(error.to_string()))
}
