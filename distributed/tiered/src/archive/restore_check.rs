//! Checks that a node has what its backup had: `docs/reference/backup.md#check-a-node`.

mod replica;

use std::collections::{BTreeMap, BTreeSet};

use alluvium_log_manager::inspect::Inventory;
use alluvium_log_manager::metadata::{InternalLog, MetadataImage, TopicImage, group_partition};
use alluvium_log_manager::node::{MetadataLog, Node, NodeKind};
use alluvium_log_manager::repair::install::InstallError;
use alluvium_record_format::Uuid;
use alluvium_recovery::MetaProperties;
use alluvium_segment::Io;

use self::replica::Replica;
use super::FindingKind::{Failed, NotCarriedOver, NotOnNode, Skipped, SourceLoss, Unchecked};
use super::backup::until_stable;
use super::facts::{stored_topic_id, usable_metadata};
use super::generation::NO_TOPIC_ID;
use super::identity::cluster_id;
use super::source::list;
use super::{ArchiveError, Backup, Findings, RestoreSource, Result, some_of};
use crate::PartitionId;

struct Check<'a> {
    source: &'a RestoreSource,
    node: &'a Node,
    image: Option<&'a MetadataImage>,
    /// Whether a topic that the node lacks was deleted on purpose after the backup.
    allows_deletions: bool,
    findings: &'a mut Findings,
}

/// How the node's topic relates to the saved topic of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Identity {
    Same,
    /// The topic was deleted, or the name has another topic ID.
    Gone,
    /// An unknown topic ID or an unreadable metadata log proves no deletion.
    Unknown,
}

