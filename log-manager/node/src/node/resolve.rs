//! Combines a node's config sources into the effective config of one topic.

use alluvium_platform::Shortage;
use alluvium_recovery::evidence::Ledger;
use alluvium_recovery::{CheckpointKind, PartitionMetadata};
use alluvium_segment::Io;

use super::dir_kind::{names, segment_base};
use super::error::with_causes;
use super::log_dir::CHECKPOINT_HEADER_BYTES;
use super::probe::Probe;
use super::values::Values;
use super::{
    BrokerTopics, ConfigSource, Node, NodeError, NodeKind, PartitionPath, StoredConfig,
    TieringEvidence, TopicConfig, TopicDefaults, UnknownConfig,
};
use crate::LogConfig;
use crate::config::DELETION_KEYS;

const REMOTE_STORAGE: &str = "remote.storage.enable";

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

    /// Returns the config that a topic has once its stored keys are unset.
    #[must_use]
    pub fn topic_defaults(&self, topic: &str) -> LogConfig {
        let found = self.topic_config(topic);
        // Earlier compaction says nothing about the defaults.
        let is_known = found.is_standalone && found.unknown == Some(UnknownConfig::LooksCompacted);
        if is_known { found.config } else { found.deletion_config() }
    }

    fn resolve(&self, topic: &str, partition: Option<&PartitionPath>) -> TopicConfig {
        let (mut values, mut errors) = self.defaults.for_topic(topic);
        let mut unknown = self.apply_metadata(topic, partition, &mut values, &mut errors);
        let in_metadata = self.metadata.is_some() && unknown.is_none();

        let kafka = in_metadata.then(|| values.clone());
        let file = partition.map_or(Ok(None), |it| StoredConfig::read(&Io::new(), it.path()));
        let file = file.map_err(|it| errors.push(it)).unwrap_or_default();
        let was_compacted = self.evidence.compacted.contains(topic);
        let log_dir = partition.map(PartitionPath::log_dir);
        self.keep_defaults(&mut values, was_compacted, log_dir, file.as_ref());
        let defaults = self.build_defaults(values.clone());
        let of_broker = self.evidence.broker_topics.iter().filter_map(|copy| copy.get(topic));
        errors.extend(values.apply(ConfigSource::Stored, of_broker.clone().flatten()));
        let followed = file.as_ref().map(|it| self.apply_overrides(&mut values, it));
        let is_stored = followed.is_some() || of_broker.count() > 0;

        let probe = Probe::default();
        let is_foreign = !is_stored && self.is_unformatted_kafka(&probe, partition);
        if !BrokerTopics::agree(self.evidence.broker_topics.iter().map(|copy| copy.get(topic))) {
            unknown = Some(UnknownConfig::CopiesDisagree);
        } else if is_stored && let Some(kafka) = kafka {
            unknown = disagreement(kafka, values.clone());
        } else if is_stored && unknown == Some(UnknownConfig::NotInMetadataLog) {
            // Alluvium created this topic on a Kafka disk.
            unknown = None;
        } else if is_foreign && unknown.is_none() {
            unknown = Some(UnknownConfig::Unformatted);
        } else if !is_stored && unknown.is_none() && self.has_lost_topic_configs() {
            unknown = Some(UnknownConfig::CopiesLost);
        }
        values.0.extend(self.overrides.0.clone());
        // A check that cannot be made counts as evidence, and its error makes the config unknown.
        let mut checked =
            |found: Result<bool, NodeError>| found.map_err(|it| errors.push(it)) != Ok(false);
        let has_catalog =
            partition.is_some_and(|it| checked(it.has_catalog().map_err(NodeError::file)));
        let is_confirmed = in_metadata || is_stored;
        // Only a manager's cleaner writes the cleaner checkpoint.
        let was_compacted = was_compacted
            || partition.is_some_and(|it| !is_confirmed && checked(has_been_compacted(it)));
        let is_stated = values.0.get(REMOTE_STORAGE).is_some_and(|it| it.value == "true");
        let starts_below_local = partition.is_some_and(|it| {
            !in_metadata && checked(self.starts_below_local(&probe, it, is_foreign, is_stated))
        });
        errors.extend(probe.finish().err());
        let facts = Facts {
            unknown,
            is_confirmed,
            is_standalone: self.kind == NodeKind::Standalone,
            was_compacted,
            may_have_been_compacted: self.evidence.unreadable_cleaner.clone(),
            tiering: TieringEvidence { stated_by: None, has_catalog, starts_below_local },
        };
        let mut config = self.defaults.conclude(values, errors, facts);
        let is_inherited = |key: &str| match (&followed, config.values.source(key)) {
            (Some(keys), source) => source != ConfigSource::Override && keys.contains(&key),
            (None, source) => source > ConfigSource::InternalTopic,
        };
        config.config = config
            .config
            .inheriting(is_inherited)
            .with_defaults(&defaults)
            .with_floors(|key| self.floor(key, file.as_ref(), &defaults))
            .altering(|key| file.as_ref().is_some_and(|it| it.is_altered(key)))
            .detached_if(file.as_ref().is_some_and(LogConfig::is_detached));
        let stored_defaults = file.as_ref().and_then(LogConfig::followed_defaults);
        config.is_outdated = stored_defaults.is_some_and(|it| *it != defaults);
        config.guesses_retention_time = self.guesses_retention_time(&config.values);
        if config.assumed_from.is_none() && !self.has_static_config {
            config.assumed_from = Some(ConfigSource::Default);
        }
        config
    }

    /// Returns whether the standalone broker has written its topic configs, and no copy is left.
    fn has_lost_topic_configs(&self) -> bool {
        self.kind == NodeKind::Standalone
            && self.evidence.broker_log_dirs.is_some()
            && self.evidence.broker_topics.is_empty()
    }

    /// Returns whether a partition is on a disk that looks like Kafka's, but has no identity.
    ///
    /// A program that supplies its own topic defaults may be a broker, and assign topic IDs.
    fn is_unformatted_kafka(&self, probe: &Probe, partition: Option<&PartitionPath>) -> bool {
        let Some(partition) = partition.filter(|_| self.kind == NodeKind::Standalone) else {
            return false;
        };
        let mut dirs = self.evidence.unformatted.iter();
        let Some((_, &(of_kafka, of_broker))) =
            dirs.find(|(dir, _)| probe.is_same_dir(dir, partition.log_dir()))
        else {
            return false;
        };
        let has_topic_id = || probe.exists(&partition.path().join(PartitionMetadata::FILE_NAME));
        of_kafka || (!self.has_own_defaults && (of_broker || has_topic_id()))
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

    /// Builds the config to which a topic's unset keys return.
    fn build_defaults(&self, mut values: Values) -> LogConfig {
        if self.guesses_retention_time(&values) {
            values.set(ConfigSource::Default, "retention.ms", "-1");
        }
        values.build(&mut Vec::new())
    }

    fn guesses_retention_time(&self, values: &Values) -> bool {
        self.lacks_retention_time() && values.source("retention.ms") == ConfigSource::Default
    }

    /// Returns whether the checkpointed log start offset suggests segments in remote storage.
    fn starts_below_local(
        &self,
        probe: &Probe,
        partition: &PartitionPath,
        is_foreign: bool,
        is_stated: bool,
    ) -> Result<bool, NodeError> {
        let is_kafka = is_foreign || self.kind != NodeKind::Standalone;
        if let Some(source) = self.evidence.unreadable_log_start.clone()
            && (self.evidence.has_remote_storage || is_kafka)
        {
            return Err(NodeError::Checkpoint { source });
        }
        let local_start = || match names(partition.path()) {
            Err(NodeError::File { source }) if source.is_not_found() => Ok(None),
            names => Ok(names?.iter().find_map(|name| segment_base(name))),
        };
        let (known, kind) = (&self.evidence.log_starts, CheckpointKind::LogStart);
        // Kafka's checkpoint has a header even without entries. Before 0.11 there was no such file.
        let is_expected = self.kind == NodeKind::Kraft || self.evidence.has_remote_storage;
        let size = probe.metadata(&kind.path(partition.log_dir())).map(|it| it.len());
        if is_kafka && size.map_or(is_expected, |bytes| bytes < CHECKPOINT_HEADER_BYTES) {
            return Ok(local_start()?.is_some_and(|local| local.get() > 0));
        }
        let key = partition.topic_partition();
        let Some(key) = key.filter(|it| self.evidence.with_log_start.contains(it.topic())) else {
            return Ok(false);
        };
        if self.evidence.has_remote_storage || !(is_kafka || is_stated) {
            return Ok(self.evidence.has_remote_storage);
        }
        let read = || {
            let checkpoint = super::LogDir::new(partition.log_dir()).checkpoint(&Io::new(), kind);
            probe.ok(checkpoint.map_err(NodeError::file))?.offset(&key)
        };
        let log_start = known.get(partition.log_dir()).map_or_else(read, |it| it.offset(&key));
        Ok(log_start.zip(local_start()?).is_some_and(|(log_start, local)| log_start < local))
    }
}

