//! Dispatch for the group APIs. They take no permit, because none of them blocks a thread.

mod admin;
mod membership;
mod offset_commit;
mod offset_fetch;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use super::{codes, decode, encode, find_coordinator};
use crate::access::Access;
use crate::cluster::java_brokers;
use crate::groups::Outcome;
use crate::net::{Disconnect, Header, Peer, Reply};
use crate::state::{BrokerState, Mode};

pub(super) async fn handle(
    state: &BrokerState,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    let (groups, access, version) = (&state.groups, &peer.access, header.version);
    macro_rules! serve {
        ($handler:path, $($argument:expr),*) => {{
            let request = decode(header, frame)?;
            encode(header, version, &$handler($($argument,)* request).await)
        }};
    }
    if let (ApiKey::FindCoordinator, Mode::Standalone(own)) = (header.key, &state.mode) {
        return serve!(find_coordinator::handle, state, own, peer, version);
    }
    match header.key {
        ApiKey::JoinGroup => {
            let client_id = membership::client_id(frame)?;
            serve!(membership::join, groups, peer, version, &client_id)
        }
        ApiKey::SyncGroup => serve!(membership::sync, groups, peer),
        ApiKey::Heartbeat => serve!(membership::heartbeat, groups, access),
        ApiKey::LeaveGroup => serve!(membership::leave, groups, access, version),
        ApiKey::OffsetCommit => serve!(offset_commit::handle, state, access),
        ApiKey::OffsetFetch => serve!(offset_fetch::handle, state, access, version),
        ApiKey::ListGroups => serve!(admin::list, groups, access),
        ApiKey::DescribeGroups => serve!(admin::describe, groups, access, version),
        ApiKey::DeleteGroups => serve!(admin::delete, groups, access),
        ApiKey::OffsetDelete => serve!(admin::delete_offsets, state, access),
        ApiKey::ConsumerGroupHeartbeat => encode(
            header,
            version,
            &reject_consumer_protocol(state, access, &decode(header, frame)?),
        ),
        key => Err(Disconnect::Unsupported { key: key as i16, version }),
    }
}

/// Rejects a KIP-848 client. The API is advertised because librdkafka otherwise retries forever.
fn reject_consumer_protocol(
    state: &BrokerState,
    access: &Access<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if let Err(error) =
        access.group(&request.group_id).and_then(|()| topics.try_for_each(|it| access.topic(it)))
    {
        return ConsumerGroupHeartbeatResponse::default().with_error_code(error.code());
    }
    // A Java broker takes over the group, so the client only has to look it up again.
    let error = match state.cluster() {
        Some(it) if java_brokers(&it.image()).next().is_some() => ResponseError::NotCoordinator,
        _ => ResponseError::UnsupportedVersion,
    };
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some("this broker supports only `group.protocol=classic`".into()))
}

fn code<T>(outcome: &Outcome<T>) -> i16 {
    outcome.as_ref().map_or_else(ResponseError::code, |_| codes::NONE)
}

/// Returns the topic's ID if the partition exists.
fn topic_id(
    state: &BrokerState,
    topic: &str,
    partition: i32,
) -> Outcome<alluvium_record_format::Uuid> {
    let id = match &state.mode {
        Mode::Cluster { cluster, .. } => {
            cluster.image().topic(topic).and_then(|it| it.partition(partition).map(|_| it.id()))
        }
        Mode::Standalone(own) => {
            let topic = own.topics.by_name(topic);
            topic
                .filter(|it| usize::try_from(partition).is_ok_and(|n| n < it.logs.len()))
                .map(|it| it.id)
        }
    };
    id.ok_or(ResponseError::UnknownTopicOrPartition)
}
