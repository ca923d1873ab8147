//! `ListConfigResources`: names the topics, brokers, groups and client metrics that have configs.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use crate::access::Access;
use crate::settings::Resource;
use crate::state::{BrokerState, Mode};

pub(super) const TOPIC: i8 = Resource::Topic as i8;
const BROKER: i8 = Resource::Broker as i8;
const BROKER_LOGGER: i8 = Resource::BrokerLogger as i8;
const CLIENT_METRICS: i8 = Resource::ClientMetrics as i8;
pub(super) const GROUP: i8 = Resource::Group as i8;

pub(super) fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let known: &[i8] = match version {
        0 => &[CLIENT_METRICS],
        _ => &[GROUP, CLIENT_METRICS, BROKER_LOGGER, BROKER, TOPIC],
    };
    let (wanted, mut response) = (&request.resource_types, ListConfigResourcesResponse::default());
    if let Err(error) = access.cluster() {
        return response.with_error_code(error.code());
    }
    if !wanted.iter().all(|kind| known.contains(kind)) {
        return response.with_error_code(ResponseError::UnsupportedVersion.code());
    }
    for &kind in known.iter().filter(|kind| wanted.is_empty() || wanted.contains(kind)) {
        response.config_resources.extend(names(state, kind).into_iter().map(|name| {
            ConfigResource::default().with_resource_type(kind).with_resource_name(name.into())
        }));
    }
    response
}

fn names(state: &BrokerState, kind: i8) -> Vec<String> {
    let image = match (&state.mode, kind) {
        (Mode::Cluster { cluster, .. }, _) => cluster.image(),
        (Mode::Standalone(own), TOPIC) => {
            return own.topics.all().iter().map(|it| it.name.to_string()).collect();
        }
        (_, BROKER | BROKER_LOGGER) => return vec![state.identity.node_id.to_string()],
        _ => return Vec::new(),
    };
    match kind {
        TOPIC => image.topics().map(|it| it.name().to_owned()).collect(),
        BROKER | BROKER_LOGGER => {
            image.brokers().filter(|it| !it.fenced).map(|it| it.id.to_string()).collect()
        }
        _ => image.configured(kind).map(str::to_owned).collect(),
    }
}