impl RestoreSource {
    /// Reports the selected topics, records, topic configs and commits that the destination
    /// lacks. Returns the partitions that it compared.
    ///
    /// Downloads their records, and writes nothing to the node, whose broker may be running.
    pub fn check(&self, findings: &mut Findings) -> Result<Vec<PartitionId>> {
        let node = &self.options.read_node(&self.options.dirs)?;
        report_unreadable(node, findings);
        let image = usable_metadata(node).map(MetadataLog::image);
        // Any metadata log seems to continue a backup that has no topic IDs.
        let has_ids = self.image().is_some()
            || self.ids.is_empty()
            || self.ids.iter().any(|it| it.topic_id != NO_TOPIC_ID);
        let allows_deletions =
            has_ids && !self.options.names_topics() && self.continuity(node).is_ok();
        let is_other = |id: Option<i32>| id.is_some() && id != node.node_id();
        if allows_deletions && self.locations.iter().all(|it| is_other(it.node_id())) {
            let reason = "it has no backup of this node; pass that one, or --topic";
            return Err(ArchiveError::refused(self.locations[0].bucket(), reason));
        }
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

    /// Returns a partition's topic ID. The saved metadata log has it if the partition had none.
    fn saved_topic_id(&self, id: &PartitionId) -> Option<Uuid> {
        // A copy that has left its node may be of an earlier topic with this name.
        let listed = || Some(self.run_of(id).and(self.image())?.topic(&id.topic)?.id());
        Some(id.topic_id).filter(|it| *it != NO_TOPIC_ID).or_else(listed)
    }
}

/// Reports the unreadable files without which the check would leave something out.
fn report_unreadable(node: &Node, findings: &mut Findings) {
    let problems = node.metadata_log().into_iter().flat_map(MetadataLog::problems);
    problems.filter(|it| it.is_permission_denied()).for_each(|it| findings.add(Failed, "", it));
    for dir in node.log_dirs() {
        let error = MetaProperties::read(&Io::new(), dir.path()).err();
        if let Some(error) = error.filter(|it| it.damage().is_none()) {
            findings.add_error(&error.into());
        }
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
        let identity = match topic.map(TopicImage::id).or(stored).zip(source.saved_topic_id(id)) {
            Some((own, saved)) if own == saved => Identity::Same,
            None if self.image.is_none() || topic.is_some() => Identity::Unknown,
            _ => Identity::Gone,
        };
        let assigned = topic.and_then(|it| it.partition(id.partition));
        let is_elsewhere = self.is_elsewhere(&id.topic, id.partition);
        // Another cluster has its own internal topics.
        let is_foreign = match identity {
            Identity::Same => false,
            Identity::Gone => true,
            Identity::Unknown => !self.allows_deletions && !self.is_same_zookeeper_cluster(id),
        };
        if is_elsewhere || (is_foreign && InternalLog::of_topic(&id.topic).is_some()) {
            let text = if is_elsewhere {
                "not compared: it is assigned to other nodes"
            } else {
                "not compared: it may hold the internal state of another cluster"
            };
            self.findings.add(Skipped, name, text);
            return Ok(false);
        }
        let has_left = source.run_of(id).is_none() && !source.origin(id).runs.is_empty();
        let was_deleted = (has_left || source.is_deleted(id)) && topic.is_none() && dir.is_none();
        if (identity == Identity::Gone && self.allows_deletions)
            || (was_deleted && !source.options.names_topics())
        {
            let text = "not compared: the topic was deleted; --topic compares it with a new one";
            self.findings.add(NotCarriedOver, &id.topic, text);
            return Ok(false);
        }
        let is_stray = topic.zip(stored).is_some_and(|(topic, stored)| topic.id() != stored);
        let Some(dir) = dir.filter(|_| !is_stray) else {
            self.findings.add(NotOnNode, name, "the node has no replica of it");
            return Ok(false);
        };
        let mut log = self.findings.keep_problems(|it| source.origin(id).log(id, it))?;
        log.ignore_indexes();
        source.options.limit(&mut log, self.findings)?;
        log.take_problems().iter().for_each(|it| self.findings.add_error(it));
        log.losses().for_each(|it| self.findings.add(SourceLoss, &name, it));
        let is_same = identity == Identity::Same;
        let has_peers = is_same && assigned.is_some_and(|it| it.replicas.len() > 1);
        let found = until_stable(|| {
            let (partition, mut found) = (list(&dir)?, Findings::default());
            let config = Backup::config(self.node, &partition);
            let lost = source.lost_configs(&log, &config).join(", ");
            if self.node.node_id().is_some() && !lost.is_empty() {
                // The same topic may have been reconfigured since.
                let kind = if is_same { Unchecked } else { NotOnNode };
                found.add(kind, &id.topic, format!("its config lacks {lost}"));
            }
            let end = partition.end_offset()?;
            Replica { log: &log, partition, config, end, is_same, has_peers }
                .compare(&mut found)?;
            Ok(found)
        })?;
        self.findings.append(found);
        Ok(true)
    }

    /// Checks that the consumer groups whose commits belong on this node have them.
    fn commits(&mut self) -> Result<()> {
        let (source, topic) = (self.source, InternalLog::ConsumerOffsets.topic());
        let mut errors = Vec::new();
        let inventory = Inventory::read(self.node.log_dirs(), &mut errors);
        // The groups in an unreadable log directory would seem to belong to another node.
        for error in errors {
            self.findings.add_error(&InstallError::from(error).into());
        }
        let (replicas, mut local) = (inventory.partitions(topic), BTreeMap::new());
        for replica in replicas.values() {
            local.extend(replica.groups().map_err(InstallError::from)?);
        }
        let count = self.image.and_then(|it| it.topic(topic)?.partitions().count().try_into().ok());
        let ids = source.user_ids().into_iter();
        let wanted = ids.filter(|it| source.options.names_topics() || source.run_of(it).is_some());
        let wanted: BTreeSet<_> =
            wanted.filter(|it| !source.is_deleted(it)).map(|it| &it.topic).collect();
        for saved in self.findings.keep_problems(|it| source.group_offsets(it))? {
            let home = count.and_then(|it| group_partition(&saved.group, it));
            let is_foreign = |it| !replicas.contains_key(&it) && self.is_elsewhere(topic, it);
            if saved.is_share_group || home.is_some_and(is_foreign) {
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

    /// Returns whether a node without a metadata log has the cluster ID of a partition's run.
    /// `ZooKeeper` generates that ID, so no other cluster has it.
    fn is_same_zookeeper_cluster(&self, id: &PartitionId) -> bool {
        let saved = self.source.run_of(id).and_then(|it| it.cluster_id.clone());
        self.node.kind() == NodeKind::ZooKeeper && saved.is_some() && saved == cluster_id(self.node)
    }

    /// Returns whether the node's metadata assigns a partition to other nodes only.
    fn is_elsewhere(&self, topic: &str, partition: i32) -> bool {
        let assigned = self.image.and_then(|it| it.topic(topic)?.partition(partition));
        assigned.zip(self.node.node_id()).is_some_and(|(it, own)| !it.replicas.contains(&own))
    }
}
