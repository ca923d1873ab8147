//! `DeleteRecords`: advances the log start offset.

use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_record_format::Offset;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::replicated::deadline_after;
use super::{codes, decode, encode};
use crate::access::Access;
use crate::error::ApiError;
use crate::net::{Disconnect, Frame, Header, Peer, Reply};
use crate::replicas::{Partition, Replicas, TopicRef};
use crate::state::BrokerState;
use crate::store::Topics;
use crate::topic::is_internal;

pub(super) fn handle(topics: &Topics, request: &DeleteRecordsRequest) -> DeleteRecordsResponse {
    let results = targets(request).map(|(name, index, offset)| {
        let topic = topics.by_name(name);
        let log = topic.as_ref().and_then(|topic| topic.log(index));
        delete(name, log.ok_or(ResponseError::UnknownTopicOrPartition)?, offset)
    });
    respond(request, results)
}

/// Deletes on the leader, and responds when every live follower has done the same.
pub(super) async fn replicated(
    state: &BrokerState,
    replicas: &Replicas,
    peer: &Peer<'_>,
    header: &Header,
    mut frame: Frame,
) -> Result<Reply, Disconnect> {
    // A partition takes at least 12 bytes.
    let share = replicas.limits.admit_wait(frame.bytes.len() / 12);
    let request: DeleteRecordsRequest = decode(header, &mut frame.bytes)?;
    let deadline = deadline_after(if share.is_some() { request.timeout_ms } else { 0 });
    let delete_all = || {
        targets(&request).map(|target| delete_on_leader(replicas, &peer.access, target)).collect()
    };
    let started: Vec<_> = state.permits.admin.run(delete_all).await;
    drop(frame);
    let mut results = Vec::new();
    for deletion in started {
        results.push(match deletion {
            Ok((partition, offset)) => tokio::select! {
                result = partition.deleted(offset, deadline) => result,
                reason = peer.gone() => return Err(reason),
            },
            Err(error) => Err(error),
        });
    }
    encode(header, header.version, &respond(&request, results.into_iter()))
}

/// Returns the partition and the offset that its low watermark must reach.
fn delete_on_leader(
    replicas: &Replicas,
    access: &Access<'_>,
    (topic, index, offset): (&str, i32, i64),
) -> Result<(Arc<Partition>, Offset), ApiError> {
    access.topic(topic)?;
    let partition = replicas.find(TopicRef::Name(topic), index)?;
    let start = delete(topic, partition.leader(-1)?.log(), offset)?;
    partition.publish();
    Ok((partition, if offset == -1 { start } else { Offset::new(offset) }))
}

/// Iterates over the topic, index and offset of each requested partition.
fn targets(request: &DeleteRecordsRequest) -> impl Iterator<Item = (&str, i32, i64)> {
    request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| (topic.name.as_str(), it.partition_index, it.offset))
    })
}

fn respond(
    request: &DeleteRecordsRequest,
    mut results: impl Iterator<Item = Result<Offset, ApiError>>,
) -> DeleteRecordsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results).map(|(partition, deleted)| {
            let (code, low_watermark) = match deleted {
                Ok(offset) => (codes::NONE, offset.get()),
                Err(api_error) => (api_error.code, -1),
            };
            DeleteRecordsPartitionResult::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
                .with_low_watermark(low_watermark)
        });
        DeleteRecordsTopicResult::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

/// Deletes the records before `offset`, where -1 means the high watermark.
fn delete(topic: &str, log: &Log, offset: i64) -> Result<Offset, ApiError> {
    if is_internal(topic) {
        return Err(ResponseError::InvalidTopicException.into());
    }
    let offset = (offset != -1).then(|| Offset::new(offset));
    log.delete_records(offset).map_err(|error| ApiError::from(&error))
}
