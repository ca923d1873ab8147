//! Dispatch for the group APIs. They take no permit, because none of them blocks a thread.

mod admin;
mod membership;
mod offset_commit;
mod offset_fetch;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::Request;

use super::{codes, decode, encode, find_coordinator};
use crate::access::Access;
use crate::cluster::java_brokers;
use crate::error::ApiError;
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
    macro_rules! reject {
        ($request:ty) => {{
            let request: $request = decode(header, frame)?;
            let topics = request.subscribed_topic_names.unwrap_or_default();
            let error = rejection(state, access, &request.group_id, &topics);
            let response = <$request as Request>::Response::default().with_error_code(error.code);
            encode(header, version, &response.with_error_message(error.text()))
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
        ApiKey::ConsumerGroupHeartbeat => reject!(ConsumerGroupHeartbeatRequest),
        ApiKey::ShareGroupHeartbeat => reject!(ShareGroupHeartbeatRequest),
        key => Err(Disconnect::Unsupported { key: key as i16, version }),
    }
}

/// Returns the error for a KIP-848 or share consumer. Without these APIs, librdkafka would retry
/// forever, and Java would give up although a Java broker is about to coordinate the group.
fn rejection(
    state: &BrokerState,
    access: &Access<'_>,
    group: &str,
    topics: &[TopicName],
) -> ApiError {
    if let Err(error) =
        access.group(group).and_then(|()| topics.iter().try_for_each(|it| access.topic(it)))
    {
        return error.into();
    }
    // A Java broker takes over the group, so the client only has to look it up again.
    let error = match state.cluster() {
        Some(it) if java_brokers(&it.image()).next().is_some() => ResponseError::NotCoordinator,
        _ => ResponseError::UnsupportedVersion,
    };
    ApiError::new(error, "this broker supports only `group.protocol=classic`")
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
