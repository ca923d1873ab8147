//! Leader epoch fencing.

use alluvium_log_manager::Log;
use alluvium_record_format::Uuid;
use alluvium_replication::ReplicationError;
use kafka_protocol::ResponseError;

use crate::access::Access;
use crate::error::ApiError;
use crate::replicas::TopicRef;
use crate::state::{BrokerState, Mode};
use crate::topic::leader_epoch;

/// A log that may answer offset queries.
#[derive(Clone, Copy)]
pub(super) struct Served<'a> {
    pub(super) log: &'a Log,
    pub(super) topic_id: Uuid,
    /// Whether the high watermark is at least the previous leader's (KIP-207).
    pub(super) is_settled: bool,
}

/// Runs `query` on a partition that this broker leads in the client's epoch. As in Kafka, a
/// debugging client (replica ID -2) may also query a follower.
pub(super) fn query<T>(
    (state, access): (&BrokerState, &Access<'_>),
    (topic, index): (&str, i32),
    known: i32,
    replica_id: i32,
    query: impl FnOnce(Served<'_>) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    if !access.allows_cluster() {
        access.topic(topic)?;
    }
    let replicas = match &state.mode {
        Mode::Cluster { replicas, .. } => replicas,
        Mode::Standalone(own) => {
            let topic = super::lookup::find(&own.topics, TopicRef::Name(topic))?;
            let log = topic.log(index).ok_or(ResponseError::UnknownTopicOrPartition)?;
            check(log, known)?;
            return query(Served { log, topic_id: topic.id, is_settled: true });
        }
    };
    let partition = replicas.find(TopicRef::Name(topic), index)?;
    let (log, topic_id) = (&partition.log, partition.topic_id);
    match partition.leader(known) {
        Ok(leader) => {
            query(Served { log, topic_id, is_settled: leader.check_latest_offset().is_ok() })
        }
        Err(ReplicationError::NotLeader) if replica_id == -2 => {
            query(Served { log, topic_id, is_settled: true })
        }
        Err(error) => Err(error.into()),
    }
}

/// Checks the client's leader epoch against the log's. A negative epoch skips the check.
pub(super) fn check(log: &Log, known: i32) -> Result<(), ApiError> {
    let ours = leader_epoch(log).get();
    match known {
        ..0 => Ok(()),
        _ if known == ours => Ok(()),
        _ if known < ours => Err(ResponseError::FencedLeaderEpoch.into()),
        _ => Err(ResponseError::UnknownLeaderEpoch.into()),
    }
}
