//! `DescribeConfigs`: returns topic configs and a subset of the broker config.

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;

use super::codes;
use super::configs::{self, ConfigEntry, Resource, Source};
use super::list_config_resources::{GROUP, TOPIC};
use crate::access::Access;
use crate::error::ApiError;
use crate::state::{BrokerState, Mode};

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
    let results = resources.map(|resource| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        match describe(state, access, resource) {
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
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        TOPIC => access.topic(name),
        GROUP => access.group(name),
        _ => access.cluster(),
    }?;
    let Some(kind) = Resource::from_kafka(resource.resource_type) else {
        return Err(ApiError::new(ResponseError::InvalidRequest, "unsupported resource type"));
    };
    match (&state.mode, kind) {
        (Mode::Cluster { cluster, .. }, _) => {
            super::clustered::describe_config(state, cluster, kind, name)
        }
        (Mode::Standalone(own), Resource::Topic) => match own.topics.by_name(name) {
            Some(_) => Ok(configs::of_topic(state, &own.topics, &own.topics.overrides(name))),
            None => Err(ResponseError::UnknownTopicOrPartition.into()),
        },
        (Mode::Standalone(_), Resource::Broker) => {
            configs::check_broker(state, name)?;
            Ok(configs::of_broker(state))
        }
    }
}

fn shown(
    all: Vec<ConfigEntry>,
    resource: &DescribeConfigsResource,
    with_synonyms: bool,
) -> Vec<DescribeConfigsResourceResult> {
    let is_wanted = |described: &ConfigEntry| match &resource.configuration_keys {
        Some(keys) => keys.iter().any(|key| key.as_str() == described.key),
        None => true,
    };
    let show = |described: ConfigEntry| {
        let is_sensitive = described.is_sensitive();
        let name = StrBytes::from_string(described.key.into());
        let value = (!is_sensitive).then(|| StrBytes::from_string(described.value));
        let synonym = DescribeConfigsSynonym::default()
            .with_name(name.clone())
            .with_value(value.clone())
            .with_source(described.source as i8);
        DescribeConfigsResourceResult::default()
            .with_name(name)
            .with_value(value)
            .with_is_sensitive(is_sensitive)
            .with_read_only(described.source == Source::Broker)
            .with_config_source(described.source as i8)
            .with_synonyms(if with_synonyms { vec![synonym] } else { Vec::new() })
            .with_config_type(described.kind)
            .with_documentation(None)
    };
    all.into_iter().filter(is_wanted).map(show).collect()
}
