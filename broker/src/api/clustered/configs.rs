//! Describes configs from the metadata image, and validates broker configs before forwarding.

use alluvium_metadata::{Configs, MetadataImage, ResourceType};
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, ApiKey, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response, incremental_alter_configs_response,
};
use tokio::task::block_in_place;

use super::min_isr::{self, Change};
use crate::access::Access;
use crate::api::configs::{self, ConfigEntry, Resource, Source};
use crate::api::{decode, encode};
use crate::cluster::{Cluster, Defaults, check_dynamic};
use crate::error::ApiError;
use crate::net::{Disconnect, Header, Reply};
use crate::settings::{Settings, dynamic, is_security_key};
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

/// A resource of an `AlterConfigs` or `IncrementalAlterConfigs` request.
struct Altered<'a> {
    kind: Option<Resource>,
    name: &'a str,
    /// Each key, with its value unless it is deleted.
    changes: Vec<(&'a str, Option<&'a str>)>,
    /// Whether the request deletes the keys that it omits.
    replaces_all: bool,
}

impl Altered<'_> {
    /// Runs the checks that the controller leaves to the broker.
    fn check(
        &self,
        state: &BrokerState,
        image: &MetadataImage,
        access: &Access<'_>,
    ) -> Result<(), ApiError> {
        let invalid = |reason| ApiError::new(ResponseError::InvalidConfig, reason);
        let Some(kind) = self.kind else { return Ok(()) };
        for (key, value) in self.changes.iter().filter(|_| kind == Resource::Broker) {
            value.map_or(Ok(()), |value| check_dynamic(key, value)).map_err(invalid)?;
        }
        // The remaining errors describe partitions and files. The controller denies other clients.
        let is_allowed = match kind {
            Resource::Topic => access.allows(ResourceType::Topic, self.name),
            Resource::Broker => access.allows_cluster(),
        };
        if !is_allowed {
            return Ok(());
        }
        if kind == Resource::Broker {
            self.check_security(state, image).map_err(invalid)?;
        }
        let named =
            self.changes.iter().find(|it| it.0 == min_isr::KEY).map(|it| Change::Named(it.1));
        let change = named.or(self.replaces_all.then_some(Change::Omitted));
        change.map_or(Ok(()), |change| min_isr::check(image, (kind, self.name), change))
    }

    /// Fails if this broker could not use its security settings after the change.
    fn check_security(&self, state: &BrokerState, image: &MetadataImage) -> Result<(), String> {
        let id = state.identity.node_id;
        let is_own = self.name == id.to_string();
        let is_cluster_wide = self.name.is_empty();
        for &(key, value) in self.changes.iter().filter(|_| is_own || is_cluster_wide) {
            let is_restated =
                is_own && !is_security_key(key) && state.settings.static_config().get(key) == value;
            if value.is_some()
                && !is_restated
                && let Some(reason) = dynamic::refusal(key, is_cluster_wide)
            {
                return Err(format!("`{key}` {reason}"));
            }
        }
        if !is_own || !self.changes.iter().any(|it| is_security_key(it.0)) {
            return Ok(());
        }
        let mut own =
            if self.replaces_all { Configs::new() } else { image.broker_configs(id).clone() };
        for &(key, value) in &self.changes {
            own.remove(key);
            own.extend(value.map(|value| (key.to_owned(), value.to_owned())));
        }
        own.retain(|key, _| dynamic::refusal(key, false).is_none());
        let Settings { security, cluster, .. } = &state.settings;
        let previous = state.cluster().map(|it| it.dynamic_configs());
        let check = |it| security.check_dynamic(it, &own, previous.as_ref());
        block_in_place(|| cluster.iter().try_for_each(check)).map_err(|error| error.to_string())
    }
}

/// Returns a response that rejects the whole request, if it is malformed, sets an invalid broker
/// config or would strand a partition.
pub(super) fn validate(
    state: &BrokerState,
    cluster: &Cluster,
    access: &Access<'_>,
    header: &Header,
    frame: &BytesMut,
) -> Result<Option<Reply>, Disconnect> {
    macro_rules! validate {
        ($request:ty, $response:ty, $module:ident, $has_value:expr) => {{
            let request: $request = decode(header, &mut frame.clone())?;
            let image = cluster.image();
            let checked = request.resources.iter().try_for_each(|resource| {
                let configs = resource.configs.iter().map(|it| (it, Some(it).filter($has_value)));
                let lacking = configs
                    .clone()
                    .map(|(it, set)| (&*it.name, set.is_some() && it.value.is_none()));
                configs::check_changes(lacking)?;
                let changes = configs.map(|(it, set)| (&*it.name, set.and(it.value.as_deref())));
                let altered = Altered {
                    kind: Resource::from_kafka(resource.resource_type),
                    name: &resource.resource_name,
                    changes: changes.collect(),
                    replaces_all: header.key == ApiKey::AlterConfigs,
                };
                altered.check(state, &image, access)
            });
            let Err(mut error) = checked else { return Ok(None) };
            // The message quotes the value, so only the first resource carries it.
            let results = request.resources.iter().map(|it| {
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
