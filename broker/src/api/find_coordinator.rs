//! `FindCoordinator`: names this broker for groups, and rejects the other coordinator types.

use std::time::Instant;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

use crate::error::ApiError;
use crate::groups::text;
use crate::net::Peer;
use crate::state::BrokerState;
use crate::store::Standalone;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub(super) async fn handle(
    state: &BrokerState,
    standalone: &Standalone,
    peer: &Peer<'_>,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let opened = open(state, standalone, request.key_type).await;
    let (host, port) = state.advertised(peer.local);
    let own = Coordinator::default()
        .with_node_id(BrokerId(state.identity.node_id))
        .with_host(text(&host))
        .with_port(port);
    let keys = if version >= 4 { request.coordinator_keys } else { vec![request.key] };
    let (mut entries, deadline) = (Vec::new(), state.groups.deadline());
    for key in keys {
        let found =
            if opened.is_ok() { check(state, &key, deadline).await } else { opened.clone() };
        entries.push(entry(key, found.map(|()| own.clone())));
    }
    respond(version, entries)
}

pub(super) fn entry(key: StrBytes, found: Result<Coordinator, ApiError>) -> Coordinator {
    let failed = |error: ApiError| {
        Coordinator::default()
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(error.code)
            .with_error_message(error.text())
    };
    found.unwrap_or_else(failed).with_key(key)
}

pub(super) fn respond(version: i16, mut entries: Vec<Coordinator>) -> FindCoordinatorResponse {
    match entries.pop_if(|_| version < 4) {
        None => FindCoordinatorResponse::default().with_coordinators(entries),
        Some(only) => FindCoordinatorResponse::default()
            .with_error_code(only.error_code)
            .with_error_message(only.error_message)
            .with_node_id(only.node_id)
            .with_host(only.host)
            .with_port(only.port),
    }
}

async fn open(state: &BrokerState, standalone: &Standalone, key_type: i8) -> Result<(), ApiError> {
    match key_type {
        GROUP => {
            let opened = standalone.open_offsets(&state.groups, &state.permits.admin).await;
            opened.map_err(|reason| ApiError::new(ResponseError::CoordinatorNotAvailable, reason))
        }
        // librdkafka retries every error here except an authorization failure.
        TRANSACTION => Err(ApiError::new(
            ResponseError::ClusterAuthorizationFailed,
            "this broker does not support transactions; unset `transactional.id`",
        )),
        _ => Err(ApiError::new(
            ResponseError::InvalidRequest,
            "this broker coordinates only classic consumer groups",
        )),
    }
}

async fn check(state: &BrokerState, group: &str, deadline: Instant) -> Result<(), ApiError> {
    match state.groups.with(group, deadline, |_, _| Ok(())).await {
        Ok(()) | Err(ResponseError::CoordinatorLoadInProgress) => Ok(()),
        Err(error @ ResponseError::InvalidGroupId) => Err(error.into()),
        Err(_) => Err(ApiError::new(
            ResponseError::CoordinatorNotAvailable,
            "the group's partition of __consumer_offsets failed to load; see the broker's log",
        )),
    }
}
