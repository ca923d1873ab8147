//! Makes the committed offsets of groups fit the partitions that were installed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use alluvium_log::Durability;
use alluvium_log::Log;
use alluvium_log::hosting::{CheckpointKeeper, LogState};
use alluvium_log::tasks::{Clock, Inline, SystemClock};
use alluvium_metadata::{CommittedOffset, Group, InternalLog, Message, group_partition, schemas};
use alluvium_node::{LogDir, PartitionPath};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Uuid,
};
use alluvium_recovery::Copies;
use alluvium_recovery::{CheckpointKind, TopicPartition};
use alluvium_segment::Io;

use super::{Incoming, InstallError, Installer, Plan, UnfinishedRestore, set_checkpoint};
use crate::Partition;
use crate::inspect::{Inventory, Replica};

const OFFSETS: &str = InternalLog::ConsumerOffsets.topic();

/// The offset that a group must have committed, so that it skips no record.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CommitChange {
    /// The group ID.
    pub group: String,
    /// The partition.
    pub partition: TopicPartition,
    /// The offset that the group had committed.
    pub from: Offset,
    /// The right offset.
    pub to: Offset,
    /// The topic ID that the commit must name.
    pub topic_id: Option<Uuid>,
    /// The client's metadata string.
    pub metadata: String,
    /// Whether the commit was written. That needs the only replica of the group's partition of
    /// `__consumer_offsets`. Otherwise the caller must send it to the running cluster.
    pub is_applied: bool,
}

impl fmt::Display for CommitChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, from, to, .. } = self;
        let group = group.escape_debug();
        let was = if from == to { String::new() } else { format!(" instead of {from}") };
        if self.is_applied {
            return write!(f, "group {group} resumes at offset {to}{was}");
        }
        write!(
            f,
            "group {group} must resume at offset {to}{was}, but this node does not have the only \
             copy of its commits; set it with kafka-consumer-groups.sh before the group runs"
        )
    }
}

/// The commits of each group, with the local replica that holds them.
type LocalCommits<'a> = BTreeMap<String, (&'a Replica, Group)>;

impl Installer {
    /// Corrects the commits that name the old topic ID or a lowered epoch, or lie past the log end.
    ///
    /// `saved` holds the source's groups. Their commits are copied for each partition with a new
    /// topic ID, unless the group has already committed there. A second call changes nothing.
    pub fn align_commits(
        &self,
        installed: &[Plan],
        saved: &BTreeMap<String, Group>,
    ) -> Result<Vec<CommitChange>, InstallError> {
        let mut errors = Vec::new();
        let inventory = Inventory::read(self.node.log_dirs(), &mut errors);
        let (replicas, mut local) = (inventory.partitions(OFFSETS), LocalCommits::new());
        for replica in replicas.values() {
            local.extend(replica.groups()?.into_iter().map(|(id, it)| (id, (*replica, it))));
        }
        let mut changes = Vec::new();
        for plan in installed.iter().cloned().chain(self.unchanged(installed, &inventory)) {
            if &*plan.name.topic != OFFSETS && (plan.is_only_copy || !self.is_kafka()) {
                changes.extend(changes_for(&plan, &local, saved)?);
            }
        }
        let topic = self.image().and_then(|it| it.topic(OFFSETS));
        let count = topic.and_then(|it| i32::try_from(it.partitions().count()).ok());
        let home = |group: &str| match local.get(group) {
            Some((replica, _)) => Some(replica.name.partition),
            None => group_partition(group, count?),
        };
        for (index, replica) in replicas {
            let is_alone = self.assignment(&replica.name).is_some_and(|it| it.replicas.len() == 1);
            let own = changes.iter_mut().filter(|it| home(&it.group) == Some(index));
            let mut own: Vec<_> = own.collect();
            let records: Vec<_> = own.iter().map(|it| it.encode()).collect::<Result<_, _>>()?;
            if !own.is_empty()
                && (is_alone || !self.is_kafka())
                && self.append(replica, &records)?
            {
                for change in &mut own {
                    change.is_applied = true;
                }
            }
        }
        Ok(changes)
    }

    /// Returns the node's other partitions if committed offsets were installed after them.
    fn unchanged(&self, installed: &[Plan], inventory: &Inventory) -> Vec<Plan> {
        let has_offsets = installed.iter().any(|it| &*it.name.topic == OFFSETS);
        let others = inventory.replicas().iter().filter(|it| has_offsets && it.is_current());
        let done: BTreeSet<_> = installed.iter().map(|it| it.name.to_string()).collect();
        let others = others.filter(|it| !done.contains(&it.name.to_string()));
        others.filter_map(|replica| self.plan_of(replica).ok()).collect()
    }

    fn plan_of(&self, replica: &Replica) -> Result<Plan, InstallError> {
        let incoming = Incoming::new(&replica.name.topic, replica.name.partition);
        self.plan(&Incoming { topic_id: replica.topic_id, replace: true, ..incoming })
    }