/// What a disk shows about a topic, besides config values.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) unknown: Option<UnknownConfig>,
    /// Whether the topic's own config was found.
    pub(super) is_confirmed: bool,
    /// Whether only Alluvium keeps the topic configs.
    pub(super) is_standalone: bool,
    pub(super) was_compacted: bool,
    /// The reason that `was_compacted` may be wrong.
    pub(super) may_have_been_compacted: Option<String>,
    pub(super) tiering: TieringEvidence,
}

impl TopicDefaults {
    /// Returns the values that a topic has without a config of its own.
    pub(super) fn for_topic(&self, topic: &str) -> (Values, Vec<NodeError>) {
        let mut values = self.values.clone();
        let errors = values.apply(ConfigSource::InternalTopic, internal(topic).iter().copied());
        (values, errors)
    }

    /// Builds the config from all layers, and decides whether it is certain and tiered.
    pub(super) fn conclude(
        &self,
        mut values: Values,
        mut errors: Vec<NodeError>,
        facts: Facts,
    ) -> TopicConfig {
        let mut config = values.build(&mut errors);
        let source = values.source(REMOTE_STORAGE);
        let stated_by = config.remote_storage().then_some(source);
        let tiering = TieringEvidence { stated_by, ..facts.tiering };
        // Only an explicit override can overrule the log start offset, and nothing the catalog.
        let is_inferred =
            tiering.has_catalog || (tiering.starts_below_local && source != ConfigSource::Override);
        if is_inferred && stated_by.is_none() {
            values.set(ConfigSource::Default, REMOTE_STORAGE, "true");
            config = values.build(&mut errors);
        }
        let is_default_policy = values.source("cleanup.policy") > ConfigSource::InternalTopic;
        let policy = config.cleanup_policy();
        // On Kafka's disks, an unseen override can be `compact` alone.
        let is_explained = facts.is_confirmed || (facts.is_standalone && policy.compacts());
        let could_be_wrong = !is_explained && is_default_policy && policy.deletes();
        let looks_compacted = could_be_wrong && facts.was_compacted;
        let all_errors = || self.errors.iter().chain(&errors);
        let invalid = all_errors().next().map(|error| with_causes(error));
        let unchecked = facts.may_have_been_compacted.filter(|_| could_be_wrong);
        let may_be_compacted = looks_compacted || unchecked.is_some();
        let unknown = (invalid.map(|reason| UnknownConfig::Invalid { reason }))
            .or(facts.unknown)
            .or(looks_compacted.then_some(UnknownConfig::LooksCompacted))
            .or(unchecked.map(|reason| UnknownConfig::Invalid { reason }));
        TopicConfig {
            shortage: all_errors().find_map(|error| Shortage::of(error)),
            assumed_from: (!facts.is_confirmed).then_some(ConfigSource::DynamicBroker),
            is_standalone: facts.is_standalone,
            is_outdated: false,
            guesses_retention_time: false,
            config,
            values,
            unknown,
            looks_compacted,
            may_be_compacted,
            tiering,
            errors,
        }
    }
}

/// Returns whether the partition's gap ledger records a compaction.
fn has_been_compacted(partition: &PartitionPath) -> Result<bool, NodeError> {
    let ledger = Ledger::read(&Io::new(), partition.path()).map_err(NodeError::file)?;
    Ok(ledger.compacted_below.get() > 0)
}

/// Compares the values that control deletion, after normalizing their text.
fn disagreement(kafka: Values, stored: Values) -> Option<UnknownConfig> {
    let [kafka, stored] = [kafka, stored].map(|mut it| it.build(&mut Vec::new()).to_properties());
    let key = DELETION_KEYS.into_iter().find(|key| kafka.get(key) != stored.get(key))?;
    Some(UnknownConfig::StoredConflict { key })
}

/// Returns the cleanup config with which Kafka creates an internal topic.
pub(super) fn internal(topic: &str) -> &'static [(&'static str, &'static str)] {
    match topic {
        "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
        // Kafka trims these by offset, if at all, and never by age or size.
        "__share_group_state" | "__remote_log_metadata" | "__cluster_metadata" => {
            &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
        }
        _ => &[],
    }
}
