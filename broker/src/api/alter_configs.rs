//! `AlterConfigs`: replaces all overrides of a topic.

use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::codes;
use super::configs::check_changes;
use super::incremental_alter_configs::alter_topic;
use crate::error::ApiError;
use crate::store::Topics;
use crate::topic::Overrides;

pub(super) fn handle(topics: &Topics, request: &AlterConfigsRequest) -> AlterConfigsResponse {
    let responses = request.resources.iter().map(|resource| {
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let altered = alter_topic(topics, (kind, name), request.validate_only, |_| read(resource));
        AlterConfigsResourceResponse::default()
            .with_resource_type(kind)
            .with_resource_name(name.clone())
            .with_error_code(altered.as_ref().map_or_else(|error| error.code, |()| codes::NONE))
            .with_error_message(altered.err().and_then(|error| error.text()))
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

fn read(resource: &AlterConfigsResource) -> Result<Overrides, ApiError> {
    check_changes(resource.configs.iter().map(|it| (it.name.as_str(), it.value.is_none())))?;
    let pairs = resource.configs.iter().map(|it| (&it.name, it.value.as_deref().unwrap_or("")));
    Ok(pairs.map(|(key, value)| (key.to_string(), value.to_owned())).collect())
}
