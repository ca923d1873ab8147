//! Reads the sources of a topic's config from a node's disks. `decide` applies the rules.

use alluvium_platform::Shortage;
use alluvium_recovery::PartitionMetadata;
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::Io;

use super::decide::Sources;
use super::error::with_causes;
use super::own_keys::OwnKeys;
use super::probe::Probe;
use super::{
    BrokerTopics, ConfigSource, Node, NodeError, NodeKind, PartitionPath, TopicConfig,
    UnknownConfig,
};
use crate::{ConfigError, KeyChanges, LogConfig};

impl Node {
    /// Returns the effective config of a partition. [`ConfigSource`] gives the precedence.
    #[must_use]
    pub fn config(&self, partition: &PartitionPath) -> TopicConfig {
        self.resolve(topic_of(partition), Some(partition), &KeyChanges::default())
    }

    /// Returns the config that a partition has after `changes`. Its directory need not exist.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Conflict`] if a new value contradicts another one.
    pub fn config_after(
        &self,
        partition: &PartitionPath,
        changes: &KeyChanges,
    ) -> Result<TopicConfig, ConfigError> {
        let found = self.resolve(topic_of(partition), Some(partition), changes);
        let refused = found.errors.iter().find_map(|error| match error {
            NodeError::Config { origin: ConfigSource::Override, source } => Some(source.clone()),
            _ => None,
        });
        refused.map_or(Ok(found), Err)
    }

    /// Returns the effective config of a topic without reading any partition directory.
    ///
    /// Prefer [`config`](Self::config) for an existing partition: it also reads the stored config
    /// and checks the topic id.
    #[must_use]
    pub fn topic_config(&self, topic: &str) -> TopicConfig {
        self.resolve(topic, None, &KeyChanges::default())
    }

    fn resolve(
        &self,
        topic: &str,
        partition: Option<&PartitionPath>,
        changes: &KeyChanges,
    ) -> TopicConfig {
        let mut sources = self.defaults.sources(topic);
        sources.is_standalone = self.kind == NodeKind::Standalone;
        sources.overrides = self.overrides.clone();
        sources.missing = self.apply_metadata(topic, partition, &mut sources);
        let in_metadata = self.metadata.is_some() && sources.missing.is_none();
        sources.in_metadata = in_metadata.then(|| sources.values.clone());

        let of_broker = self.evidence.broker_topics.iter().map(|copy| copy.get(topic));
        let keys = of_broker.clone().flatten().flatten();
        sources.errors.extend(sources.values.apply(ConfigSource::Stored, keys));
        let own = partition.map(|it| self.apply_own_keys(it, changes, &mut sources));
        let has_file = matches!(own, Some(OwnKeys::Stored(_)));
        let is_stored = has_file || of_broker.clone().any(|it| it.is_some());

        let probe = Probe::default();
        let is_foreign = !is_stored && self.is_unformatted_kafka(&probe, partition);
        if !BrokerTopics::agree(of_broker) {
            sources.missing = Some(UnknownConfig::CopiesDisagree);
        } else if is_stored {
            // Alluvium created this topic on a Kafka disk.
            sources.missing.take_if(|it| *it == UnknownConfig::NotInMetadataLog);
        } else if is_foreign {
            sources.missing = Some(UnknownConfig::Unformatted);
        } else if sources.is_standalone && self.has_lost_topic_configs() {
            sources.missing = Some(UnknownConfig::CopiesLost);
        }
        if let Some(partition) = partition {
            self.add_tiering_evidence(&probe, partition, is_foreign, &mut sources);
        }
        sources.errors.extend(probe.finish().err());

        let has_defaults = self.has_static_config || !self.defaults.recorded_in.is_empty();
        let is_authoritative = in_metadata || (sources.is_standalone && self.is_brokers());
        let is_new = matches!(own, Some(OwnKeys::New)) && sources.is_standalone;
        sources.assumed_from = if is_authoritative || is_stored || (is_new && has_defaults) {
            (!has_defaults).then_some(ConfigSource::Default)
        } else {
            Some(ConfigSource::DynamicBroker)
        };
        // As in Kafka, a client can unset the policy of a topic that was compacted.
        let is_explained = is_authoritative && has_defaults;
        sources.decide(changes, || {
            if is_explained { Ok(None) } else { self.compaction(partition, topic) }
        })
    }

