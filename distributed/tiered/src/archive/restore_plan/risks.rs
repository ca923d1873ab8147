//! Finds evidence that a restored partition would lose, revive or split records.

use std::collections::BTreeMap;

use alluvium_log_manager::metadata::PartitionImage;
use alluvium_log_manager::repair::install::{Installer, Plan};
use alluvium_log_manager::{
    Clock, LogConfig, MetadataImage, MetadataLog, Node, Offset, SystemClock, Timestamp,
    TopicConfig, TopicDefaults,
};
use alluvium_record_format::{Entries, Entry, Position};

use super::step::{Action, Step};
use crate::archive::FindingKind::{
    Adapted, LeftToReplication, RemoteRecords, Retention, SeveralCuts, SplitTransaction,
    StaleReplica, TopicConfigDiffers, Unchecked, UnknownConfig,
};
use crate::archive::topic::is_assumed;
use crate::archive::{ArchivedLog, BackupRun, Findings, RestoreSource, Result, some_of};

pub(super) const STALE: &str = "the leader may have removed tombstones that this copy lacks \
    (delete.retention.ms), so deleted keys would return";

#[derive(Debug)]
pub(super) struct Risks<'a> {
    pub(super) source: &'a RestoreSource,
    /// The cleanup settings under which each topic keeps what it kept.
    intended: BTreeMap<String, LogConfig>,
}

impl<'a> Risks<'a> {
    pub(super) const fn new(source: &'a RestoreSource) -> Self {
        Self { source, intended: BTreeMap::new() }
    }

    /// Returns whether a compacted replica must start empty. A follower fetches only from its log
    /// end on, so it keeps every key whose tombstone the leader has removed by then.
    pub(super) fn leaves_to_replication(
        &self,
        step: &mut Step,
        plan: &Plan,
        installer: &Installer,
        is_resumed: bool,
    ) -> bool {
        let (source, node, id) = (self.source, installer.node(), &step.log.id);
        let options = &source.options;
        let saved =
            [&source.metadata, &source.later_metadata].into_iter().flatten().map(|it| &it.log);
        let image = saved
            .chain(node.metadata_log())
            .max_by_key(|it| it.end_offset())
            .map(MetadataLog::image);
        let assigned = image.and_then(|it| it.topic(&id.topic)?.partition(id.partition));
        let replicas = assigned.map(|it| it.replicas.len()).or(step.log.topic().replication_factor);
        let is_new = plan.has_new_id && step.log.topic_id().is_some();
        step.has_leader =
            (options.whole_node || installer.is_kafka()) && !is_new && replicas > Some(1);
        if !step.has_leader || step.log.offsets().is_empty() {
            return false;
        }
        let looks_compacted = options.server.is_none() && step.log.topic().looks_compacted;
        let Some(limit) = tombstone_lifetime(&step.log, node, image, looks_compacted) else {
            return false;
        };
        let now = SystemClock.now();
        // The other half is for the download, the startup and the catch-up.
        let time = self.last_in_sync(step).filter(|it| it.get().abs_diff(now.get()) < limit / 2);
        step.deadline = time.map(|it| Timestamp::new(it.get().saturating_add_unsigned(limit)));
        if time.is_some() {
            return false;
        }
        let own = source.origin(id).node_id();
        let has_other = |it: &PartitionImage| it.isr.iter().any(|it| Some(*it) != own);
        let (kind, outcome) = if options.accepted.contains(&StaleReplica) {
            (StaleReplica, "give all replicas this copy")
        } else if is_resumed {
            (StaleReplica, "delete the directory that the interrupted restore has left")
        } else if !options.whole_node {
            (StaleReplica, "leave it to replication as --node does, unless all replicas are lost")
        } else if assigned.is_some_and(has_other) {
            (
                LeftToReplication,
                "left to replication; if all replicas are lost, pass --accept stale-replica",
            )
        } else {
            (StaleReplica, "no other replica is known to be in sync; see --metadata-log-dir")
        };
        step.findings.add(kind, step.log.name(), format!("{STALE}; {outcome}"));
        kind == LeftToReplication
    }

