//! `AlterConfigs` and `IncrementalAlterConfigs` in a cluster: forwards the resources that pass the
//! checks that the controller leaves to the broker.
//!
//! Source: `ConfigAdminManager` in Kafka.

use std::collections::HashMap;
use std::sync::Arc;

use alluvium_metadata::{Configs, ResourceType};
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use kafka_protocol::messages::{
    AlterConfigsRequest, ApiKey, IncrementalAlterConfigsRequest, alter_configs_request,
    alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request};

use super::min_isr::{self, Change};
use super::{broker_configs, forward};
use crate::access::Access;
use crate::api::incremental_alter_configs::{self, DELETE};
use crate::api::{decode, encode};
use crate::cluster::Cluster;
use crate::error::ApiError;
use crate::net::{Disconnect, Header, Peer, Reply};
use crate::settings::Resource;
use crate::state::BrokerState;

/// A resource of either request.
pub(super) struct Altered<'a> {
    kind: i8,
    pub(super) name: &'a str,
    pub(super) changes: Vec<AlterableConfig>,
    /// Whether the request deletes the keys that it omits.
    pub(super) replaces_all: bool,
    is_repeated: bool,
}

pub(super) async fn alter(
    state: &BrokerState,
    cluster: &Arc<Cluster>,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    let (Header { key, version, .. }, mut rest) = (*header, BytesMut::from(&frame[..header.len]));
    let replaces_all = key == ApiKey::AlterConfigs;
    macro_rules! alter {
        ($request:ty, $module:ident, $convert:expr) => {{
            let mut request: $request = decode(header, frame)?;
            let mut response = <$request as Request>::Response::default();
            let mut positions = HashMap::<_, Vec<_>>::new();
            for (at, it) in request.resources.iter().enumerate() {
                positions.entry((it.resource_type, it.resource_name.clone())).or_default().push(at);
            }
            let is_serial = !request.validate_only
                && positions.keys().any(|it| it.0 == Resource::Broker as i8)
                && peer.access.allows_cluster();
            let _turn = if is_serial { Some(cluster.configuring.lock().await) } else { None };
            let mut expected = HashMap::new();
            for resource in std::mem::take(&mut request.resources) {
                let (kind, name) = (resource.resource_type, &resource.resource_name);
                let changes = resource.configs.iter().cloned().map($convert).collect();
                let is_repeated = positions[&(kind, name.clone())].len() > 1;
                let altered = Altered { kind, name, changes, replaces_all, is_repeated };
                match altered.check(state, cluster, &peer.access).await {
                    Ok(configs) => {
                        expected.extend(configs.map(|it| ((kind, name.clone()), it)));
                        request.resources.push(resource);
                    }
                    Err(error) => response.responses.push(
                        $module::AlterConfigsResourceResponse::default()
                            .with_error_code(error.code)
                            .with_error_message(error.text())
                            .with_resource_type(kind)
                            .with_resource_name(resource.resource_name),
                    ),
                }
            }
            if !request.resources.is_empty() {
                let failed = |it: anyhow::Error| Disconnect::Forward { key, source: it.into() };
                request.encode(&mut rest, version).map_err(failed)?;
                let mut body = forward::exchange(cluster, peer, header, &mut rest).await?;
                let theirs = <$request as Request>::Response::decode(&mut body, version);
                response.responses.extend(theirs.map_err(failed)?.responses);
            }
            for it in response.responses.iter().filter(|it| is_serial && it.error_code == 0) {
                if let Some(configs) = expected.get(&(it.resource_type, it.resource_name.clone())) {
                    broker_configs::await_published(cluster, &it.resource_name, configs).await;
                }
            }
            response.responses.sort_by_cached_key(|it| {
                positions.get(&(it.resource_type, it.resource_name.clone())).map(|all| all[0])
            });
            encode(header, version, &response)
        }};
    }
    if replaces_all {
        alter!(AlterConfigsRequest, alter_configs_response, incremental)
    } else {
        alter!(IncrementalAlterConfigsRequest, incremental_alter_configs_response, |it| it)
    }
}

fn incremental(config: alter_configs_request::AlterableConfig) -> AlterableConfig {
    AlterableConfig::default().with_name(config.name).with_value(config.value)
}

impl Altered<'_> {
    /// Returns a broker resource's configs after the change.
    async fn check(
        &self,
        state: &BrokerState,
        cluster: &Arc<Cluster>,
        access: &Access<'_>,
    ) -> Result<Option<Configs>, ApiError> {
        let invalid = |reason| ApiError::new(ResponseError::InvalidRequest, reason);
        if self.is_repeated {
            return Err(invalid("a resource can be listed only once"));
        }
        incremental_alter_configs::check(&self.changes)?;
        let kind =
            Resource::from_kafka(self.kind).ok_or_else(|| invalid("unknown resource type"))?;
        let configs = match kind {
            Resource::Broker => {
                access.cluster()?;
                Some(broker_configs::check(state, cluster, self).await?)
            }
            Resource::BrokerLogger => {
                access.cluster()?;
                return Err(invalid("this broker takes its log levels from `RUST_LOG` at startup"));
            }
            // The remaining error describes partitions. The controller denies other clients.
            Resource::Topic if access.allows(ResourceType::Topic, self.name) => None,
            _ => return Ok(None),
        };
        let named = self.changes.iter().find(|it| &*it.name == min_isr::KEY);
        let named = named.map(|it| it.value.as_deref().filter(|_| it.config_operation != DELETE));
        let change = named.map(Change::Named).or(self.replaces_all.then_some(Change::Omitted));
        change
            .map_or(Ok(()), |change| min_isr::check(&cluster.image(), (kind, self.name), change))?;
        Ok(configs)
    }
}
