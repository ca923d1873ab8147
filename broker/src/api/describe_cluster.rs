//! `DescribeCluster`: lists the brokers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;

use super::codes;
use crate::access::Access;
use crate::net::Peer;
use crate::state::BrokerState;

pub(super) fn handle(
    state: &BrokerState,
    peer: &Peer<'_>,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let (host, port) = state.advertised(peer.local);
    let id = BrokerId(state.identity.node_id);
    let broker = DescribeClusterBroker::default()
        .with_broker_id(id)
        .with_host(StrBytes::from_string(host))
        .with_port(port)
        .with_rack(None);
    respond(&peer.access, request, &state.identity.cluster_id, id, vec![broker])
}

pub(super) fn respond(
    access: &Access<'_>,
    request: &DescribeClusterRequest,
    cluster_id: &str,
    controller: BrokerId,
    brokers: Vec<DescribeClusterBroker>,
) -> DescribeClusterResponse {
    if request.endpoint_type != BROKERS {
        return DescribeClusterResponse::default()
            .with_error_code(ResponseError::MismatchedEndpointType.code())
            .with_error_message(Some(StrBytes::from_static_str("this is a broker endpoint")));
    }
    let operations = access.cluster_operations(request.include_cluster_authorized_operations);
    DescribeClusterResponse::default()
        .with_error_code(codes::NONE)
        .with_error_message(None)
        .with_endpoint_type(BROKERS)
        .with_cluster_id(StrBytes::from_string(cluster_id.to_owned()))
        .with_controller_id(controller)
        .with_brokers(brokers)
        .with_cluster_authorized_operations(operations)
}

/// Kafka's `EndpointType` ID for brokers. Controllers are 2.
const BROKERS: i8 = 1;
