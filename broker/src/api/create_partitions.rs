//! `CreatePartitions`: adds partitions to a topic.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::codes;
use crate::error::ApiError;
use crate::state::BrokerState;
use crate::store::Topics;

pub(super) fn handle(
    state: &BrokerState,
    topics: &Topics,
    request: &CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let results = request.topics.iter().map(|topic| {
        let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        match grow(state, topics, topic, request.validate_only) {
            Ok(()) => result.with_error_code(codes::NONE).with_error_message(None),
            Err(api_error) => {
                result.with_error_code(api_error.code).with_error_message(api_error.text())
            }
        }
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

fn grow(
    state: &BrokerState,
    topics: &Topics,
    topic: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), ApiError> {
    let name = topic.name.as_str();
    let present = topics.check_grow(name, topic.count).map_err(|e| ApiError::from(&e))?;
    if let Some(assignments) = &topic.assignments {
        let added = usize::try_from(topic.count).unwrap_or(0).saturating_sub(present.logs.len());
        let mine = assignments.iter().all(
            |assigned| matches!(&assigned.broker_ids[..], [id] if id.0 == state.identity.node_id),
        );
        if assignments.len() != added || !mine {
            let message = "each new partition must have exactly one replica, on this broker";
            return Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
        }
    }
    if validate_only {
        return Ok(());
    }
    topics.grow(name, topic.count).map_err(|error| ApiError::from(&error))
}
