//! Finds evidence that a restored partition would lose or split records.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_log_manager::node::{Node, TopicConfig};
use alluvium_log_manager::repair::install::{Installer, Plan};
use alluvium_log_manager::{LogConfig, Offset};
use alluvium_record_format::{Entries, Entry, Position};

use super::own_files::OwnFiles;
use super::step::{Action, Step};
use crate::archive::FindingKind::{
    Adapted, NotCarriedOver, RemoteRecords, Retention, SeveralCuts, SplitTransaction,
    TopicConfigDiffers, Unchecked, UnknownConfig,
};
use crate::archive::facts::{Fact, Unknown};
use crate::archive::retention::{KEYS, retention_config};
use crate::archive::topic::is_assumed;
use crate::archive::{ArchivedLog, BackupRun, Findings, RestoreSource, Result, some_of};

#[derive(Debug)]
pub(super) struct Risks<'a> {
    pub(super) source: &'a RestoreSource,
    /// See [`RestoreSource::continuity`].
    pub(super) continuity: Fact<()>,
    /// The voters, if the whole quorum is lost.
    pub(super) lost_voters: BTreeSet<i32>,
    /// Whether the destination's metadata log is another node's, which the operator has given.
    pub(super) has_live_metadata: bool,
    /// The cleanup settings under which each topic keeps what it kept.
    intended: BTreeMap<String, LogConfig>,
}

impl<'a> Risks<'a> {
    pub(super) fn new(source: &'a RestoreSource, files: &OwnFiles) -> Self {
        Self {
            source,
            continuity: Err(Unknown::LaterHistory),
            lost_voters: files.lost_voters.clone(),
            has_live_metadata: files.has_live_metadata,
            intended: BTreeMap::new(),
        }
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
            // The standalone broker's catalog of remote segments is in no backup.
            let is_listed = installer.is_kafka() || step.incoming.cluster_id.is_some();
            if (plan.remote_start.is_some() && is_listed)
                || self.source.options.from_offset.is_some()
            {
                findings.add(Adapted, log.name(), format!("{text}, which stay there"));
            } else {
                findings.add(
                    RemoteRecords,
                    log.name(),
                    format!("{text}, which are left out; see --tiered"),
                );
            }
        }
        let (node, is_node) = (installer.node(), self.source.options.whole_node);
        // Otherwise the partition gets a stored config without retention.
        let has_brokers_config = installer.is_kafka() || step.incoming.config.is_none();
        if !has_brokers_config {
            return Ok(());
        }
        let (topic, found) = (&log.id.topic, node.topic_config(&log.id.topic));
        let is_new = plan.has_new_id || !(installer.is_kafka() || is_node);
        if is_new && found.unknown().is_none() {
            self.check_new_topic(log, node, &found, findings)?;
        }
        // The age of an only copy's records counts from the restore.
        if !installer.is_kafka() && log.backup.as_ref().is_some_and(|it| it.is_only_copy) {
            return Ok(());
        }
        let is_seen = found.unknown().is_none() && !is_assumed(&found, "retention.ms");
        // A node keeps its `server.properties`, and gets its other configs back.
        let saved = log.retention().filter(|_| is_node && log.knows_config("retention.ms"));
        let saved = saved.filter(|_| !(is_seen && installer.is_kafka()));
        let config = saved.as_ref().unwrap_or(found.config());
        let (first, expired) = (log.offsets().start, log.expired_below(config));
        let may_delete = config.cleanup_policy().deletes() || found.unknown().is_some();
        let risk = match (is_seen || saved.is_some(), expired > first) {
            (true, true) => "some of its records have expired",
            (false, true) => "some of its records are older than the default retention",
            (false, false) if may_delete && !log.offsets().is_empty() => "its retention is unknown",
            _ => return Ok(()),
        };
        let text = "Kafka applies each topic's own retention to the restored records, and ignores \
                    --set; check retention.ms before you start it";
        findings.add(Retention, topic, format!("{risk}: {text}"));
        Ok(())
    }

    /// Compares a topic that was created for the restore with the backup's.
    fn check_new_topic(
        &mut self,
        log: &ArchivedLog,
        node: &Node,
        found: &TopicConfig,
        findings: &mut Findings,
    ) -> Result<()> {
        let (topic, saved) = (&log.id.topic, log.topic());
        let new = node.metadata_log().and_then(|it| it.image().topic(topic));
        if let Some((old, new)) = saved.partitions.zip(new)
            && new.partitions().size_hint().0 > old
        {
            let text = format!("it now has more partitions than {old}, so keys map to other ones");
            findings.add(Unchecked, topic, text);
        }
        let mut lost = self.source.lost_configs(log, found);
        let replicas = new.and_then(|it| Some(it.partition(log.id.partition)?.replicas.len()));
        let factors = saved.replication_factor.zip(replicas).filter(|(old, new)| new < old);
        lost.extend(factors.map(|it| format!("replication factor {}", it.0)));
        if !lost.is_empty() {
            let text = format!("the new topic lacks {}", lost.join(", "));
            findings.add(NotCarriedOver, format!("the config of {topic}"), text);
        }
        let harmful = self.harmful_key(log, found.config())?;
        let Some(key) = harmful.filter(|_| !log.offsets().is_empty()) else { return Ok(()) };
        let [old, new] =
            [&self.intended[topic], found.config()].map(|it| it.to_properties()[key].clone());
        let text = format!(
            "with {key}={new}, Kafka would delete records that the backup's topic kept; set \
             {key}={old} on the topic first"
        );
        if !is_assumed(found, key) {
            findings.add(TopicConfigDiffers, topic, text);
            return Ok(());
        }
        findings.add(UnknownConfig, topic, format!("its configs are not all known: {text}"));
        // A topic that stated no value followed its brokers' defaults before, too.
        if log.effective_config().is_some_and(|it| it.contains_key(key)) {
            findings.require(topic, Fact::<()>::Err(Unknown::Defaults));
        }
        Ok(())
    }

    /// Returns a key by which `config` deletes records of `log` that its old topic would keep.
    fn harmful_key(
        &mut self,
        log: &ArchivedLog,
        config: &LogConfig,
    ) -> Result<Option<&'static str>> {
        if !self.intended.contains_key(&log.id.topic) {
            let saved = self.source.topic(&log.id, &mut Findings::default())?.config;
            self.intended.insert(log.id.topic.clone(), retention_config(&saved)?);
        }
        let old = &self.intended[&log.id.topic];
        let (was, is) = (old.cleanup_policy(), config.cleanup_policy());
        let has_limit = config.retention_ms().or(config.retention_bytes()).is_some();
        let kept = |it: &LogConfig| it.retention_bytes().unwrap_or(u64::MAX).min(log.size_bytes());
        let harms = [
            (is.compacts() && !was.compacts()) || (is.deletes() && has_limit && !was.deletes()),
            log.expired_below(config) > log.expired_below(old),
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
