//! Describes configs from the metadata image, and validates broker configs before forwarding.

use alluvium_metadata::{Configs, MetadataImage};
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, ApiKey, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response, incremental_alter_configs_response,
};

use super::min_isr::{self, Change};
use crate::api::configs::{self, ConfigEntry, Resource, Source};
use crate::api::{decode, encode};
use crate::cluster::{Cluster, Defaults, check_dynamic};
use crate::error::ApiError;
use crate::net::{Disconnect, Header, Reply};
use crate::state::BrokerState;

/// Kafka's `ConfigType` ID for a key whose type the broker does not know.
const UNKNOWN_TYPE: i8 = 0;
/// The `AlterConfigOp` that ignores its value.
const DELETE: i8 = 1;

pub(in crate::api) fn describe(
    state: &BrokerState,
    cluster: &Cluster,
    resource: Resource,
    name: &str,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let (image, mut all) = (cluster.image(), Vec::new());
    match resource {
        Resource::Topic => {
            image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
            let defaults = Defaults::new(&state.settings, &image, cluster.node_id);
            all = configs::entries(&defaults.log(), defaults.min_in_sync, &Configs::new());
            overlay(&mut all, image.topic_configs(name), Source::Topic);
        }
        Resource::Broker if name.is_empty() => {
            overlay(&mut all, image.cluster_configs(), Source::DynamicCluster);
        }
        Resource::Broker => {
            configs::check_broker(state, name)?;
            all = configs::of_broker(state);
            overlay(&mut all, image.cluster_configs(), Source::DynamicCluster);
            overlay(&mut all, image.broker_configs(cluster.node_id), Source::DynamicBroker);
        }
    }
    Ok(all)
}

fn overlay(all: &mut Vec<ConfigEntry>, overrides: &Configs, source: Source) {
    for (key, value) in overrides {
        let replaced = all.iter().position(|it| it.key == *key).map(|index| all.remove(index));
        let kind = replaced.map_or(UNKNOWN_TYPE, |it| it.kind);
        all.push(ConfigEntry { key: key.clone().into(), value: value.clone(), source, kind });
    }
    all.sort_by(|one, other| one.key.cmp(&other.key));
}

/// Returns a response that rejects the whole request, if it is malformed, sets an invalid broker
/// config or would strand a partition.
pub(super) fn validate(
    image: &MetadataImage,
    header: &Header,
    frame: &BytesMut,
) -> Result<Option<Reply>, Disconnect> {
    macro_rules! validate {
        ($request:ty, $response:ty, $module:ident, $has_value:expr) => {{
            let request: $request = decode(header, &mut frame.clone())?;
            let resources = request.resources.iter();
            let malformed = resources.clone().find_map(|resource| {
                let changes = resource.configs.iter().map(|it| {
                    (&*it.name, Some(it).filter($has_value).is_some_and(|it| it.value.is_none()))
                });
                configs::check_changes(changes).err()
            });
            let invalid = (resources.clone())
                .filter(|it| Resource::from_kafka(it.resource_type) == Some(Resource::Broker))
                .flat_map(|it| &it.configs)
                .filter($has_value)
                .find_map(|it| check_dynamic(&it.name, it.value.as_deref()?).err())
                .map(|reason| ApiError::new(ResponseError::InvalidConfig, reason));
            let stranding = resources.clone().find_map(|it| {
                let change = match it.configs.iter().find(|it| &*it.name == min_isr::KEY) {
                    Some(it) if Some(it).filter($has_value).is_none() => Change::Named(None),
                    Some(it) => Change::Named(it.value.as_deref()),
                    None if header.key == ApiKey::AlterConfigs => Change::Omitted,
                    None => return None,
                };
                let resource = Resource::from_kafka(it.resource_type)?;
                min_isr::check(image, (resource, &it.resource_name), change).err()
            });
            let Some(mut error) = malformed.or(invalid).or(stranding) else { return Ok(None) };
            // The message quotes the value, so only the first resource carries it.
            let results = resources.map(|it| {
                $module::AlterConfigsResourceResponse::default()
                    .with_error_code(error.code)
                    .with_error_message(Some(error.message.take().unwrap_or_default().into()))
                    .with_resource_type(it.resource_type)
                    .with_resource_name(it.resource_name.clone())
            });
            let response = <$response>::default().with_responses(results.collect());
            encode(header, header.version, &response).map(Some)
        }};
    }
    match header.key {
        ApiKey::AlterConfigs => {
            validate!(AlterConfigsRequest, AlterConfigsResponse, alter_configs_response, |_| true)
        }
        ApiKey::IncrementalAlterConfigs => validate!(
            IncrementalAlterConfigsRequest,
            IncrementalAlterConfigsResponse,
            incremental_alter_configs_response,
            |it| it.config_operation != DELETE
        ),
        _ => Ok(None),
    }
}