    /// Adds the partition's own keys, those of its siblings, and whether to store them.
    fn apply_own_keys(
        &self,
        partition: &PartitionPath,
        changes: &KeyChanges,
        sources: &mut Sources,
    ) -> OwnKeys {
        let mut unless_failed = |error| sources.errors.push(error);
        let own = self.own_keys(partition.path()).map_err(&mut unless_failed);
        let siblings = self.sibling_keys(partition).map_err(unless_failed).unwrap_or_default();
        let own = own.unwrap_or(OwnKeys::Lost);
        let of_topic = siblings.iter().flatten().next().cloned();
        sources.keys = match &own {
            OwnKeys::Stored(keys) => Some(keys.clone()),
            OwnKeys::Absent => Some(LogConfig::default()),
            OwnKeys::New if siblings.is_empty() => Some(LogConfig::default()),
            OwnKeys::New | OwnKeys::Lost => of_topic,
        };
        sources.is_restored =
            matches!(own, OwnKeys::Lost) && sources.keys.is_some() && sources.is_standalone;
        // Without a manager, no default can delete in place of the lost keys.
        let is_lost = matches!(own, OwnKeys::Lost) || sources.keys.is_none();
        if is_lost && (self.has_manager || changes.is_empty()) {
            sources.missing.get_or_insert(UnknownConfig::Lost);
        }
        sources.siblings = siblings.into_iter().flatten().collect();
        sources.is_independent = !self.has_manager;
        let is_owner = self.has_static_config && self.stores_configs;
        sources.is_storable = match own {
            OwnKeys::Stored(_) | OwnKeys::Lost => true,
            OwnKeys::New if self.stores_in_partitions() => true,
            // A mere open adds no file to another program's log.
            _ if self.stores_in_partitions() => is_owner || !changes.is_empty(),
            _ => {
                is_owner
                    && !(changes.is_empty() && sources.siblings.iter().all(LogConfig::is_empty))
            }
        };
        own
    }

    /// Returns the doubt that a policy without `compact` raises, if the topic has been compacted.
    fn compaction(
        &self,
        partition: Option<&PartitionPath>,
        topic: &str,
    ) -> Result<Option<UnknownConfig>, NodeError> {
        // Only a manager's cleaner writes the cleaner checkpoint.
        let ledger = partition.map(|it| Ledger::read(&Io::new(), it.path()));
        let ledger = ledger.transpose().map_err(NodeError::file)?.unwrap_or_default();
        if self.evidence.compacted.lock().contains(topic) || ledger.compacted_below.get() > 0 {
            return Ok(Some(UnknownConfig::LooksCompacted));
        }
        Ok(self.evidence.unreadable_cleaner.clone().map(|reason| UnknownConfig::Invalid { reason }))
    }

    /// Returns whether the standalone broker has written its topic configs, and no copy is left.
    fn has_lost_topic_configs(&self) -> bool {
        self.evidence.broker_log_dirs.is_some() && self.evidence.broker_topics.is_empty()
    }

    /// Returns whether a partition is on a disk that looks like Kafka's, but has no identity.
    fn is_unformatted_kafka(&self, probe: &Probe, partition: Option<&PartitionPath>) -> bool {
        let Some(partition) = partition.filter(|_| self.kind == NodeKind::Standalone) else {
            return false;
        };
        let mut dirs = self.evidence.unformatted.iter();
        let Some((_, &is_kafka)) =
            dirs.find(|(dir, _)| probe.is_same_dir(dir, partition.log_dir()))
        else {
            return false;
        };
        let has_topic_id = || probe.exists(&partition.path().join(PartitionMetadata::FILE_NAME));
        is_kafka || (!self.evidence.has_own_defaults && has_topic_id())
    }

    /// Applies the topic's config from the metadata log, and returns any reason to doubt it.
    fn apply_metadata(
        &self,
        topic: &str,
        partition: Option<&PartitionPath>,
        Sources { values, errors, .. }: &mut Sources,
    ) -> Option<UnknownConfig> {
        let Some(log) = &self.metadata else {
            if self.is_cluster_member {
                return Some(UnknownConfig::InCluster);
            }
            return (self.kind == NodeKind::Kraft).then_some(UnknownConfig::NoMetadataLog);
        };
        let file = partition.map_or(Ok(None), |it| PartitionMetadata::read(&Io::new(), it.path()));
        // Without its id, the partition could belong to an earlier topic of the same name.
        let unreadable = file.as_ref().err().map(|error| with_causes(error));
        let file = file.unwrap_or_else(|error| {
            errors.extend(Shortage::of(&error).map(|_| NodeError::file(error)));
            None
        });
        let found = log.image().topic(topic);
        let is_known = found.is_some_and(|it| file.is_none_or(|file| file.topic_id == it.id()));
        if is_known {
            errors.extend(values.apply(ConfigSource::Topic, log.image().topic_configs(topic)));
        }
        if !log.problems().is_empty() {
            return Some(UnknownConfig::UnreadableMetadataLog { path: log.path().into() });
        }
        if !is_known {
            return Some(UnknownConfig::NotInMetadataLog);
        }
        unreadable.map(|reason| UnknownConfig::Invalid { reason })
    }
}

fn topic_of(partition: &PartitionPath) -> &str {
    partition.name().map_or("", |name| &name.topic)
}
