//! `DescribeConfigs`: returns the configs of topics, brokers, groups and client metrics.

use std::collections::HashSet;

use alluvium_log_manager::LogConfig;
use alluvium_metadata::Configs;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::codes;
use super::configs;
use super::list_config_resources::{GROUP, TOPIC};
use crate::access::Access;
use crate::cluster::Defaults;
use crate::error::ApiError;
use crate::settings::Resource;
use crate::state::{BrokerState, Mode};

/// Limits the groups and subscriptions of a request, because every name has a config.
const MAX_NAMES: usize = 10_000;

pub(super) fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    // Deduplicate resources to bound the response size.
    let mut seen = HashSet::new();
    let mut is_new = |resource: &&DescribeConfigsResource| {
        seen.insert((resource.resource_type, resource.resource_name.clone()))
    };
    let resources = request.resources.iter().filter(|resource| is_new(resource));
    let defaults = match &state.mode {
        Mode::Cluster { cluster, .. } => {
            Defaults::new(&state.settings, &cluster.image(), cluster.node_id).log()
        }
        Mode::Standalone(own) => own.topics.defaults().clone(),
    };
    let mut names = 0;
    let results = resources.map(|resource| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        names += usize::from(resource.resource_type != TOPIC);
        let described = if names > MAX_NAMES {
            let message = format!("a request can describe at most {MAX_NAMES} groups");
            Err(ApiError::new(ResponseError::InvalidRequest, message))
        } else {
            describe(state, access, &defaults, resource)
        };
        match described {
            Ok(all) => result.with_error_code(codes::NONE).with_configs(shown(
                all,
                resource,
                request.include_synonyms,
            )),
            Err(api_error) => {
                result.with_error_code(api_error.code).with_error_message(api_error.text())
            }
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn describe(
    state: &BrokerState,
    access: &Access<'_>,
    defaults: &LogConfig,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        TOPIC => access.topic(name),
        GROUP => access.group(name),
        _ => access.cluster(),
    }?;
    let Some(kind) = Resource::from_kafka(resource.resource_type) else {
        return Err(ApiError::new(ResponseError::InvalidRequest, "unsupported resource type"));
    };
    Ok(match kind {
        Resource::Topic => {
            let own = topic_overrides(state, name).ok_or(ResponseError::UnknownTopicOrPartition)?;
            configs::of_topic(state, defaults, &own)
        }
        Resource::Broker if name.is_empty() => state.with_layers(configs::of_cluster),
        _ if name.is_empty() => {
            return Err(ApiError::new(ResponseError::InvalidRequest, "the name must not be empty"));
        }
        Resource::Broker => {
            configs::check_broker(state, name).map(|()| configs::of_broker(state, defaults))?
        }
        Resource::BrokerLogger => {
            configs::check_broker(state, name).map(|()| configs::of_loggers())?
        }
        Resource::Group | Resource::ClientMetrics => {
            let own =
                state.cluster().map(|it| it.image().resource_configs(kind as i8, name).clone());
            state.with_layers(|it| configs::of_resource(it, kind, &own.unwrap_or_default()))
        }
    })
}

fn topic_overrides(state: &BrokerState, name: &str) -> Option<Configs> {
    match &state.mode {
        Mode::Cluster { cluster, .. } => {
            let image = cluster.image();
            image.topic(name).map(|_| image.topic_configs(name).clone())
        }
        Mode::Standalone(own) => own.topics.by_name(name).map(|_| own.topics.overrides(name)),
    }
}

fn shown(
    mut all: Vec<DescribeConfigsResourceResult>,
    resource: &DescribeConfigsResource,
    with_synonyms: bool,
) -> Vec<DescribeConfigsResourceResult> {
    let wanted: HashSet<_> = resource.configuration_keys.iter().flatten().collect();
    all.retain(|it| wanted.is_empty() || wanted.contains(&it.name));
    for entry in all.iter_mut().filter(|_| !with_synonyms) {
        entry.synonyms = Vec::new();
    }
    all
}
