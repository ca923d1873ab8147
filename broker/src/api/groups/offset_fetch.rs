//! `OffsetFetch`: returns committed offsets from memory.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use alluvium_metadata::ResourceType;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};

use super::{code, topic_id};
use crate::access::Access;
use crate::groups::{Commit, Coordinator, Outcome, PartitionKey, text};
use crate::state::BrokerState;

type Offsets = BTreeMap<PartitionKey, Commit>;
type Topics = Vec<OffsetFetchResponseTopics>;

/// Answers each group and partition once, so that repeats cannot multiply the response size.
pub(super) async fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    if version < 8 {
        return single_group(state, access, version, request).await;
    }
    let (mut groups, mut seen, deadline) = (Vec::new(), HashSet::new(), state.groups.deadline());
    for group in &request.groups {
        if seen.insert(&group.group_id) {
            let (id, wanted) = (&group.group_id, group.topics.as_deref());
            let topics = fetch((state, access), id, wanted, request.require_stable, deadline).await;
            let group = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
            groups
                .push(group.with_error_code(code(&topics)).with_topics(topics.unwrap_or_default()));
        }
    }
    OffsetFetchResponse::default().with_groups(groups)
}

async fn single_group(
    state: &BrokerState,
    access: &Access<'_>,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let wanted: Option<Vec<_>> = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    let (id, deadline) = (&request.group_id, state.groups.deadline());
    let found =
        fetch((state, access), id, wanted.as_deref(), request.require_stable, deadline).await;
    let error_code = code(&found);
    // Version 1 reports errors only per partition.
    let failed = wanted.filter(|_| version < 2).unwrap_or_default();
    let topics = found.unwrap_or_else(|_| select(state, &Offsets::new(), &failed));
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(it.partition_index)
                .with_committed_offset(it.committed_offset)
                .with_committed_leader_epoch(it.committed_leader_epoch)
                .with_metadata(it.metadata)
                .with_error_code(if error_code == 0 { it.error_code } else { error_code })
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default().with_error_code(error_code).with_topics(topics.collect())
}

async fn fetch(
    (state, access): (&BrokerState, &Access<'_>),
    group: &str,
    wanted: Option<&[OffsetFetchRequestTopics]>,
    requires_stable: bool,
    deadline: Instant,
) -> Outcome<Topics> {
    access.group(group)?;
    if requires_stable
        && let Some(barrier) =
            state.groups.with(group, deadline, |shard, _| Ok(shard.barrier_of(group))).await?
    {
        Coordinator::committed(Ok(barrier), deadline).await?;
    }
    let found = state.groups.with(group, deadline, |shard, _| {
        let none = Offsets::new();
        let offsets = shard.offsets(group).unwrap_or(&none);
        let mut topics =
            wanted.map_or_else(|| all(state, offsets), |wanted| select(state, offsets, wanted));
        if requires_stable {
            withhold(&mut topics, &shard.unstable(group).map(|it| (&*it.0, it.1)).collect());
        }
        Ok(topics)
    });
    let mut topics = found.await?;
    if wanted.is_none() {
        topics.retain(|topic| access.allows(ResourceType::Topic, &topic.name));
    }
    for topic in &mut topics {
        let Err(error) = access.topic(&topic.name) else { continue };
        for found in &mut topic.partitions {
            *found = partition(found.partition_index, None).with_error_code(error.code());
        }
    }
    Ok(topics)
}

/// Replaces the offsets that an open transaction may still overwrite.
fn withhold(topics: &mut Topics, unstable: &HashSet<(&str, i32)>) {
    for topic in topics {
        for found in &mut topic.partitions {
            if unstable.contains(&(topic.name.as_str(), found.partition_index)) {
                let code = ResponseError::UnstableOffsetCommit.code();
                *found = partition(found.partition_index, None).with_error_code(code);
            }
        }
    }
}

fn select(state: &BrokerState, offsets: &Offsets, wanted: &[OffsetFetchRequestTopics]) -> Topics {
    let mut seen = BTreeMap::<_, HashSet<_>>::new();
    let topics = wanted.iter().map(|topic| {
        let (seen, mut key) = (seen.entry(&topic.name).or_default(), (topic.name.to_string(), 0));
        let indexes = topic.partition_indexes.iter().filter(|index| seen.insert(**index));
        let partitions = indexes.map(|&index| {
            key.1 = index;
            partition(index, offsets.get(&key).filter(|commit| is_current(state, &key, commit)))
        });
        OffsetFetchResponseTopics::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    topics.collect()
}

fn all(state: &BrokerState, offsets: &Offsets) -> Topics {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (key, commit) in offsets.iter().filter(|(key, commit)| is_current(state, key, commit)) {
        topics.entry(&key.0).or_default().push(partition(key.1, Some(commit)));
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetFetchResponseTopics::default()
            .with_name(text(name).into())
            .with_partitions(partitions)
    });
    topics.collect()
}

/// Returns false for an offset in an earlier topic of the same name.
fn is_current(state: &BrokerState, key: &PartitionKey, commit: &Commit) -> bool {
    commit.topic_id.zip(topic_id(state, &key.0, key.1).ok()).is_none_or(|(old, new)| old == new)
}

fn partition(index: i32, commit: Option<&Commit>) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(index)
        .with_committed_offset(commit.map_or(-1, |it| it.offset))
        .with_committed_leader_epoch(commit.map_or(-1, |it| it.leader_epoch))
        .with_metadata(Some(text(commit.map_or("", |it| &it.metadata))))
}
