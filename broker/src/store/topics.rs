//! The topic registry, rebuilt at startup from the partition directories and recorded counts.

mod startup;

use std::collections::HashMap;
use std::sync::Arc;

use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::{Log, LogConfig, LogError, LogManager, ManagerError, NewLog};
use alluvium_record_format::Uuid;
use alluvium_recovery::{FileError, TopicPartition};
use alluvium_segment::{NameError, validate_topic};
use parking_lot::{Mutex, RwLock};

use super::partition_counts::PartitionCounts;
use super::{CLUSTER_METADATA, TopicConfigs, config_with};
use crate::identity::random_uuid;
use crate::tiered::Tiering;
use crate::topic::{NewTopic, OFFSETS_TOPIC, Overrides, Topic, is_internal};

/// An error from a topic operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TopicError {
    #[error("topic `{name}` already exists")]
    Exists { name: String },
    #[error("the topic does not exist")]
    Unknown,
    #[error(transparent)]
    Name { source: NameError },
    #[error("topic name `{name}` is reserved for the KRaft metadata log")]
    Reserved { name: String },
    #[error("topic `{name}` collides with `{other}`: metric names treat `.` and `_` as equal")]
    Collides { name: String, other: String },
    #[error("partition count {count} is out of range (1..={max})")]
    PartitionCount { count: i64, max: u32 },
    #[error("the new partition count {wanted} must be greater than the current count {current}")]
    FewerPartitions { current: usize, wanted: i32 },
    #[error(transparent)]
    Config { source: ConfigError },
    #[error(transparent)]
    Manager { source: ManagerError },
    #[error("cannot initialize the partition's log")]
    Log { source: LogError },
    #[error(transparent)]
    File { source: FileError },
    #[error("`remote.storage.enable` {0}")]
    RemoteStorage(&'static str),
    #[error(transparent)]
    Catalog(#[from] alluvium_tiered::TieredError),
    #[error("`min.insync.replicas` is {value}, expected an integer of at least 1")]
    MinInSync { value: String },
    #[error("the topic's config is in Kafka's metadata log, which is read-only for this broker")]
    ReadOnlyConfig,
    #[error(
        "the log directories belong to a Kafka node, which would discard partitions that its \
         metadata log lacks; create them in Kafka, or start with --allow-unsupported-metadata if \
         Kafka will not use these directories again"
    )]
    KafkaDisk,
    #[error("deleting or resizing `__consumer_offsets` would lose committed offsets")]
    OffsetsTopic,
    #[error(
        "the topic has partitions on a missing disk; restore that disk, or give it up with \
         --recreate-lost-partitions"
    )]
    MissingPartitions,
}

/// The broker's topics.
#[derive(Debug)]
pub(crate) struct Topics {
    manager: LogManager,
    configs: TopicConfigs,
    known: RwLock<Registry>,
    tiering: Option<Arc<Tiering>>,
    /// Also serializes topic changes.
    counts: Mutex<PartitionCounts>,
    /// Whether a log directory is absent or offline, and has not been given up.
    awaits_disk: bool,
}

#[derive(Debug, Default)]
struct Registry {
    by_name: HashMap<Arc<str>, Arc<Topic>>,
    by_id: HashMap<Uuid, Arc<str>>,
}

impl Topics {
    /// Records the topics. On a Kafka disk, the metadata log has them instead.
    fn record(
        &self,
        counts: &mut PartitionCounts,
        topics: &[Arc<Topic>],
    ) -> Result<(), TopicError> {
        if self.configs.is_kafka_disk() {
            return Ok(());
        }
        let shapes = topics.iter().map(|it| (&*it.name, (it.id, it.logs.len())));
        counts.write(shapes).map_err(|source| TopicError::File { source })
    }

    /// Durably disowns a topic's partitions from `first` on, or with `None` ends that.
    fn disown(
        &self,
        counts: &mut PartitionCounts,
        topic: &Topic,
        first: Option<usize>,
    ) -> Result<(), TopicError> {
        let (key, before) = ((topic.name.to_string(), topic.id), counts.disowned.clone());
        counts.disowned.remove(&key);
        counts.disowned.extend(first.map(|first| (key, first)));
        self.record(counts, &self.all()).inspect_err(|_| counts.disowned = before)
    }

    /// Opens the catalogs of the tiered topics, and allows clients to enable tiering.
    pub(crate) fn start_tiering(&mut self, tiering: &Arc<Tiering>) -> anyhow::Result<()> {
        self.tiering = Some(Arc::clone(tiering));
        self.manager.live_dirs().iter().try_for_each(|dir| tiering.resume_deletions(dir))?;
        Ok(self.all().iter().try_for_each(|topic| self.attach(topic))?)
    }

