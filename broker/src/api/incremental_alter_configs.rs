//! `IncrementalAlterConfigs`: changes topic configs with immediate effect.

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::codes;
use super::configs;
use crate::error::ApiError;
use crate::settings::{Key, Resource, Type, list};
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
            check(&resource.configs)?;
            let inherited = configs::of_topic(state, topics.defaults(), &Overrides::new());
            for change in &resource.configs {
                let default = inherited
                    .iter()
                    .find(|it| it.name == change.name)
                    .and_then(|it| it.value.as_deref());
                apply(&mut overrides, change, Resource::Topic.key(&change.name), default)?;
            }
            Ok(overrides)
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
    let old = topics.overrides(name);
    let overrides = change(old.clone())?;
    topics.check_alter(name, &overrides).map_err(|error| ApiError::from(&error))?;
    configs::check_topic_values(overrides.iter().filter(|it| old.get(it.0) != Some(it.1)))?;
    if validate_only {
        return Ok(());
    }
    topics.alter(name, overrides).map_err(|error| ApiError::from(&error))
}

/// Fails if a key is repeated or lacks its value.
pub(super) fn check(changes: &[AlterableConfig]) -> Result<(), ApiError> {
    let lacks_value = |it: &AlterableConfig| it.value.is_none() && it.config_operation != DELETE;
    configs::check_changes(changes.iter().map(|it| (it.name.as_str(), lacks_value(it))))
}

/// Applies one change. A list that is not in `overrides` starts as `default`.
pub(super) fn apply(
    overrides: &mut Overrides,
    change: &AlterableConfig,
    key: Option<&Key>,
    default: Option<&str>,
) -> Result<(), ApiError> {
    let name = change.name.as_str();
    let old = overrides.remove(name);
    let value = match (change.config_operation, change.value.as_deref()) {
        (SET, Some(value)) => value.to_owned(),
        (DELETE, _) => return Ok(()),
        (APPEND | SUBTRACT, Some(_)) if key.is_none_or(|it| it.kind != Type::List) => {
            let message =
                format!("`{name:.255}` is not a list, so APPEND and SUBTRACT do not apply");
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        }
        (operation @ (APPEND | SUBTRACT), Some(value)) => {
            let given = || value.split(',').map(str::trim);
            let mut seen: HashSet<_> = given().filter(|_| operation == SUBTRACT).collect();
            let items = list(old.as_deref().or(default).unwrap_or_default()).chain(given());
            items.filter(|it| seen.insert(it)).collect::<Vec<_>>().join(",")
        }
        _ => return Err(ApiError::new(ResponseError::InvalidRequest, "unknown config operation")),
    };
    overrides.insert(name.to_owned(), value);
    Ok(())
}

const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
