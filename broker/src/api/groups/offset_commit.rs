//! `OffsetCommit`: stores a group's offsets and responds once they are in the log.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use super::{code, codes, topic_id};
use crate::access::Access;
use crate::groups::{Caller, Commit, Coordinator, MAX_STRING_BYTES, Outcome, PartitionKey};
use crate::state::BrokerState;

pub(super) async fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let (mut commits, mut topics) = (Vec::new(), Vec::new());
    let group = access.group(&request.group_id);
    for topic in &request.topics {
        let allowed = group.and_then(|()| access.topic(&topic.name));
        let mut response = OffsetCommitResponseTopic::default().with_name(topic.name.clone());
        for partition in &topic.partitions {
            let (index, commit) = (
                partition.partition_index,
                allowed.and_then(|()| check(state, &topic.name, partition)),
            );
            let result = OffsetCommitResponsePartition::default().with_partition_index(index);
            response.partitions.push(result.with_error_code(code(&commit)));
            commits.extend(commit.map(|commit| ((topic.name.to_string(), index), commit)));
        }
        topics.push(response);
    }
    if !commits.is_empty() {
        let stored = store(&state.groups, request, commits).await;
        let results = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for result in results.filter(|it| it.error_code == codes::NONE) {
            result.error_code = code(&stored);
        }
    }
    OffsetCommitResponse::default().with_topics(topics)
}

fn check(
    state: &BrokerState,
    topic: &str,
    partition: &OffsetCommitRequestPartition,
) -> Outcome<Commit> {
    let topic_id = topic_id(state, topic, partition.partition_index)?;
    let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
    // Kafka compares the setting with the length of a Java string.
    if metadata.len() > MAX_STRING_BYTES
        || metadata.encode_utf16().count() > state.settings.groups.max_offset_metadata_bytes
    {
        return Err(ResponseError::OffsetMetadataTooLarge);
    }
    Ok(Commit {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: metadata.to_owned(),
        topic_id: Some(topic_id),
        ..Commit::default()
    })
}

async fn store(
    groups: &Coordinator,
    request: OffsetCommitRequest,
    mut commits: Vec<(PartitionKey, Commit)>,
) -> Outcome {
    let caller = Caller {
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id_or_member_epoch,
    };
    let retention_ms = Some(request.retention_time_ms).filter(|ms| *ms >= 0);
    let deadline = groups.deadline();
    let write = groups.with(&request.group_id, deadline, |shard, now| {
        for (_, commit) in &mut commits {
            commit.committed_ms = now.unix_ms;
            commit.expires_ms = retention_ms.map(|ms| now.unix_ms.saturating_add(ms));
        }
        shard.commit(&request.group_id, caller, commits, now)
    });
    match Coordinator::committed(write.await, deadline).await {
        Err(ResponseError::MessageTooLarge) => Err(ResponseError::InvalidCommitOffsetSize),
        outcome => outcome,
    }
}