    /// Returns the last time at which the copy is known to have had all records of its leader.
    fn last_in_sync(&self, step: &Step) -> Option<Timestamp> {
        let (id, time) = (&step.log.id, step.time?);
        let (node, metadata) = (self.source.origin(id).node_id(), self.source.metadata.as_ref());
        let assigned =
            self.source.image().and_then(|it| it.topic(&id.topic)?.partition(id.partition));
        let bound = if step.is_rewound {
            self.source.options.to_time?
        } else if assigned.zip(node).is_some_and(|(it, node)| !it.isr.contains(&node)) {
            step.log.extents().last()?.segment.max_timestamp
        } else {
            metadata.filter(|it| it.node_id == node).and_then(|it| it.last_write).unwrap_or(time)
        };
        Some(time.min(bound))
    }

    /// Reports the records that the destination would lack or delete.
    pub(super) fn check_destination(
        &mut self,
        step: &mut Step,
        plan: &Plan,
        installer: &Installer,
    ) -> Result<()> {
        let (log, findings, start) = (&step.log, &mut step.findings, step.incoming.start);
        if step.incoming.is_tiered {
            let text = format!("its tiering bucket may hold records below offset {start}");
            if plan.remote_start.is_some() || self.source.options.from_offset.is_some() {
                findings.add(Adapted, log.name(), format!("{text}, which stay there"));
            } else {
                findings.add(
                    RemoteRecords,
                    log.name(),
                    format!("{text}, which are left out; see --tiered"),
                );
            }
        }
        if !installer.is_kafka() || log.offsets().is_empty() {
            return Ok(());
        }
        let topic = &log.id.topic;
        let image = installer.node().metadata_log().map(MetadataLog::image);
        if plan.has_new_id
            && let Some(old) = log.topic().partitions
            && let Some(new) = image.and_then(|it| it.topic(topic))
            && new.partitions().size_hint().0 > old
        {
            let text = format!("it now has more partitions than {old}, so keys map to other ones");
            findings.add(Unchecked, topic, text);
        }
        let found = installer.node().topic_config(topic);
        let (config, is_unknown) = (found.config(), found.unknown().is_some());
        if plan.has_new_id
            && !is_unknown
            && let Some(key) = self.harmful_key(log, config)?
        {
            let [old, new] =
                [&self.intended[topic], config].map(|it| it.to_properties()[key].clone());
            let is_proven = !is_assumed(&found, key) && log.effective_config().is_some();
            let text = format!(
                "with {key}={new}, Kafka would delete records that the backup's topic kept; set \
                 {key}={old} on the topic first"
            );
            let text =
                if is_proven { text } else { format!("its configs are not all known: {text}") };
            findings.add(if is_proven { TopicConfigDiffers } else { UnknownConfig }, topic, text);
        }
        let may_expire = is_assumed(&found, "retention.ms") || expired(log, config) > 0;
        // A dry run has not restored the node's metadata log.
        if is_unknown && self.source.options.whole_node && self.source.image().is_some() {
            return Ok(());
        }
        if is_unknown || (config.cleanup_policy().deletes() && may_expire) {
            let text = "Kafka applies each topic's own retention to the restored records, and \
                        ignores --set; check retention.ms before you start it";
            findings.add(Retention, topic, text);
        }
        Ok(())
    }