    /// Appends keys and values to the only replica of a table, such as `__consumer_offsets`.
    /// Returns false if the installer has not locked its log directory.
    pub fn append(
        &self,
        replica: &Replica,
        records: &[(Vec<u8>, Option<Vec<u8>>)],
    ) -> Result<bool, InstallError> {
        let (io, location) = (Io::new(), PartitionPath::resolve(&replica.path)?);
        let (dir, plan) = (LogDir::new(location.log_dir()), self.plan_of(replica)?);
        let Some(lock) = self.lock_of(dir.path()) else { return Ok(false) };
        UnfinishedRestore::new(dir.path()).write_checkpoints()?;
        let state = LogState::read(&io, &location, &dir.checkpoints(&io)?)?;
        let options = Log::options().config(self.node.config(&location).config().complete());
        let options = options.assuming(location.copies()?.unwrap_or(Copies::Undeclared));
        let options = options.durability(Durability::PageCache).state(state).lock(lock.clone());
        let options =
            options.offset_keeper(Arc::new(CheckpointKeeper::new(dir.path(), plan.key.clone())));
        dir.without_shutdown_marker(|| {
            let log = options.background(Arc::new(Inline::default())).open(&replica.path)?;
            let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::new(0));
            for (key, value) in records {
                let settings = BatchSettings::new(log.log_end_offset()).leader_epoch(epoch);
                let record = SimpleRecord::new().timestamp(SystemClock.now()).key(key);
                let mut batch = BatchBuilder::new(settings);
                batch.append(&value.as_ref().map_or(record, |it| record.value(it)))?;
                log.append_as_follower(batch.finish()?, epoch).map_err(Box::new)?;
            }
            log.flush(true)?;
            let end = log.log_end_offset();
            log.close()?;
            let kinds = [CheckpointKind::RecoveryPoint, CheckpointKind::HighWatermark];
            kinds.into_iter().try_for_each(|kind| set_checkpoint(dir.path(), kind, &plan, end))
        })?;
        Ok(true)
    }
}

fn changes_for(
    plan: &Plan,
    local: &LocalCommits<'_>,
    saved: &BTreeMap<String, Group>,
) -> Result<Vec<CommitChange>, InstallError> {
    let key = (plan.name.topic.to_string(), plan.name.partition);
    let is_ours = |it: &&CommittedOffset| {
        it.topic_id.is_none() || [plan.source_id, plan.topic_id].contains(&it.topic_id)
    };
    let saved = saved.iter().filter(|_| plan.has_new_id);
    let saved = saved.filter_map(|(id, it)| Some((id, it.offsets.get(&key).filter(is_ours)?)));
    let mut commits: BTreeMap<_, _> = saved.map(|(id, it)| (id, (it, true))).collect();
    for (id, (_, group)) in local {
        // A consumer of the re-created topic has committed offset 0 while it was empty.
        let is_final = |it: &&CommittedOffset| {
            it.offset.get() > 0 || commits.get(id).is_none_or(|saved| saved.0.offset == it.offset)
        };
        if let Some(commit) = group.offsets.get(&key).filter(is_ours).filter(is_final) {
            let is_stale =
                commit.topic_id.is_some_and(|id| plan.topic_id.is_some_and(|it| it != id))
                    || plan.max_epoch.is_some_and(|max| commit.leader_epoch > Some(max));
            commits.insert(id, (commit, is_stale));
        }
    }
    if commits.is_empty() {
        return Ok(Vec::new());
    }
    let end = Partition::read(&plan.path)?.end_offset()?;
    let wrong = commits.into_iter().filter(|(_, (it, is_stale))| *is_stale || it.offset > end);
    let change = |(group, (commit, _)): (&String, (&CommittedOffset, bool))| CommitChange {
        group: group.clone(),
        partition: plan.key.clone(),
        from: commit.offset,
        to: commit.offset.min(end),
        topic_id: plan.topic_id,
        metadata: commit.metadata.clone(),
        is_applied: false,
    };
    Ok(wrong.map(change).collect())
}

impl CommitChange {
    /// Encodes the commit without a leader epoch. It is dated now, so that it does not expire at
    /// the broker's first check.
    fn encode(&self) -> Result<(Vec<u8>, Option<Vec<u8>>), InstallError> {
        let now = SystemClock.now();
        let key = Message::new(&schemas::OFFSET_COMMIT_KEY).with("group", &*self.group);
        let key = key.with("topic", self.partition.topic());
        let key = key.with("partition", self.partition.partition()).encode()?;
        let value = Message::new(&schemas::OFFSET_COMMIT_VALUE).with("offset", self.to.get());
        let value = value.with("metadata", &*self.metadata).with("commitTimestamp", now.get());
        let value = value.with("topicId", self.topic_id.unwrap_or_default()).encode()?;
        Ok((key, Some(value)))
    }
}
