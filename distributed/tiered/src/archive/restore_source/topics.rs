//! Derives the topics under whose configs a new cluster keeps what the old one kept.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::metadata::InternalLog;
use alluvium_log_manager::node::{ConfigSource, TopicDefaults};

use super::RestoreSource;
use crate::PartitionId;
use crate::archive::FindingKind::UnknownConfig;
use crate::archive::topic::is_throttle;
use crate::archive::{ArchivedLog, Findings, Result, retention};

/// A topic that the destination's cluster needs before the restore.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedTopic {
    /// The name.
    pub name: String,
    /// The partition count.
    pub partitions: usize,
    /// The replication factor, if it was saved.
    pub replication_factor: Option<usize>,
    /// The values that the topic or its brokers had set.
    pub config: BTreeMap<String, String>,
}

impl RestoreSource {
    /// Returns the selected topics, and `__consumer_offsets` if the backups have commits.
    pub fn topics(&self, findings: &mut Findings) -> Result<Vec<SavedTopic>> {
        let mut topics = Vec::new();
        // The restore writes the commits into the cluster's own `__consumer_offsets`.
        if let Some(log) = self.last_offset_log()? {
            topics.push(self.describe(&log.id.clone(), &[log], findings));
        }
        for ids in self.user_ids().chunk_by(|a, b| a.topic == b.topic) {
            topics.push(self.topic(ids[0], findings)?);
        }
        Ok(topics)
    }

    /// Returns the topic of a selected partition.
    pub(crate) fn topic(&self, id: &PartitionId, findings: &mut Findings) -> Result<SavedTopic> {
        let ids = &self.ids[self.ids.partition_point(|it| it.topic < id.topic)..];
        let (ids, mut copies) =
            (&ids[..ids.partition_point(|it| it.topic == id.topic)], Vec::new());
        for location in &self.locations {
            let saved = ids.iter().filter(|id| location.has(id));
            let runs = saved.map(|id| (location.run_of(id).map(|it| it.0.started), id));
            copies.extend(runs.max().map(|(time, id)| (time, location, id)));
        }
        copies.sort_by_key(|it| Reverse(it.0));
        // A node that the topic has left has an outdated config.
        let current = copies.iter().filter(|it| it.0.is_some() == copies[0].0.is_some());
        let logs = current.map(|it| it.1.log(it.2, findings)).collect::<Result<Vec<_>>>()?;
        Ok(self.describe(&ids[ids.len() - 1], &logs, findings))
    }

    /// Describes the topic of the `last` partition. `logs` has one copy per broker, newest first.
    fn describe(
        &self,
        last: &PartitionId,
        logs: &[ArchivedLog],
        findings: &mut Findings,
    ) -> SavedTopic {
        let (name, mut topic) = (last.topic.clone(), logs[0].topic());
        // A broker without a metadata log saves neither number, but its controller does.
        if let Some(listed) = self.image().and_then(|it| it.topic_by_id(last.topic_id)) {
            let counts = listed.partitions().map(|it| it.1.replicas.len());
            topic.replication_factor = topic.replication_factor.or(counts.min());
            topic.partitions = topic.partitions.or(Some(listed.partitions().count()));
        }
        let seen = usize::try_from(last.partition).unwrap_or_default() + 1;
        if topic.partitions.is_none() {
            findings.add(
                UnknownConfig,
                &name,
                format!(
                    "the backup has no partition count; using {seen}, and the default replicas"
                ),
            );
        }
        let mut config = topic.config.unwrap_or_default();
        if InternalLog::of_topic(&name).is_some() {
            config.entry("cleanup.policy".into()).or_insert_with(|| "compact".into());
        } else {
            config = self.effective_config(&name, logs, findings);
        }
        config.retain(|key, _| !is_throttle(key));
        let partitions = topic.partitions.unwrap_or(seen).max(seen);
        SavedTopic { name, partitions, replication_factor: topic.replication_factor, config }
    }

    fn effective_config(
        &self,
        topic: &str,
        logs: &[ArchivedLog],
        findings: &mut Findings,
    ) -> BTreeMap<String, String> {
        let mut known: Vec<_> = logs.iter().filter_map(ArchivedLog::effective_config).collect();
        let mut config = known.first().cloned().unwrap_or_default();
        // Another node can have newer metadata than those with the topic's partitions.
        let listed = self
            .image()
            .filter(|it| logs[0].topic_id().is_some_and(|id| it.topic_by_id(id).is_some()));
        if let Some(image) = listed.filter(|_| self.locations.len() > 1) {
            let newest = TopicDefaults::new(&LogConfig::default())
                .dynamic(image, None)
                .topic_config(image, topic);
            let stated = newest.values().filter(|it| it.1.source < ConfigSource::Default);
            config.extend(stated.map(|(key, it)| (key.to_owned(), it.value.clone())));
            known.push(config.clone());
        }
        let (defaults, settings) =
            (crate::archive::topic::kafka_defaults(), &self.options.settings);
        let is_open = |key: &&str| settings.iter().all(|it| it.0 != *key);
        for key in retention::KEYS.into_iter().filter(is_open) {
            let values = known.iter().map(|it| it.get(key).unwrap_or(&defaults[key]));
            // No limit is -1. The policy that deletes the least is `compact`.
            let reach =
                |it: &&String| it.parse().map_or((*it == "compact").into(), i64::cast_unsigned);
            if let Some(longest) = values.clone().max_by_key(reach)
                && values.clone().any(|it| it != longest)
            {
                findings.add(
                    UnknownConfig,
                    topic,
                    format!("the backups disagree on {key}; using {longest}"),
                );
                config.insert(key.into(), longest.clone());
            }
        }
        let key = "retention.ms";
        let is_stated = config.contains_key(key) || logs.iter().any(|it| it.knows_config(key));
        let deletes = config.get("cleanup.policy").is_none_or(|it| it.contains("delete"));
        if is_open(&key) && deletes && (known.is_empty() || !is_stated) {
            let lack = if known.is_empty() { "has no config" } else { "was made without --config" };
            findings.add(UnknownConfig, topic, format!("the backup {lack}; using {key}=-1"));
            config.insert(key.into(), "-1".into());
        }
        config.extend(settings.iter().cloned());
        config
    }
}
