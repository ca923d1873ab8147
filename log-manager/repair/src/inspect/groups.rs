//! Reads committed offsets and computes the lag of local partitions.

use std::collections::BTreeMap;

use alluvium_log::read::RecordRef;
use alluvium_metadata::{Group, GroupType, GroupsImage, InternalLog, MetadataError};
use alluvium_record_format::{ControlRecord, Offset, Timestamp, Uuid};

use super::{InspectError, Inventory, Replica, or_collect};

/// A group and its positions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupLag {
    /// The group id.
    pub id: String,
    /// The group's protocol.
    pub group_type: GroupType,
    /// The number of members, or `None` for a share group whose group coordinator is elsewhere.
    pub members: Option<usize>,
    /// The positions, ordered by topic and partition.
    pub partitions: Vec<PartitionLag>,
}

/// A group's position in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionLag {
    /// The topic name. Share groups store only the id, so it is `None` without a local replica.
    pub topic: Option<String>,
    /// The topic id, if the coordinator stored one.
    pub topic_id: Option<Uuid>,
    /// The partition index.
    pub partition: i32,
    /// The committed offset, or a share group's start offset.
    pub offset: Option<Offset>,
    /// The end offset of the local replica, if there is one and its topic id matches.
    pub log_end: Option<Offset>,
    /// The number of offsets left to consume. Negative if the local replica ends earlier.
    pub lag: Option<i64>,
    /// The time of the commit. Share groups have none.
    pub committed: Option<Timestamp>,
    /// The client's metadata string.
    pub metadata: String,
}

impl Inventory {
    /// Returns the groups in the local partitions of the coordinators' topics, ordered by id.
    pub fn groups(&self, errors: &mut Vec<InspectError>) -> Vec<GroupLag> {
        let mut image = GroupsImage::default();
        for replica in self.partitions(InternalLog::ConsumerOffsets.topic()).values() {
            errors.extend(replica.replay(|record| apply(&mut image, record)).err());
            image.end_partition();
        }
        for replica in self.partitions(InternalLog::ShareGroupState.topic()).values() {
            let read = replica.replay(|it| image.apply_share(it.key.unwrap_or_default(), it.value));
            errors.extend(read.err());
        }
        let current = self.replicas().iter().filter(|it| it.is_current());
        let names = current.filter_map(|it| Some((it.topic_id?, &*it.name.topic))).collect();
        let (mut topics, mut ends) = (BTreeMap::new(), BTreeMap::new());
        let mut log_end = |position: &PartitionLag| {
            let topic = topics.entry(position.topic.clone()?);
            let topic = topic.or_insert_with_key(|name: &String| self.partitions(name));
            let replica = *topic.get(&position.partition)?;
            if position.topic_id.zip(replica.topic_id).is_some_and(|(old, new)| old != new) {
                return None;
            }
            let read = || Some(or_collect(replica.log_end(), errors)?.end);
            *ends.entry(&replica.path).or_insert_with(read)
        };
        let groups = image.finish().into_iter();
        groups.map(|(id, group)| with_lag(id, group, &names, &mut log_end)).collect()
    }
}

impl Replica {
    /// Returns the groups in this partition of `__consumer_offsets`.
    pub fn groups(&self) -> Result<BTreeMap<String, Group>, InspectError> {
        let mut image = GroupsImage::default();
        self.replay(|record| apply(&mut image, record))?;
        Ok(image.finish())
    }
}

fn apply(image: &mut GroupsImage, record: &RecordRef<'_>) -> Result<(), MetadataError> {
    let producer = record.batch.producer_id.filter(|_| record.batch.is_transactional);
    if !record.batch.is_control {
        return image.apply(record.offset, producer, record.key.unwrap_or_default(), record.value);
    }
    if let Some(producer) = producer
        && let Ok(ControlRecord::EndTxn(marker)) = ControlRecord::parse(record.key, record.value)
    {
        image.end_transaction(producer, marker.outcome);
    }
    Ok(())
}

fn with_lag(
    id: String,
    group: Group,
    names: &BTreeMap<Uuid, &str>,
    mut log_end: impl FnMut(&PartitionLag) -> Option<Offset>,
) -> GroupLag {
    let (group_type, members) = match group.group_type {
        None if !group.share_offsets.is_empty() => (GroupType::Share, None),
        known => (known.unwrap_or_default(), Some(group.members.len())),
    };
    let mut partitions = Vec::new();
    let mut push = |position: PartitionLag, delivered: Option<i64>| {
        let log_end = log_end(&position);
        let lag = log_end
            .and_then(|end| end.get().checked_sub(position.offset?.get())?.checked_sub(delivered?));
        partitions.push(PartitionLag { log_end, lag, ..position });
    };
    for ((topic, partition), commit) in group.offsets {
        let position = PartitionLag {
            topic: Some(topic),
            topic_id: commit.topic_id,
            partition,
            offset: Some(commit.offset).filter(|offset| offset.get() >= 0),
            committed: Some(commit.committed),
            metadata: commit.metadata,
            ..PartitionLag::default()
        };
        push(position, Some(0));
    }
    for ((topic_id, partition), state) in group.share_offsets {
        let position = PartitionLag {
            topic: names.get(&topic_id).map(|name| (*name).to_owned()),
            topic_id: Some(topic_id),
            partition,
            offset: state.start,
            ..PartitionLag::default()
        };
        push(position, state.delivery_complete);
    }
    partitions.sort_by(|a, b| a.topic.cmp(&b.topic));
    GroupLag { id, group_type, members, partitions }
}
