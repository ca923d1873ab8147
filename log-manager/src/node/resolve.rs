//! Combines a node's config sources into the effective config of one topic.

use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, PartitionMetadata};
use alluvium_segment::Io;

use super::dir_kind::{names, segment_base};
use super::error::with_causes;
use super::values::{DELETION_KEYS, Values};
use super::{
    ConfigSource, Node, NodeError, NodeKind, PartitionPath, StoredConfig, TopicConfig,
    UnknownConfig,
};

impl Node {
    /// Returns the effective config of a partition. [`ConfigSource`] gives the precedence.
    #[must_use]
    pub fn config(&self, partition: &PartitionPath) -> TopicConfig {
        self.resolve(partition.name().map_or("", |name| &name.topic), Some(partition))
    }

    /// Returns the effective config of a topic without reading any partition directory.
    ///
    /// Prefer [`config`](Self::config) for an existing partition: it also reads the stored config
    /// and checks the topic id.
    #[must_use]
    pub fn topic_config(&self, topic: &str) -> TopicConfig {
        self.resolve(topic, None)
    }

    fn resolve(&self, topic: &str, partition: Option<&PartitionPath>) -> TopicConfig {
        let mut values = self.defaults.clone();
        let mut errors = values.apply(ConfigSource::InternalTopic, internal(topic).iter().copied());
        let mut unknown = self.apply_metadata(topic, partition, &mut values, &mut errors);
        let in_metadata = self.metadata.is_some() && unknown.is_none();

        let kafka = values.clone();
        let is_stored = self.apply_stored(topic, partition, &mut values, &mut errors);
        if is_stored && in_metadata {
            unknown = disagreement(kafka, values.clone());
        } else if is_stored && unknown == Some(UnknownConfig::NotInMetadataLog) {
            // Alluvium created this topic on a Kafka disk.
            unknown = None;
        }
        if !in_metadata && partition.is_some_and(|it| self.looks_tiered(it) && !it.has_catalog()) {
            values.set(ConfigSource::Default, "remote.storage.enable", "true");
        }
        values.0.extend(self.overrides.0.clone());
        let mut config = values.build(&mut errors);
        if !config.remote_storage() && partition.is_some_and(PartitionPath::has_catalog) {
            values.set(ConfigSource::Default, "remote.storage.enable", "true");
            config = values.build(&mut errors);
        }

        let is_confirmed = in_metadata || is_stored;
        let is_default_policy = values.source("cleanup.policy") > ConfigSource::InternalTopic;
        let could_be_wrong =
            !is_confirmed && is_default_policy && config.cleanup_policy().deletes();
        let looks_compacted = could_be_wrong && self.evidence.compacted.contains(topic);
        let invalid = self.errors.iter().chain(&errors).next();
        let unknown = invalid
            .map(|error| UnknownConfig::Invalid { reason: with_causes(error) })
            .or(unknown)
            .or(looks_compacted.then_some(UnknownConfig::LooksCompacted));
        let assumed_from = if is_confirmed {
            (!self.has_static_config).then_some(ConfigSource::Default)
        } else {
            Some(ConfigSource::DynamicBroker)
        };
        TopicConfig { config, values, unknown, looks_compacted, assumed_from, errors }
    }

    /// Applies the topic's config from the metadata log, and returns any reason to doubt it.
    fn apply_metadata(
        &self,
        topic: &str,
        partition: Option<&PartitionPath>,
        values: &mut Values,
        errors: &mut Vec<NodeError>,
    ) -> Option<UnknownConfig> {
        let Some(log) = &self.metadata else {
            if self.has_cluster_marker {
                return Some(UnknownConfig::InCluster);
            }
            return (self.kind == NodeKind::Kraft).then_some(UnknownConfig::NoMetadataLog);
        };
        let file = partition.map_or(Ok(None), |it| PartitionMetadata::read(&Io::new(), it.path()));
        // Without its id, the partition could belong to an earlier topic of the same name.
        let unreadable = file.as_ref().err().map(|error| with_causes(error));
        let file = file.ok().flatten();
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

    /// Applies the configs that Alluvium stored, and returns whether there were any.
    fn apply_stored(
        &self,
        topic: &str,
        partition: Option<&PartitionPath>,
        values: &mut Values,
        errors: &mut Vec<NodeError>,
    ) -> bool {
        let of_broker = self.evidence.broker_topics.get(topic);
        errors.extend(values.apply(ConfigSource::Stored, of_broker.into_iter().flatten().cloned()));
        match partition.map(|partition| StoredConfig::read(&Io::new(), partition.path())) {
            Some(Ok(Some(config))) => {
                values.apply_config(ConfigSource::Stored, &config);
                return true;
            }
            Some(Err(error)) => errors.push(error),
            _ => {}
        }
        of_broker.is_some()
    }

    /// Returns whether the checkpointed log start offset suggests segments in remote storage.
    fn looks_tiered(&self, partition: &PartitionPath) -> bool {
        let Some(key) = partition.topic_partition() else { return false };
        if !self.evidence.with_log_start.contains(key.topic()) {
            return false;
        }
        if self.evidence.has_remote_storage {
            return true;
        }
        if self.kind == NodeKind::Standalone {
            return false;
        }
        let log_start = match self.evidence.log_starts.get(partition.log_dir()) {
            Some(checkpoint) => checkpoint.offset(&key),
            None => {
                OffsetCheckpoint::read(&Io::new(), CheckpointKind::LogStart, partition.log_dir())
                    .ok()
                    .and_then(|checkpoint| checkpoint.offset(&key))
            }
        };
        let names = names(partition.path()).unwrap_or_default();
        let local_start = names.iter().find_map(|name| segment_base(name));
        log_start.zip(local_start).is_some_and(|(log_start, local)| log_start < local)
    }
}

/// Compares the values that control deletion, after normalizing their text.
fn disagreement(kafka: Values, stored: Values) -> Option<UnknownConfig> {
    let [kafka, stored] = [kafka, stored].map(|mut it| it.build(&mut Vec::new()).to_properties());
    let key = DELETION_KEYS.into_iter().find(|key| kafka.get(key) != stored.get(key))?;
    Some(UnknownConfig::StoredConflict { key })
}

/// Returns the cleanup config with which Kafka creates an internal topic.
fn internal(topic: &str) -> &'static [(&'static str, &'static str)] {
    match topic {
        "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
        // Kafka trims these by offset, if at all, and never by age or size.
        "__share_group_state" | "__remote_log_metadata" | "__cluster_metadata" => {
            &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
        }
        _ => &[],
    }
}
