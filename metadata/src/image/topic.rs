//! Topics and partitions in the metadata image.

use std::collections::BTreeMap;
use std::sync::Arc;

use alluvium_record_format::{LeaderEpoch, Uuid};

use crate::{Message, MetadataError};

/// The `Leader` of a `PartitionChangeRecord` that keeps the current leader.
const NO_LEADER_CHANGE: i32 = -2;

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    pub(super) name: String,
    pub(super) id: Uuid,
    pub(super) partitions: BTreeMap<i32, Arc<PartitionImage>>,
}

impl TopicImage {
    /// Returns the topic's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the topic's id, which each replica stores in `partition.metadata`.
    #[must_use]
    pub const fn id(&self) -> Uuid {
        self.id
    }

    /// Returns the partition with this index.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(&index).map(Arc::as_ref)
    }

    /// Returns all partitions with their indexes, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (i32, &PartitionImage)> {
        self.partitions.iter().map(|(index, partition)| (*index, &**partition))
    }
}

/// The replica assignment and leadership of a partition.
#[doc(alias = "PartitionRegistration")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionImage {
    /// The node ids of the replicas, preferred leader first.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The eligible leader replicas (KIP-966): out of the ISR, but with every committed record.
    pub elr: Vec<i32>,
    /// The replicas that left the ELR after an unclean shutdown, or the last leader.
    pub last_known_elr: Vec<i32>,
    /// The replicas that a reassignment is adding.
    pub adding_replicas: Vec<i32>,
    /// The replicas that a reassignment is removing.
    pub removing_replicas: Vec<i32>,
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<i32>,
    /// Incremented by each change that names a leader.
    pub leader_epoch: LeaderEpoch,
    /// Incremented by every change.
    pub partition_epoch: i32,
    /// The log directory id of each replica. Empty if the records predate directory assignment.
    pub directories: Vec<Uuid>,
    /// Whether the leader was elected uncleanly and has not yet reported its recovery.
    pub is_recovering: bool,
}

impl PartitionImage {
    /// Converts a `PartitionRecord`.
    pub(super) fn new(record: &Message) -> Result<Self, MetadataError> {
        let leader: i32 = record.get("Leader")?;
        Ok(Self {
            replicas: record.get("Replicas")?,
            isr: record.get("Isr")?,
            elr: record.get::<Option<_>>("EligibleLeaderReplicas")?.unwrap_or_default(),
            last_known_elr: record.get::<Option<_>>("LastKnownElr")?.unwrap_or_default(),
            adding_replicas: record.get("AddingReplicas")?,
            removing_replicas: record.get("RemovingReplicas")?,
            leader: (leader >= 0).then_some(leader),
            leader_epoch: LeaderEpoch::new(record.get("LeaderEpoch")?),
            partition_epoch: record.get("PartitionEpoch")?,
            directories: record.get("Directories")?,
            is_recovering: record.get::<i8>("LeaderRecoveryState")? == 1,
        })
    }

    /// Applies a `PartitionChangeRecord`, in which null means unchanged and epochs are implicit.
    pub(super) fn merge(&mut self, record: &Message) -> Result<(), MetadataError> {
        for (field, nodes) in [
            ("Replicas", &mut self.replicas),
            ("Isr", &mut self.isr),
            ("EligibleLeaderReplicas", &mut self.elr),
            ("LastKnownElr", &mut self.last_known_elr),
            ("AddingReplicas", &mut self.adding_replicas),
            ("RemovingReplicas", &mut self.removing_replicas),
        ] {
            if let Some(changed) = record.get(field)? {
                *nodes = changed;
            }
        }
        if let Some(directories) = record.get("Directories")? {
            self.directories = directories;
        }
        if let state @ 0.. = record.get::<i8>("LeaderRecoveryState")? {
            self.is_recovering = state == 1;
        }
        let leader: i32 = record.get("Leader")?;
        if leader != NO_LEADER_CHANGE {
            self.leader = (leader >= 0).then_some(leader);
            self.leader_epoch = LeaderEpoch::new(self.leader_epoch.get().saturating_add(1));
        }
        self.partition_epoch = self.partition_epoch.saturating_add(1);
        Ok(())
    }

    /// Returns whether a `ClearElrRecord` changes the partition.
    pub(super) const fn has_elr(&self) -> bool {
        !self.elr.is_empty() || !self.last_known_elr.is_empty()
    }

    /// Applies a `ClearElrRecord`, which counts as a change. Source: `TopicDelta.maybeClearElr`.
    pub(super) fn clear_elr(&mut self) {
        (self.elr, self.last_known_elr) = Default::default();
        self.partition_epoch = self.partition_epoch.saturating_add(1);
    }
}