    fn attach(&self, topic: &Topic) -> Result<(), TopicError> {
        Ok(self.tiering.iter().try_for_each(|tiering| tiering.attach(topic))?)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<Arc<Topic>> {
        self.known.read().by_name.get(name).cloned()
    }

    pub(crate) fn by_id(&self, id: Uuid) -> Option<Arc<Topic>> {
        let known = self.known.read();
        known.by_name.get(known.by_id.get(&id)?).cloned()
    }

    /// Returns all topics, sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<Topic>> {
        let mut all: Vec<_> = self.known.read().by_name.values().cloned().collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Returns a topic's config overrides.
    pub(crate) fn overrides(&self, name: &str) -> Overrides {
        self.configs.overrides(name)
    }

    /// Returns a topic's partition count in Kafka's metadata log, including other brokers' logs.
    pub(crate) fn kafka_partition_count(&self, id: Uuid) -> Option<usize> {
        self.configs.kafka_partition_count(id)
    }

    pub(crate) const fn defaults(&self) -> &LogConfig {
        self.configs.defaults()
    }

    /// Validates a [`create`](Self::create) call without applying it.
    pub(crate) fn check_new(&self, new: &NewTopic) -> Result<LogConfig, TopicError> {
        check_name(&new.name)?;
        if self.by_name(&new.name).is_some() {
            return Err(TopicError::Exists { name: new.name.clone() });
        }
        if let Some(other) = self.known.read().colliding(&new.name) {
            return Err(TopicError::Collides { name: new.name.clone(), other: other.to_owned() });
        }
        check_count(i64::from(new.partition_count))?;
        let config = self.check_overrides(&new.name, &new.overrides)?;
        self.configs.check_new_partitions().map(|()| config)
    }

    fn check_tiering(&self, name: &str, config: &LogConfig) -> Result<(), TopicError> {
        let is_tiered = |topic: Arc<Topic>| {
            topic.logs.iter().flatten().any(|log| log.config().remote_storage())
        };
        Err(TopicError::RemoteStorage(match config.remote_storage() {
            true if self.tiering.is_none() => "requires `remote.log.storage.system.enable`",
            true if self.configs.is_kafka_disk() => "requires --cluster on a Kafka disk",
            true if is_internal(name) => "must be false for an internal topic",
            false if self.by_name(name).is_some_and(is_tiered) => {
                "cannot be turned off in standalone mode; set `remote.log.copy.disable` instead"
            }
            _ => return config.check_tiering().map_err(|source| TopicError::Config { source }),
        }))
    }

    fn check_overrides(&self, name: &str, overrides: &Overrides) -> Result<LogConfig, TopicError> {
        let config = config_with(self.defaults(), overrides)
            .map_err(|source| TopicError::Config { source })?;
        self.check_tiering(name, &config)?;
        match overrides.get("min.insync.replicas") {
            Some(value) if !matches!(value.trim().parse::<i32>(), Ok(1..)) => {
                Err(TopicError::MinInSync { value: value.clone() })
            }
            _ => Ok(config),
        }
    }

    /// Creates a topic and its partition logs.
    pub(crate) fn create(&self, new: &NewTopic) -> Result<Arc<Topic>, TopicError> {
        let mut counts = self.counts.lock();
        self.check_new(new)?;
        let id = random_uuid();
        self.configure(&new.name, new.overrides.clone())?;
        let topic = Topic { name: Arc::from(new.name.as_str()), id, logs: Vec::new() };
        self.add_partitions(&mut counts, topic, new.partition_count)
    }

    /// Validates a [`grow`](Self::grow) call without applying it.
    pub(crate) fn check_grow(&self, name: &str, wanted: i32) -> Result<Arc<Topic>, TopicError> {
        let topic = self.by_name(name).ok_or(TopicError::Unknown)?;
        if name == OFFSETS_TOPIC {
            return Err(TopicError::OffsetsTopic);
        }
        let count = check_count(i64::from(wanted))?;
        let current = topic.logs.len();
        if usize::try_from(count).is_ok_and(|count| count <= current) {
            return Err(TopicError::FewerPartitions { current, wanted });
        }
        self.configs.check_new_partitions().map(|()| topic)
    }

    /// Increases a topic's partition count to `wanted`.
    pub(crate) fn grow(&self, name: &str, wanted: i32) -> Result<(), TopicError> {
        let mut counts = self.counts.lock();
        let topic = Topic::clone(&*self.check_grow(name, wanted)?);
        self.add_partitions(&mut counts, topic, u32::try_from(wanted).unwrap_or(0)).map(drop)
    }

    /// Deletes a topic, its logs and its config, and returns its ID. Reads in progress complete.
    pub(crate) fn delete(&self, name: &str) -> Result<Uuid, TopicError> {
        let mut counts = self.counts.lock();
        if name == OFFSETS_TOPIC {
            return Err(TopicError::OffsetsTopic);
        }
        let topic = self.known.write().remove(name).ok_or(TopicError::Unknown)?;
        self.disown(&mut counts, &topic, Some(0))
            .inspect_err(|_| self.known.write().insert(Arc::clone(&topic)))?;
        let present = topic.partitions().filter(|(_, log)| log.is_some());
        self.delete_logs(&topic, present.map(|it| it.0))?;
        // The missing partitions are set aside if their disk returns.
        if topic.logs.iter().all(Option::is_some) {
            self.disown(&mut counts, &topic, None)?;
        }
        self.configs.set(name, &Overrides::new()).map_err(|source| TopicError::File { source })?;
        Ok(topic.id)
    }

    /// Validates an [`alter`](Self::alter) call without applying it.
    pub(crate) fn check_alter(&self, name: &str, overrides: &Overrides) -> Result<(), TopicError> {
        let topic = self.by_name(name).ok_or(TopicError::Unknown)?;
        // Kafka would not see the change, and would delete records by the old config.
        if self.configs.is_in_metadata_log(topic.id) {
            return Err(TopicError::ReadOnlyConfig);
        }
        // If the other disk were started alone, it would delete records by the old config.
        if self.awaits_disk && topic.logs.iter().any(Option::is_none) {
            return Err(TopicError::MissingPartitions);
        }
        self.check_overrides(name, overrides).map(drop)
    }

    /// Replaces a topic's overrides and applies them to its logs.
    pub(crate) fn alter(&self, name: &str, overrides: Overrides) -> Result<(), TopicError> {
        let _guard = self.counts.lock();
        self.check_alter(name, &overrides)?;
        self.configure(name, overrides)?;
        self.by_name(name).map_or(Ok(()), |topic| self.attach(&topic))
    }

    fn configure(&self, name: &str, overrides: Overrides) -> Result<(), TopicError> {
        let overrides = self.configs.with_implied(name, overrides);
        let config = self.check_overrides(name, &overrides)?;
        self.configs.set(name, &overrides).map_err(|source| TopicError::File { source })?;
        super::apply_config(&self.manager, name, &config);
        Ok(())
    }

    /// Creates the partitions up to `count` and registers the topic, or else removes them again.
    fn add_partitions(
        &self,
        counts: &mut PartitionCounts,
        mut topic: Topic,
        count: u32,
    ) -> Result<Arc<Topic>, TopicError> {
        if self.configs.is_kafka_disk() {
            let topic = &*topic.name;
            tracing::warn!(
                topic,
                "new partitions are not in Kafka's metadata; Kafka discards them"
            );
        }
        let present = topic.logs.len();
        self.disown(counts, &topic, Some(present))?;
        let keys = (0..count).skip(present).filter_map(|number| i32::try_from(number).ok());
        let keys: Vec<_> = keys.map(|index| TopicPartition::new(&*topic.name, index)).collect();
        // A full disk can have kept a failed creation from removing its partitions.
        if counts.disowned.keys().any(|(name, id)| **name == *topic.name && *id != topic.id) {
            let is_unused =
                |key: &&_| self.manager.log(key).is_ok_and(|it| it.log_end_offset().get() == 0);
            // A partition that remains fails the creation.
            drop(self.manager.delete_all(keys.iter().filter(is_unused).collect::<Vec<_>>()));
        }
        let created = self.create_logs(topic.id, &keys);
        // After a failure, a partition can be missing, or belong to another topic of this name.
        let own = |key| {
            self.manager.log(key).ok()?;
            self.manager.get_or_create(key, &NewLog::new().topic_id(topic.id)).ok()
        };
        topic.logs.extend(keys.iter().map(own));
        let topic = Arc::new(topic);
        // No client may write to a partition that a restart would set aside.
        let recorded = created.and_then(|_| self.attach(&topic)).and_then(|()| {
            let key = (topic.name.to_string(), topic.id);
            let others = self.all().into_iter().filter(|it| it.name != topic.name);
            let all: Vec<_> = others.chain([Arc::clone(&topic)]).collect();
            counts.disowned.remove(&key);
            self.record(counts, &all).inspect_err(|_| _ = counts.disowned.insert(key, present))
        });
        if let Err(error) = recorded {
            // An adopted directory can have records. It stays disowned, and startup sets it aside.
            let remove = |(index, log): (i32, Option<&Log>)| {
                log.is_none_or(|it| {
                    it.log_end_offset().get() == 0 && self.delete_logs(&topic, [index]).is_ok()
                })
            };
            // An offline disk can hold the partition that failed.
            let is_removed = topic.partitions().skip(present).all(remove);
            if is_removed && self.manager.offline_dirs().is_empty() {
                drop(self.disown(counts, &topic, None));
            }
            return Err(error);
        }
        self.known.write().insert(Arc::clone(&topic));
        Ok(topic)
    }

    /// Deletes the logs in one call, which rewrites each checkpoint once.
    fn delete_logs(
        &self,
        topic: &Topic,
        indexes: impl IntoIterator<Item = i32>,
    ) -> Result<(), TopicError> {
        let (mut partitions, mut remote) = (Vec::new(), Vec::new());
        let prepared = indexes.into_iter().try_for_each(|index| {
            if let Some(tiering) = &self.tiering {
                let deletion = tiering.prepare_deletion((topic.id, index))?;
                remote.extend(deletion.map(|it| (tiering, index, it)));
            }
            partitions.push(TopicPartition::new(&*topic.name, index));
            Ok(())
        });
        // Also after a failure, because a prepared log has lost its catalog.
        let deleted = self.manager.delete_all(&partitions);
        for (tiering, index, deletion) in remote {
            let log = self.manager.log(&TopicPartition::new(&*topic.name, index));
            if deleted.is_ok() || matches!(log, Err(ManagerError::Unknown { .. })) {
                tiering.commit_deletion((topic.id, index), deletion);
            }
        }
        deleted.map_err(|source| TopicError::Manager { source }).and(prepared)
    }

    fn create_logs(&self, id: Uuid, partitions: &[TopicPartition]) -> Result<Vec<Log>, TopicError> {
        let new = partitions.iter().map(|it| (it.clone(), NewLog::new().topic_id(id).is_new()));
        let logs =
            self.manager.get_or_create_all(new).map_err(|source| TopicError::Manager { source })?;
        logs.iter()
            .try_for_each(|it| it.serving().lead_alone())
            .map_err(|source| TopicError::Log { source })?;
        Ok(logs)
    }
}

impl Registry {
    fn insert(&mut self, topic: Arc<Topic>) {
        self.by_id.insert(topic.id, Arc::clone(&topic.name));
        self.by_name.insert(Arc::clone(&topic.name), topic);
    }

