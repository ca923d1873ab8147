//! Leader epoch fencing.

use alluvium_log_manager::Log;
use alluvium_replication::ReplicationError;
use kafka_protocol::ResponseError;

use super::lookup::Local;
use crate::access::Access;
use crate::error::ApiError;
use crate::replicas::TopicRef;
use crate::state::BrokerState;
use crate::topic::leader_epoch;

/// A log that may answer offset queries.
#[derive(Clone, Copy)]
pub(super) struct Served<'a> {
    pub(super) log: &'a Log,
    /// Whether the high watermark is at least the previous leader's (KIP-207).
    pub(super) is_settled: bool,
}

/// Finds a partition that the client may query.
pub(super) fn find(
    (state, access): (&BrokerState, &Access<'_>),
    topic: &str,
    index: i32,
) -> Result<Local, ApiError> {
    if !access.allows_cluster() {
        access.topic(topic)?;
    }
    Local::find(state, TopicRef::Name(topic), index)
}

/// Runs `query` on a partition that this broker leads in the client's epoch. As in Kafka, a
/// debugging client (replica ID -2) may also query a follower. Blocks on the disk.
pub(super) fn query<T>(
    local: &Local,
    known: i32,
    replica_id: i32,
    query: impl FnOnce(Served<'_>) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let log = local.log();
    let Local::Replica(partition) = local else {
        check(log, known)?;
        return query(Served { log, is_settled: true });
    };
    match partition.leader(known) {
        Ok(leader) => query(Served { log, is_settled: leader.check_latest_offset().is_ok() }),
        Err(ReplicationError::NotLeader) if replica_id == -2 => {
            query(Served { log, is_settled: true })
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
