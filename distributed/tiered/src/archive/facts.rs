//! The facts that a restore needs, each known or unknown: `docs/reference/backup.md#evidence`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::metadata::TopicImage;
use alluvium_log_manager::node::{
    ConfigSource, MetadataLog, Node, NodeKind, TopicConfig, TopicDefaults,
};
use alluvium_record_format::Uuid;
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::Io;

use super::generation::NO_TOPIC_ID;
use super::restore_source::deleted_topics;
use super::topic::is_throttle;
use super::{ArchivedLog, BackupRun, FindingKind, Findings, RestoreSource};

pub(super) type Fact<T> = Result<T, Unknown>;

/// A fact for which neither the backups nor the destination have evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unknown {
    #[error(
        "the cluster's topic ID is unknown, and a broker drops a partition with another one; \
         supply a current metadata log with --config or --metadata-log-dir, or pass --set-topic-id"
    )]
    TopicId,
    #[error(
        "its config and replicas are unknown, so deleted keys could return; pass a controller's \
         metadata log with --metadata-log-dir"
    )]
    Topic,
    #[error(
        "the broker's defaults are unknown, so its records could be deleted, or deleted keys \
         could return; pass --config"
    )]
    Defaults,
    #[error(
        "the destination's metadata log is empty or older than the backup; start the node once so \
         that it catches up, or pass a controller's with --metadata-log-dir"
    )]
    LaterHistory,
    #[error(
        "the destination has no history in common with the backup, as after a start on an empty \
         disk; --node --replace sets its metadata aside, and a new cluster needs a restore \
         without --node"
    )]
    CommonHistory,
}

impl Findings {
    /// Returns a fact without which records could be lost or revived, or refuses the restore.
    pub(super) fn require<T>(&mut self, subject: impl Display, fact: Fact<T>) -> Option<T> {
        // The operator cannot accept an unknown history, because that would restore nothing.
        let kind = match fact {
            Err(Unknown::LaterHistory | Unknown::CommonHistory) => FindingKind::UnknownHistory,
            _ => FindingKind::MissingEvidence,
        };
        fact.map_err(|unknown| self.add(kind, subject, unknown)).ok()
    }
}

/// Returns the node's metadata log, unless it is corrupt or newly formatted.
pub(super) fn usable_metadata(node: &Node) -> Option<&MetadataLog> {
    node.metadata_log().filter(|it| it.problems().is_empty() && it.end_offset().get() > 0)
}

/// Returns whether a metadata log has one of these topics, or records its deletion.
pub(super) fn knows_any(log: &MetadataLog, topic_ids: &BTreeSet<Uuid>) -> bool {
    topic_ids.iter().any(|id| log.image().topic_by_id(*id).is_some())
        || (log.problems().is_empty()
            && deleted_topics(log.path()).is_ok_and(|it| !it.is_disjoint(topic_ids)))
}

/// Returns the topic ID that a partition directory states.
pub(super) fn stored_topic_id(dir: &Path) -> Option<Uuid> {
    Some(PartitionMetadata::read(&Io::new(), dir).ok()??.topic_id)
}

impl RestoreSource {
    /// Proves that the node's metadata continues the backup's. Only then does an absent topic or
    /// assignment mean a later change. Cluster IDs prove nothing, because operators reuse them.
    pub(super) fn continuity(&self, node: &Node) -> Fact<()> {
        let log = node.metadata_log().filter(|it| it.end_offset().get() > 0);
        let log = log.ok_or(Unknown::LaterHistory)?;
        let saved: BTreeSet<_> = match self.image() {
            Some(image) => image.topics().map(TopicImage::id).collect(),
            None => self.ids.iter().map(|it| it.topic_id).filter(|it| *it != NO_TOPIC_ID).collect(),
        };
        if !(saved.is_empty() || knows_any(log, &saved)) {
            return Err(Unknown::CommonHistory);
        }
        // Another node's backup can be later than the destination's shutdown.
        let runs = self.locations.iter().filter_map(|it| it.runs.first());
        let end = runs.filter_map(|it| it.metadata_end).min();
        if Some(log.end_offset().get()) < end { Err(Unknown::LaterHistory) } else { Ok(()) }
    }