    /// Returns a key by which `config` deletes records of `log` that its old topic would keep.
    fn harmful_key(
        &mut self,
        log: &ArchivedLog,
        config: &LogConfig,
    ) -> Result<Option<&'static str>> {
        const KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
        if !self.intended.contains_key(&log.id.topic) {
            let saved = self.source.topic(&log.id, &mut Findings::default())?.config;
            let values = KEYS.into_iter().filter_map(|key| Some((key, saved.get(key)?.as_str())));
            self.intended.insert(log.id.topic.clone(), LogConfig::from_properties(values)?);
        }
        let old = &self.intended[&log.id.topic];
        let (was, is) = (old.cleanup_policy(), config.cleanup_policy());
        let has_limit = config.retention_ms().or(config.retention_bytes()).is_some();
        let kept = |it: &LogConfig| it.retention_bytes().unwrap_or(u64::MAX).min(log.size_bytes());
        let harms = [
            (is.compacts() && !was.compacts()) || (is.deletes() && has_limit && !was.deletes()),
            is.deletes() && expired(log, config) > expired(log, old),
            is.deletes() && kept(config) < kept(old),
        ];
        Ok(KEYS.into_iter().zip(harms).find(|it| it.1).map(|it| it.0))
    }

    /// Names the transactional partitions that were not copied in one cut.
    pub(super) fn check_cuts(&self, steps: &[Step], findings: &mut Findings) {
        let (source, mut cuts, mut split) = (self.source, BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for step in steps.iter().filter(|it| it.log.has_transactions()) {
            let (id, name) = (&step.log.id, step.log.name());
            let (url, run) = (source.origin(id).bucket().to_string(), source.run_of(id));
            // A leader supplies the rest of the transaction.
            let is_final = step.action == Action::Install && !step.has_leader;
            split.extend(
                (is_final && run.is_some_and(|it| it.split.contains(&name))).then(|| name.clone()),
            );
            cuts.entry((url, run.map(|it| it.id))).or_default().push(name);
        }
        if cuts.len() > 1 {
            let sets: Vec<_> = cuts.values().map(|it| format!("({})", some_of(it))).collect();
            let text =
                "a transaction may be split between these sets, which are from different runs";
            findings.add(SeveralCuts, "", format!("{text}: {}", sets.join(", ")));
        }
        let (all, text) =
            (cuts.values().flatten(), "the last transactions of these partitions may be split");
        let has_limit =
            source.options.to_time.is_some() || source.options.view.generation.is_some();
        if has_limit && all.clone().count() > 1 {
            findings.add(SeveralCuts, "", format!("{text}: {}", some_of(all)));
        }
        if !split.is_empty() {
            findings.add(SplitTransaction, "", format!("{text}: {}; see --run", split.join(", ")));
        }
    }
}

/// Returns the lowest `delete.retention.ms` in any config, unless the topic is not compacted.
fn tombstone_lifetime(
    log: &ArchivedLog,
    node: &Node,
    newest: Option<&MetadataImage>,
    looks_compacted: bool,
) -> Option<u64> {
    let (topic, saved) = (&log.id.topic, log.config(&[]).unwrap_or_default());
    let later =
        newest.map(|it| TopicDefaults::new(&saved).dynamic(it, None).topic_config(it, topic));
    let others = [Some(node.topic_config(topic)), later];
    let mut all = others.iter().flatten().map(TopicConfig::config).chain([&saved]);
    let known = others
        .iter()
        .flatten()
        .filter(|it| it.unknown().is_none() && !is_assumed(it, "delete.retention.ms"));
    let limit = known
        .map(|it| it.config().delete_retention_ms())
        .fold(saved.delete_retention_ms(), u64::min);
    (looks_compacted || all.any(|it| it.cleanup_policy().compacts())).then_some(limit)
}

/// Returns the number of leading extents that have exceeded `retention.ms`.
fn expired(log: &ArchivedLog, config: &LogConfig) -> usize {
    let oldest =
        config.retention_ms().map(|it| SystemClock.now().get().saturating_sub_unsigned(it));
    log.extents().iter().take_while(|it| Some(it.segment.max_timestamp.get()) < oldest).count()
}

/// Returns whether records past the limit of `log` may have replaced values before it.
pub(super) fn may_lack_values(log: &ArchivedLog, active: Option<Offset>) -> Result<bool> {
    // The cleaner never reads the active segment.
    if active.is_some_and(|base| base <= log.offsets().end) {
        return Ok(false);
    }
    let mut next = log.offsets().start.get();
    for bytes in log.extents().iter().flat_map(|it| log.read(it)) {
        for entry in Entries::new(&bytes?, Position::default()).flatten() {
            let Entry::Batch(batch) = entry else { return Ok(true) };
            let end = batch.header().last_offset().get().saturating_add(1);
            if end.saturating_sub(next) > batch.header().record_count().into() {
                return Ok(true);
            }
            next = next.max(end);
        }
    }
    Ok(next < log.offsets().end.get())
}

/// Returns the end of a store's backup, if segments that were uploaded before `run` exceed it.
pub(super) fn rolled_back_from(log: &ArchivedLog, run: &BackupRun) -> Option<Offset> {
    // A follower can lag behind the uploads of its leader.
    let end = log.backup.as_ref().filter(|it| it.cluster_id.is_none())?.offsets.end;
    let mut later = log.extents().iter().filter(|it| it.offsets.end > end);
    later.any(|it| it.segment.event_timestamp < run.started).then_some(end)
}
