//! Builds the registry from the loaded logs, and deals with the partitions that are missing.

use std::collections::HashMap;
use std::sync::Arc;

use alluvium_log_manager::LogManager;
use alluvium_log_manager::lifecycle::StartReport;
use alluvium_recovery::{PartitionMetadata, TopicPartition};
use alluvium_segment::Io;
use parking_lot::{Mutex, RwLock};

use super::{MAX_PARTITIONS, Registry, TopicError, Topics};
use crate::identity::random_uuid;
use crate::store::{PartitionCounts, TopicConfigs};
use crate::topic::Topic;

impl Topics {
    /// Builds the registry from the manager's logs and the recorded topics.
    ///
    /// This broker is the only replica, so every record in a log is committed.
    pub(crate) fn load(
        manager: LogManager,
        configs: TopicConfigs,
        counts: PartitionCounts,
    ) -> Result<Self, TopicError> {
        let mut found: HashMap<String, Vec<TopicPartition>> =
            counts.topics().map(|topic| (topic.clone(), Vec::new())).collect();
        for partition in manager.partitions() {
            // The number sizes the topic's log vector.
            if !u32::try_from(partition.partition()).is_ok_and(|it| it < MAX_PARTITIONS) {
                tracing::error!(%partition, max = MAX_PARTITIONS, "skipping: number exceeds limit");
                continue;
            }
            found.entry(partition.topic().to_owned()).or_default().push(partition);
        }
        let mut known = Registry::default();
        for (name, partitions) in found {
            known.insert(Arc::new(load_topic(&manager, &counts, &name, &partitions)?));
        }
        let (known, counts) = (RwLock::new(known), Mutex::new(counts));
        Ok(Self { manager, configs, known, tiering: None, counts, awaits_disk: false })
    }

    /// Reports the partitions that no log directory has, or with `recreate` creates them empty.
    /// Then records the topics and the log directories.
    pub(crate) fn settle(
        &mut self,
        report: &StartReport,
        recreate: bool,
    ) -> Result<(), TopicError> {
        let is_online = report.dirs.iter().all(|dir| dir.failure.is_none());
        if self.configs.is_kafka_disk() {
            // A metadata response has no room for the reason that a topic is not created.
            if let Err(refusal) = self.configs.check_new_partitions() {
                tracing::warn!("new topics and partitions are refused: {refusal}");
            }
            if is_online {
                self.configs.list_log_dirs();
            }
            return Ok(());
        }
        let not_loaded = || report.dirs.iter().flat_map(|dir| &dir.not_loaded);
        let is_lost = |partition: &TopicPartition| {
            self.manager.log(partition).is_err() && !not_loaded().any(|it| it.0 == *partition)
        };
        let mut has_lost = false;
        for topic in self.all().into_iter().filter(|it| it.logs.iter().any(Option::is_none)) {
            // New segments would repeat the offsets of those in the bucket.
            let is_tiered = self.configs.may_be_tiered(&topic.name);
            let keys =
                topic.partitions().map(|(index, _)| TopicPartition::new(&*topic.name, index));
            let mut completed = Topic::clone(&topic);
            for (partition, slot) in keys.zip(&mut completed.logs).filter(|it| is_lost(&it.0)) {
                let advice = match (is_online, is_tiered) {
                    (false, _) => "bring every log directory online, or remove it from `log.dirs`",
                    (true, true) => "restore it from its bucket, or delete the topic",
                    (true, false) if recreate => {
                        *slot = self.create_logs(topic.id, std::slice::from_ref(&partition))?.pop();
                        tracing::warn!(%partition, "recreated a lost partition without records");
                        continue;
                    }
                    (true, false) => "restore it, or start once with --recreate-lost-partitions",
                };
                tracing::error!(%partition, "the partition is missing and has no leader; {advice}");
                has_lost = true;
            }
            self.known.write().insert(Arc::new(completed));
        }
        let mut counts = self.counts.lock();
        let is_absent = self.configs.has_absent_dir();
        if is_absent && !counts.exists() {
            tracing::warn!(
                "no partition counts are recorded; topics may lack their last partitions"
            );
        }
        let is_needed = has_lost || !counts.disowned.is_empty();
        self.awaits_disk = !is_online || (is_absent && is_needed && !recreate);
        if !self.awaits_disk {
            counts.disowned.retain(|(topic, _), _| not_loaded().any(|it| it.0.topic() == topic));
            self.configs.list_log_dirs();
        }
        self.record(&mut counts, &self.all())
    }
}

fn load_topic(
    manager: &LogManager,
    counts: &PartitionCounts,
    name: &str,
    partitions: &[TopicPartition],
) -> Result<Topic, TopicError> {
    let (io, mut found, mut count) = (Io::new(), Vec::new(), 0);
    for partition in partitions {
        let Ok(index) = usize::try_from(partition.partition()) else { continue };
        let log = manager.log(partition).map_err(|source| TopicError::Manager { source })?;
        match PartitionMetadata::read(&io, &log.dir().path()) {
            Ok(metadata) => found.push((index, log, metadata.map(|it| it.topic_id))),
            Err(source) => {
                // The topic ID is unknown, so skip this partition and serve the others.
                let error = &source as &dyn std::error::Error;
                tracing::error!(%partition, error, "skipping partition with unreadable topic ID");
                count = count.max(index.saturating_add(1));
            }
        }
    }
    let stored = found.iter().find_map(|(_, _, id)| *id);
    let is_of_topic = |id| stored.is_none() || found.iter().any(|it| it.2 == Some(id));
    let recorded = counts.shapes(name).filter(|it| is_of_topic(it.0)).max_by_key(|it| it.1);
    let id = match recorded.map(|(id, _)| id).or(stored) {
        Some(id) => id,
        None => random_uuid(),
    };
    let mut logs = vec![None; count.max(recorded.map_or(0, |(_, count)| count))];
    for (index, log, own_id) in found {
        if own_id.is_some_and(|it| it != id) && recorded.is_some_and(|(_, count)| index >= count) {
            tracing::error!(partition = log.name(), "skipping a partition of an earlier topic");
            continue;
        }
        if stored.is_none() {
            let written = PartitionMetadata::new(id).write(&io, &log.dir().path());
            written.map_err(|source| TopicError::File { source })?;
        }
        log.serving().lead_alone().map_err(|source| TopicError::Log { source })?;
        logs.resize(logs.len().max(index.saturating_add(1)), None);
        if let Some(slot) = logs.get_mut(index) {
            *slot = Some(log);
        }
    }
    Ok(Topic { name: Arc::from(name), id, logs })
}
