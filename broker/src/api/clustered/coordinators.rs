//! `FindCoordinator` and `InitProducerId` in a cluster.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
};
use tokio::time::timeout;

use super::metadata::View;
use crate::access::Access;
use crate::api::find_coordinator::{entry, respond};
use crate::cluster::{Cluster, INTERNAL_TOPICS, TRANSACTIONS_TOPIC, java_brokers};
use crate::error::ApiError;
use crate::topic::OFFSETS_TOPIC;

/// The wait for a block of producer ids, after which the client retries.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn find(
    view: &View<'_>,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let keys = if version >= 4 { request.coordinator_keys } else { vec![request.key] };
    let entries =
        keys.into_iter().map(|key| entry(key.clone(), locate(view, request.key_type, &key)));
    respond(version, entries.collect())
}

fn locate(view: &View<'_>, key_type: i8, key: &str) -> Result<Coordinator, ApiError> {
    let topic = usize::try_from(key_type).ok().and_then(|index| INTERNAL_TOPICS.get(index));
    let topic = *topic.ok_or(ResponseError::InvalidRequest)?;
    match topic {
        OFFSETS_TOPIC => view.access.group(key),
        TRANSACTIONS_TOPIC => view.access.transaction(key),
        _ => view.access.cluster(),
    }?;
    if topic != OFFSETS_TOPIC && java_brokers(&view.image).next().is_none() {
        // librdkafka retries every error here except an authorization failure.
        let message = "transactions and share groups need a Java broker in the cluster";
        return Err(ApiError::new(ResponseError::ClusterAuthorizationFailed, message));
    }
    if view.image.topic(topic).is_none() {
        view.cluster.auto_create(topic, None);
    }
    let id = view.cluster.coordinator(topic, key).ok_or(ResponseError::CoordinatorNotAvailable)?;
    let endpoint = view.alive(id).ok_or(ResponseError::CoordinatorNotAvailable)?;
    Ok(Coordinator::default()
        .with_node_id(id.into())
        .with_host(endpoint.host.clone().into())
        .with_port(endpoint.port.into()))
}

pub(super) async fn init_producer_id(
    cluster: &Cluster,
    access: &Access<'_>,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let response = InitProducerIdResponse::default();
    let error = if let Some(id) = &request.transactional_id {
        access.transaction(id).err().unwrap_or(ResponseError::NotCoordinator)
    } else if !access.allows_any_topic()
        && let Err(error) = access.cluster()
    {
        error
    } else if let Ok(Ok(id)) = timeout(ALLOCATION_TIMEOUT, cluster.next_producer_id()).await {
        return response.with_producer_id(id.into());
    } else {
        ResponseError::CoordinatorLoadInProgress
    };
    response.with_error_code(error.code()).with_producer_epoch(-1)
}
