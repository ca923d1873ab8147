//! Checks that a node has what its backup had: `docs/reference/backup.md#check-a-node`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::inspect::Inventory;
use alluvium_log_manager::metadata::{InternalLog, TopicImage, group_partition};
use alluvium_log_manager::repair::install::InstallError;
use alluvium_log_manager::{CheckpointKind, MetadataImage, MetadataLog, Node, Offset};

use super::FindingKind::{NotCarriedOver, NotOnNode, Retention, SourceLoss, UnprovenDeletion};
use super::backup::until_stable;
use super::compare::Comparison;
use super::facts::{stored_topic_id, usable_metadata};
use super::source::{hint, list};
use super::{ArchivedLog, Backup, Findings, RestoreSource, Result, some_of};
use crate::PartitionId;

struct Check<'a> {
    source: &'a RestoreSource,
    node: &'a Node,
    image: Option<&'a MetadataImage>,
    /// Whether a topic that the node lacks was deleted on purpose after the backup.
    allows_deletions: bool,
    findings: &'a mut Findings,
}

impl RestoreSource {
    /// Reports the selected topics, records, topic configs and commits that `node` lacks. Returns
    /// the partitions that it compared.
    ///
    /// Downloads their records, and writes nothing to the node, whose broker may be running.
    pub fn check(&self, node: &Node, findings: &mut Findings) -> Result<Vec<PartitionId>> {
        let image = usable_metadata(node).map(MetadataLog::image);
        let allows_deletions = !self.options.names_topics() && self.continuity(node).is_ok();
        let mut check = Check { source: self, node, image, allows_deletions, findings };
        if self.ids.is_empty() && !allows_deletions {
            check.findings.add(NotOnNode, "", "the metadata log does not continue the backup's");
        }
        let mut compared = Vec::new();
        for id in &self.ids {
            match check.partition(id) {
                Ok(is_compared) => compared.extend(is_compared.then(|| id.clone())),
                Err(error) => check.findings.add_error(&error),
            }
        }
        // A cluster that has kept running may have deleted groups since.
        if !allows_deletions {
            check.commits()?;
        }
        Ok(compared)
    }
}

