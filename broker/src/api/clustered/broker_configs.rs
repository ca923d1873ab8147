//! Validates a change of dynamic broker configs, which the controller stores unchecked.
//!
//! A Java broker that cannot apply one cluster default applies no later one either. Its rules
//! depend on its version, its plugins and its static config, so each running one is asked first.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::Configs;
use kafka_protocol::ResponseError::{self, InvalidRequest};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use tokio::task::block_in_place;

use super::configs::Altered;
use crate::api::configs::check_broker;
use crate::api::incremental_alter_configs::{DELETE, apply};
use crate::blocking::TaskSet;
use crate::cluster::{CallError, Cluster, java_brokers};
use crate::error::{ApiError, code_name};
use crate::groups::text;
use crate::settings::{Key, Layers, Resource, dynamic, is_security_key};
use crate::state::BrokerState;

const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(2);
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the resource's configs after the change.
pub(super) async fn check(
    state: &BrokerState,
    cluster: &Arc<Cluster>,
    altered: &Altered<'_>,
) -> Result<Configs, ApiError> {
    check_broker(state, altered.name)?;
    let (image, is_cluster_wide) = (cluster.image(), altered.name.is_empty());
    let (own, file) = (image.broker_configs(cluster.node_id), state.settings.static_config());
    let old = if is_cluster_wide { image.cluster_configs() } else { own };
    let mut new = if altered.replaces_all { Configs::new() } else { old.clone() };
    for change in &altered.changes {
        let key = Resource::Broker.key(&change.name);
        apply(&mut new, change, key, key.and_then(|it| it.default))?;
    }
    let names = altered.changes.iter().map(|it| it.name.as_str());
    let changed: BTreeSet<_> =
        names.chain(old.keys().filter(|it| !new.contains_key(*it)).map(String::as_str)).collect();
    let mut foreign = None;
    for (name, value) in new.iter().filter(|it| changed.contains(it.0.as_str())) {
        let is_restated =
            !is_cluster_wide && !is_security_key(name) && file.get(name) == Some(value);
        check_key(name, value, is_cluster_wide, is_restated).map_err(invalid)?;
        foreign = foreign.or(Some(name).filter(|it| !is_restated && !dynamic::is_live(it)));
    }
    let relations = |own, cluster| {
        dynamic::check_relations(Layers { own, cluster, file }, &changed).map_err(invalid)
    };
    let mut is_confirmed = false;
    if is_cluster_wide {
        let mut all = image.brokers().map(|it| image.broker_configs(it.id));
        relations(own, &new).and_then(|()| all.try_for_each(|it| relations(it, &new)))?;
        let omitted = old.keys().filter(|it| altered.replaces_all && !new.contains_key(*it));
        let delete = |name: &String| {
            AlterableConfig::default().with_name(text(name)).with_config_operation(DELETE)
        };
        let changes = altered.changes.iter().cloned().chain(omitted.map(delete)).collect();
        is_confirmed = ask_java_brokers(cluster, changes).await?;
    } else {
        relations(&new, image.cluster_configs())?;
        if changed.iter().any(|it| is_security_key(it)) {
            check_stores(state, cluster, new.clone()).map_err(invalid)?;
        }
    }
    foreign.filter(|_| !is_confirmed).map_or(Ok(new.clone()), |name| {
        let others = if is_cluster_wide { ", and the cluster has no Java broker" } else { "" };
        let message = format!("this broker does not apply `{name:.255}` dynamically{others}");
        Err(invalid(message))
    })
}

/// Waits until the image has a stored change, so that the next one is validated against it.
pub(super) async fn await_published(cluster: &Cluster, name: &str, expected: &Configs) {
    let mut metadata = cluster.metadata.clone();
    let published = metadata.wait_for(|it| {
        expected
            == if name.is_empty() {
                it.image.cluster_configs()
            } else {
                it.image.broker_configs(cluster.node_id)
            }
    });
    // A change through another broker can have followed it.
    drop(tokio::time::timeout(PUBLICATION_TIMEOUT, published).await);
}

