//! `IncrementalAlterConfigs`: changes topic configs with immediate effect.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use kafka_protocol::protocol::StrBytes;

use super::codes;
use super::configs::{self, Resource};
use crate::error::ApiError;
use crate::state::BrokerState;
use crate::store::Topics;
use crate::topic::Overrides;

pub(super) fn handle(
    state: &BrokerState,
    topics: &Topics,
    request: &IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let responses = request.resources.iter().map(|resource| {
        let response = AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let altered = alter_topic(topics, (kind, name), request.validate_only, |mut overrides| {
            let mut changes = resource.configs.iter();
            let lacks_value =
                |it: &AlterableConfig| it.value.is_none() && it.config_operation != DELETE;
            configs::check_changes(changes.clone().map(|it| (it.name.as_str(), lacks_value(it))))?;
            changes.try_for_each(|it| apply(state, topics, &mut overrides, it)).map(|()| overrides)
        });
        response
            .with_error_code(altered.as_ref().map_or_else(|error| error.code, |()| codes::NONE))
            .with_error_message(altered.err().and_then(|error| error.text()))
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

/// Replaces the overrides of the resource with this type and name by the result of `change`.
pub(super) fn alter_topic(
    topics: &Topics,
    (kind, name): (i8, &str),
    validate_only: bool,
    change: impl FnOnce(Overrides) -> Result<Overrides, ApiError>,
) -> Result<(), ApiError> {
    if Resource::from_kafka(kind) != Some(Resource::Topic) {
        let message = "only topic configs can be altered at runtime";
        return Err(ApiError::new(ResponseError::InvalidRequest, message));
    }
    if topics.by_name(name).is_none() {
        return Err(ResponseError::UnknownTopicOrPartition.into());
    }
    let overrides = change(topics.overrides(name))?;
    topics.check_alter(name, &overrides).map_err(|error| ApiError::from(&error))?;
    if validate_only {
        return Ok(());
    }
    topics.alter(name, overrides).map_err(|error| ApiError::from(&error))
}

fn apply(
    state: &BrokerState,
    topics: &Topics,
    overrides: &mut Overrides,
    change: &AlterableConfig,
) -> Result<(), ApiError> {
    let key = change.name.as_str();
    let value = change.value.as_ref().map(StrBytes::as_str);
    match (change.config_operation, value) {
        (SET, Some(value)) => {
            overrides.insert(key.to_owned(), value.to_owned());
        }
        (DELETE, _) => {
            overrides.remove(key);
        }
        (APPEND | SUBTRACT, Some(value)) => {
            let present = configs::list(state, topics, overrides, key);
            let Some(mut words) = present else {
                let message = format!("`{key}` is not a list, so APPEND and SUBTRACT do not apply");
                return Err(ApiError::new(ResponseError::InvalidConfig, message));
            };
            for word in value.split(',').map(str::trim) {
                words.retain(|present| present != word);
                if change.config_operation == APPEND {
                    words.push(word.to_owned());
                }
            }
            overrides.insert(key.to_owned(), words.join(","));
        }
        _ => return Err(ApiError::new(ResponseError::InvalidRequest, "unknown config operation")),
    }
    Ok(())
}

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
