//! `DeleteTopics`: deletes topics by name or, since version 6, by ID.

use std::sync::Arc;

use alluvium_record_format::Uuid;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::codes;
use crate::error::ApiError;
use crate::state::BrokerState;
use crate::store::Topics;

pub(super) fn handle(
    state: &BrokerState,
    topics: &Topics,
    version: i16,
    request: &DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = request
        .topic_names
        .iter()
        .map(|name| DeleteTopicState::default().with_name(Some(name.clone())));
    let wanted = request.topics.iter().cloned().chain(by_name);
    let results = wanted.map(|wanted| {
        let (name, deleted) = match resolve(state, topics, version, &wanted) {
            Ok(name) => {
                let deleted = topics.delete(&name).map(|id| state.groups.topic_deleted(&name, id));
                (Some(name), deleted.map_err(|error| ApiError::from(&error)))
            }
            Err(api_error) => {
                (wanted.name.as_ref().map(|name| Arc::from(name.as_str())), Err(api_error))
            }
        };
        let result = DeletableTopicResult::default()
            .with_name(name.map(|name| TopicName(StrBytes::from_string(name.to_string()))))
            .with_topic_id(wanted.topic_id);
        match deleted {
            Ok(()) => result.with_error_code(codes::NONE).with_error_message(None),
            Err(api_error) => {
                result.with_error_code(api_error.code).with_error_message(api_error.text())
            }
        }
    });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

fn resolve(
    state: &BrokerState,
    topics: &Topics,
    version: i16,
    wanted: &DeleteTopicState,
) -> Result<Arc<str>, ApiError> {
    if !state.settings.delete_topics {
        // The specific error code exists since version 3.
        let error = if version < 3 {
            ResponseError::InvalidRequest
        } else {
            ResponseError::TopicDeletionDisabled
        };
        return Err(ApiError::new(error, "topic deletion is disabled by `delete.topic.enable`"));
    }
    if let Some(name) = &wanted.name {
        return Ok(Arc::from(name.as_str()));
    }
    let found = topics.by_id(Uuid::from_bytes(wanted.topic_id.into_bytes()));
    found.map(|topic| Arc::clone(&topic.name)).ok_or(ResponseError::UnknownTopicId.into())
}
