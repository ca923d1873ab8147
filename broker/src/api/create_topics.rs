//! `CreateTopics`: creates topics with a replication factor of 1.

use std::collections::HashMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest, CreateTopicsResponse};

use super::codes;
use crate::error::ApiError;
use crate::state::BrokerState;
use crate::store::Topics;
use crate::topic::{NewTopic, Overrides};

pub(super) fn handle(
    state: &BrokerState,
    topics: &Topics,
    request: &CreateTopicsRequest,
) -> CreateTopicsResponse {
    let mut named: HashMap<&str, u32> = HashMap::new();
    for topic in &request.topics {
        *named.entry(topic.name.as_str()).or_default() += 1;
    }
    let too_many = request.topics.len() > MAX_TOPICS;
    let results = request.topics.iter().map(|topic| {
        let twice = named.get(topic.name.as_str()).is_some_and(|&count| count > 1);
        let created = if too_many {
            Err(ResponseError::PolicyViolation.into())
        } else if twice {
            Err(ApiError::new(ResponseError::InvalidRequest, "duplicate topic name in the request"))
        } else {
            create(state, topics, topic, request.validate_only)
        };
        created.unwrap_or_else(|api_error| {
            result(topic)
                .with_error_code(api_error.code)
                .with_error_message(api_error.text())
                .with_num_partitions(-1)
                .with_replication_factor(-1)
        })
    });
    CreateTopicsResponse::default().with_topics(results.collect())
}

fn result(topic: &CreatableTopic) -> CreatableTopicResult {
    CreatableTopicResult::default().with_name(topic.name.clone())
}

fn create(
    state: &BrokerState,
    topics: &Topics,
    topic: &CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, ApiError> {
    let new = NewTopic {
        name: topic.name.to_string(),
        partition_count: partition_count(state, topic)?,
        overrides: overrides(topic),
    };
    super::configs::check_topic_values(&new.overrides)?;
    let id = if validate_only {
        topics.check_new(&new).map_err(|error| ApiError::from(&error))?;
        uuid::Uuid::nil()
    } else {
        let created = topics.create(&new);
        let created = created.map_err(|error| ApiError::from(&error))?;
        uuid::Uuid::from_bytes(created.id.into_bytes())
    };
    Ok(result(topic)
        .with_error_code(codes::NONE)
        .with_error_message(None)
        .with_topic_id(id)
        .with_num_partitions(i32::try_from(new.partition_count).unwrap_or(i32::MAX))
        .with_replication_factor(1)
        .with_configs(Some(super::configs::created(state, topics, &new.overrides))))
}

fn partition_count(state: &BrokerState, topic: &CreatableTopic) -> Result<u32, ApiError> {
    if topic.assignments.is_empty() {
        if !matches!(topic.replication_factor, 1 | -1) {
            let message = "the replication factor must be 1: the cluster has one broker";
            return Err(ApiError::new(ResponseError::InvalidReplicationFactor, message));
        }
        return match topic.num_partitions {
            -1 => Ok(state.settings.partition_count),
            count => u32::try_from(count).map_err(|_negative| {
                ApiError::new(
                    ResponseError::InvalidPartitions,
                    "partition count must be at least 1",
                )
            }),
        };
    }
    let refuse = |message| Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
    let mut indexes: Vec<i32> = topic.assignments.iter().map(|a| a.partition_index).collect();
    indexes.sort_unstable();
    if !indexes.iter().copied().eq(0..i32::try_from(indexes.len()).unwrap_or(i32::MAX)) {
        return refuse("partitions must be numbered consecutively from 0");
    }
    let mine =
        |broker_ids: &[BrokerId]| matches!(broker_ids, [id] if id.0 == state.identity.node_id);
    if !topic.assignments.iter().all(|assignment| mine(&assignment.broker_ids)) {
        return refuse("each partition must have exactly one replica, on this broker");
    }
    Ok(u32::try_from(indexes.len()).unwrap_or(u32::MAX))
}

fn overrides(topic: &CreatableTopic) -> Overrides {
    let of = |config: &kafka_protocol::messages::create_topics_request::CreatableTopicConfig| {
        Some((config.name.to_string(), config.value.as_ref()?.to_string()))
    };
    topic.configs.iter().filter_map(of).collect()
}

/// Kafka's limit on changes per request. It also bounds the response, which lists each topic's full
/// config.
const MAX_TOPICS: usize = 10_000;