impl Check<'_> {
    /// Checks a partition, and returns whether the node has a replica to compare.
    fn partition(&mut self, id: &PartitionId) -> Result<bool> {
        let (source, name) = (self.source, id.name());
        let mut dirs = self.node.log_dirs().iter().map(|it| it.path().join(&name));
        let dir = dirs.find(|it| it.is_dir());
        let (stored, topic) = (
            dir.as_deref().and_then(stored_topic_id),
            self.image.and_then(|it| it.topic(&id.topic)),
        );
        let is_same = topic.map(TopicImage::id).or(stored) == Some(id.topic_id);
        let assigned = topic.and_then(|it| it.partition(id.partition));
        let is_elsewhere =
            assigned.zip(self.node.node_id()).is_some_and(|(it, own)| !it.replicas.contains(&own));
        // Another cluster has its own internal topics.
        if is_elsewhere || (!is_same && InternalLog::of_topic(&id.topic).is_some()) {
            return Ok(false);
        }
        let has_left = source.run_of(id).is_none() && !source.origin(id).runs.is_empty();
        let was_deleted = has_left && topic.is_none() && dir.is_none();
        if (!is_same && self.allows_deletions) || (was_deleted && !source.options.names_topics()) {
            let text = "not compared: the topic was deleted; --topic compares it with a new one";
            self.findings.add(NotCarriedOver, &id.topic, text);
            return Ok(false);
        }
        let is_stray = topic.zip(stored).is_some_and(|(topic, stored)| topic.id() != stored);
        let Some(dir) = dir.filter(|_| !is_stray) else {
            self.findings.add(NotOnNode, name, "the node has no replica of it");
            return Ok(false);
        };
        let mut log = source.origin(id).log(id, &mut Findings::default())?;
        log.ignore_indexes();
        source.options.limit(&mut log, self.findings)?;
        log.take_problems().iter().for_each(|it| self.findings.add_error(it));
        log.losses().for_each(|it| self.findings.add(SourceLoss, &name, it));
        let is_continued = is_same && topic.is_some();
        let has_peers = is_continued && assigned.is_some_and(|it| it.replicas.len() > 1);
        let found = until_stable(|| self.compare(&log, &dir, is_continued, has_peers))?;
        self.findings.append(found);
        Ok(true)
    }

    /// Compares a replica with its backup. A topic that `is_continued` may have a later config,
    /// and the other replicas of one that `has_peers` may have deleted records since.
    fn compare(
        &self,
        log: &ArchivedLog,
        dir: &Path,
        is_continued: bool,
        has_peers: bool,
    ) -> Result<Findings> {
        let (partition, name, mut found) = (list(dir)?, log.name(), Findings::default());
        let config = Backup::config(self.node, &partition);
        let lost = self.source.lost_configs(log, &config);
        if !is_continued && self.node.node_id().is_some() && !lost.is_empty() {
            found.add(NotOnNode, &log.id.topic, format!("its config lacks {}", lost.join(", ")));
        }
        let (saved, end) = (log.offsets(), partition.end_offset()?);
        let first = partition.logs().next().map(|it| it.0.base).unwrap_or_default();
        let stated = hint(&partition, CheckpointKind::LogStart)?.unwrap_or_default();
        let start = if config.is_tiered() { stated } else { stated.max(first) }.min(saved.end);
        let rules = if is_continued { Some(config.config().clone()) } else { log.retention() };
        if saved.start < start {
            let bytes = partition.logs().map(|it| it.1.bytes).sum();
            let is_selected = rules.as_ref().is_some_and(|it| log.may_start_at(start, bytes, it));
            let is_expected = has_peers || (is_selected && start < saved.end);
            let cause = if is_selected { " by retention" } else { "" };
            let text = format!("offsets {}..{start} have been deleted{cause}", saved.start);
            found.add(if is_expected { Retention } else { NotOnNode }, &name, text);
        }
        let committed = log.high_watermark().filter(|_| has_peers).unwrap_or(saved.end);
        let compacts = rules.as_ref().unwrap_or(config.config()).cleanup_policy().compacts();
        let comparison =
            Comparison::new(&partition, end, if compacts { end } else { Offset::new(0) });
        let offsets = saved.start.max(start).max(first)..committed.min(saved.end);
        let mut difference = comparison.compare_restored(log, &offsets)?;
        // The checkpointed high watermark can be seconds old, but an election empties no log.
        difference.add(if end <= saved.start { saved } else { end..offsets.end });
        if difference.fits_tombstones && !difference.keys.is_empty() {
            let text = "some keys of the backup are gone, which later tombstones can explain";
            found.add(UnprovenDeletion, name, text);
        } else if let Some(Range { start, end }) = difference.lost {
            let advice =
                if has_peers { "; a replica that is not in sync may yet get them" } else { "" };
            let text = format!("records in offsets {start}..{end} are missing or differ{advice}");
            found.add(NotOnNode, name, text);
        }
        Ok(found)
    }

    /// Checks that the consumer groups whose commits belong on this node have them.
    fn commits(&mut self) -> Result<()> {
        let (source, topic) = (self.source, InternalLog::ConsumerOffsets.topic());
        let inventory = Inventory::read(self.node.log_dirs(), &mut Vec::new());
        let (replicas, mut local) = (inventory.partitions(topic), BTreeMap::new());
        for replica in replicas.values() {
            local.extend(replica.groups().map_err(InstallError::from)?);
        }
        let count = self.image.and_then(|it| it.topic(topic)?.partitions().count().try_into().ok());
        let ids = source.user_ids().into_iter();
        let wanted = ids.filter(|it| source.options.names_topics() || source.run_of(it).is_some());
        let wanted: BTreeSet<_> = wanted.map(|it| &it.topic).collect();
        for saved in source.group_offsets(&mut Findings::default())? {
            let home = count.and_then(|it| group_partition(&saved.group, it));
            if saved.is_share_group || home.is_some_and(|it| !replicas.contains_key(&it)) {
                continue;
            }
            let own = local.get(&saved.group);
            let absent = saved.offsets.keys().filter(|key| {
                wanted.contains(&key.0) && own.is_none_or(|it| !it.offsets.contains_key(key))
            });
            let absent = some_of(absent.map(|it| format!("{}-{}", it.0, it.1)));
            if !absent.is_empty() {
                let text = format!("it has no commit for {absent}; see `restore --print commits`");
                self.findings.add(NotOnNode, format!("group {:?}", saved.group), text);
            }
        }
        Ok(())
    }
}