    /// Finds a topic whose name differs only in `.` and `_`. Source: `Topic.hasCollision` in Kafka.
    fn colliding(&self, name: &str) -> Option<&str> {
        if !name.contains(['.', '_']) {
            return None;
        }
        let same = |c: u8| if c == b'.' { b'_' } else { c };
        let mut names = self.by_name.keys().map(|known| &**known);
        names.find(|known| known.bytes().map(same).eq(name.bytes().map(same)))
    }

    fn remove(&mut self, name: &str) -> Option<Arc<Topic>> {
        let topic = self.by_name.remove(name)?;
        self.by_id.remove(&topic.id);
        Some(topic)
    }
}

pub(super) fn check_name(name: &str) -> Result<(), TopicError> {
    if name == CLUSTER_METADATA {
        return Err(TopicError::Reserved { name: name.to_owned() });
    }
    validate_topic(name).map_err(|source| TopicError::Name { source })
}

pub(super) fn check_count(count: i64) -> Result<u32, TopicError> {
    match u32::try_from(count) {
        Ok(fits @ 1..=MAX_PARTITIONS) => Ok(fits),
        _ => Err(TopicError::PartitionCount { count, max: MAX_PARTITIONS }),
    }
}

/// Bounds the directories and memory that one request or directory name can consume.
const MAX_PARTITIONS: u32 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_topic_names_are_rejected() {
        for bad in ["", ".", "..", "a/b", "../x", "a b", "ä", "a\0b", &"x".repeat(250)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        for good in ["a", "A.b_c-9", &"x".repeat(249)] {
            assert!(check_name(good).is_ok(), "{good}");
        }
    }

    #[test]
    fn partition_count_is_bounded() {
        assert!(
            check_count(0).is_err() && check_count(-1).is_err() && check_count(10_001).is_err()
        );
        assert_eq!(check_count(10_000).unwrap(), 10_000);
    }
}