/// Returns the error for a refused change. Kafka uses `INVALID_CONFIG` only for other resources.
///
/// Source: `ConfigAdminManager.validateBrokerConfigChange` in Kafka.
fn invalid(reason: String) -> ApiError {
    ApiError::new(InvalidRequest, reason)
}

fn check_key(
    name: &str,
    value: &str,
    is_cluster_wide: bool,
    is_restated: bool,
) -> Result<(), String> {
    let refusal = dynamic::refusal(name, is_cluster_wide).filter(|_| !is_restated);
    if let Some(reason) = refusal.or_else(|| dynamic::restriction(name, is_cluster_wide)) {
        return Err(format!("`{name:.255}` {reason}"));
    }
    Key::of_broker(name).map_or(Ok(()), |it| it.check(value))
}

/// Fails if this broker could not use its TLS stores with these dynamic configs.
fn check_stores(state: &BrokerState, cluster: &Cluster, mut own: Configs) -> Result<(), String> {
    own.retain(|key, _| dynamic::refusal(key, false).is_none());
    let (settings, previous) = (&state.settings, cluster.dynamic_configs());
    let check = |it| settings.security.check_dynamic(it, &own, Some(&previous));
    block_in_place(|| settings.cluster.iter().try_for_each(check)).map_err(|it| it.to_string())
}

/// Has every running Java broker validate changes of the cluster defaults. Returns whether any did.
async fn ask_java_brokers(
    cluster: &Arc<Cluster>,
    changes: Vec<AlterableConfig>,
) -> Result<bool, ApiError> {
    let is_live = changes.iter().all(|it| dynamic::is_live(&it.name));
    let has_relations = changes.iter().any(|it| dynamic::has_relations(&it.name));
    // A fenced broker may only be paused, and would then have to apply the change while it runs.
    if let Some(down) = java_brokers(&cluster.image()).find(|it| it.fenced && !is_live) {
        return Err(unvalidated(down.id, "start it first"));
    }
    let resource = AlterConfigsResource::default()
        .with_resource_type(Resource::Broker as i8)
        .with_configs(changes);
    let request = IncrementalAlterConfigsRequest::default()
        .with_validate_only(true)
        .with_resources(vec![resource]);
    let (mut calls, mut is_confirmed) = (TaskSet::new(), false);
    for id in java_brokers(&cluster.image()).filter(|it| !it.fenced).map(|it| it.id) {
        let (cluster, request) = (Arc::clone(cluster), request.clone());
        calls.spawn(async move { (id, ask(&cluster, id, &request).await) });
    }
    for (id, answer) in calls.join_all().await {
        // A denial lasts, so this broker's own validation must do, as it does among Java brokers.
        let is_required = !is_live || (has_relations && answer.is_err());
        let reason = match answer {
            Ok(ApiError { code: 0, .. }) => {
                is_confirmed = true;
                continue;
            }
            Ok(it) if it.code == ResponseError::ClusterAuthorizationFailed.code() => {
                format!(
                    "grant broker {}'s principal `AlterConfigs` on the cluster",
                    cluster.node_id
                )
            }
            Ok(ApiError { code, message }) => {
                let reason = message.unwrap_or_else(|| code_name(code));
                return Err(ApiError { code, message: Some(format!("broker {id}: {reason}")) });
            }
            Err(error) => format!("{error}; try again"),
        };
        if is_required {
            return Err(unvalidated(id, &reason));
        }
    }
    Ok(is_confirmed)
}

fn unvalidated(id: i32, reason: &str) -> ApiError {
    invalid(format!("Java broker {id} must validate this change: {reason}"))
}

async fn ask(
    cluster: &Cluster,
    id: i32,
    request: &IncrementalAlterConfigsRequest,
) -> Result<ApiError, CallError> {
    let address = cluster.inter_broker_address(id);
    let address = address.ok_or(CallError::Rejected(ResponseError::ListenerNotFound))?;
    let mut connection = cluster.connect(&address, "alluvium-config-validation").await?;
    let result = connection
        .call(1, request, VALIDATION_TIMEOUT)
        .await?
        .responses
        .pop()
        .ok_or(CallError::Frame)?;
    Ok(ApiError { code: result.error_code, message: result.error_message.map(|it| it.to_string()) })
}