    /// Proves that the installer knows the topic ID that the node's broker expects.
    pub(super) fn topic_id(&self, log: &ArchivedLog, node: &Node, path: &Path) -> Fact<()> {
        // A node that lacks its metadata log fetches the one under which the backup was made.
        let is_own = self.options.whole_node && node.metadata_log().is_none();
        let is_known = node.kind() == NodeKind::Standalone
            || usable_metadata(node).is_some()
            || self.options.new_topic_id.is_some()
            || stored_topic_id(path).map_or(is_own || node.kind() == NodeKind::ZooKeeper, |it| {
                Some(it) == log.topic_id()
            });
        is_known.then_some(()).ok_or(Unknown::TopicId)
    }

    /// Returns the newest metadata log that has the topic of `log`.
    pub(super) fn newest_metadata<'a>(
        &'a self,
        log: &ArchivedLog,
        node: &'a Node,
    ) -> Option<&'a MetadataLog> {
        let saved = [&self.metadata, &self.later_metadata].into_iter().flatten().map(|it| &it.log);
        let all = saved.chain(usable_metadata(node));
        all.filter(|it| it.image().topic(&log.id.topic).is_some()).max_by_key(|it| it.end_offset())
    }

    /// Returns the partition's number of replicas.
    pub(super) fn replica_count(&self, log: &ArchivedLog, node: &Node) -> Fact<usize> {
        let (id, metadata) = (&log.id, self.newest_metadata(log, node));
        let assigned = metadata.and_then(|it| it.image().topic(&id.topic)?.partition(id.partition));
        // A partition that the metadata assigns to no node has no other replica.
        let is_alone = metadata.is_some() || self.run_of(id).is_some_and(BackupRun::is_standalone);
        let count = assigned.map(|it| it.replicas.len()).or(log.topic().replication_factor);
        count.or(is_alone.then_some(1)).ok_or(Unknown::Topic)
    }

    /// Returns whether any config of the topic compacts it, and its lowest `delete.retention.ms`.
    pub(super) fn compaction(&self, log: &ArchivedLog, node: &Node) -> (Fact<bool>, Fact<u64>) {
        const POLICY: &str = "cleanup.policy";
        let (name, topic, saved) =
            (&log.id.topic, log.topic(), log.config(&[]).unwrap_or_default());
        let image = self.newest_metadata(log, node).map(MetadataLog::image);
        let later =
            image.map(|it| TopicDefaults::new(&saved).dynamic(it, None).topic_config(it, name));
        let others: Vec<_> = later.into_iter().chain([node.topic_config(name)]).collect();
        let stating = |key| {
            let is_stated = move |it: &&TopicConfig| {
                it.value(key).is_some_and(|it| it.source < ConfigSource::Default)
            };
            others.iter().filter(is_stated).map(TopicConfig::config)
        };
        let lifetimes = stating("delete.retention.ms").map(LogConfig::delete_retention_ms);
        let has_own = topic.config.is_some();
        let lifetime = lifetimes.chain(has_own.then(|| saved.delete_retention_ms())).min();
        let has_server = self.options.server.is_some();
        let is_complete = has_own || image.is_some();
        let compacts = stating(POLICY).chain([&saved]).any(|it| it.cleanup_policy().compacts())
            || (topic.looks_compacted && !has_server);
        // Kafka does not tier a compacted topic.
        let is_known = compacts
            || log.has_remote_tier
            || (has_own && (log.knows_config(POLICY) || log.was_tiered()))
            || (is_complete && (has_server || stating(POLICY).next().is_some()));
        let lifetime = lifetime.unwrap_or(saved.delete_retention_ms());
        (
            is_known.then_some(compacts).ok_or(Unknown::Defaults),
            is_complete.then_some(lifetime).ok_or(Unknown::Topic),
        )
    }

    /// Returns the values of the backup's topic that the node's topic is known to lack.
    pub(super) fn lost_configs(&self, log: &ArchivedLog, found: &TopicConfig) -> Vec<String> {
        let (stated, own) = (log.topic().config.unwrap_or_default(), found.config());
        let pairs = stated.iter().map(|it| (it.0.as_str(), it.1.as_str()));
        let Ok(saved) = LogConfig::from_properties(pairs) else { return Vec::new() };
        let (saved, own) = (saved.to_properties(), own.to_properties());
        let is_lost = |(key, value): &(&str, String)| {
            stated.contains_key(*key)
                && found.unknown().is_none()
                && own.get(key) != Some(value)
                && !is_throttle(key)
                && self.options.settings.iter().all(|it| it.0 != *key)
        };
        saved.into_iter().filter(is_lost).map(|(key, value)| format!("{key}={value}")).collect()
    }
}
