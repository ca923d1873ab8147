//! `DescribeProducers`: lists a replica's producers and their open transactions.

use std::collections::HashSet;

use alluvium_record_format::Offset;
use alluvium_recovery::ProducerEntry;
use alluvium_segment::validate_topic;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

use crate::access::Access;
use crate::error::ApiError;
use crate::replicas::{Replicas, TopicRef};

pub(super) fn handle(
    replicas: &Replicas,
    access: &Access<'_>,
    request: &DescribeProducersRequest,
) -> DescribeProducersResponse {
    // Each partition is described once, which bounds the response by the broker's own state.
    let mut seen = HashSet::new();
    let topics = request.topics.iter().map(|topic| {
        let checked = match validate_topic(&topic.name) {
            Ok(()) => access.topic(&topic.name),
            Err(_) => Err(ResponseError::InvalidTopicException),
        };
        let partitions = topic.partition_indexes.iter().filter_map(|&index| {
            let producers = match checked
                .and_then(|()| replicas.find(TopicRef::Name(&topic.name), index))
            {
                Ok(found) if !seen.insert((found.topic_id, index)) => return None,
                Ok(found) => found.log.active_producers().map_err(|error| ApiError::from(&error)),
                Err(error) => Err(error.into()),
            };
            let response = PartitionResponse::default().with_partition_index(index);
            Some(match producers {
                Ok(entries) => {
                    response.with_active_producers(entries.iter().map(describe).collect())
                }
                Err(error) => response.with_error_code(error.code).with_error_message(error.text()),
            })
        });
        TopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn describe(entry: &ProducerEntry) -> ProducerState {
    ProducerState::default()
        .with_producer_id(entry.producer_id.get().into())
        .with_producer_epoch(entry.producer_epoch.get().into())
        .with_last_sequence(entry.last_batch().map_or(-1, |batch| batch.last_sequence.get()))
        .with_last_timestamp(entry.last_timestamp.get())
        .with_coordinator_epoch(entry.coordinator_epoch.unwrap_or(-1))
        .with_current_txn_start_offset(entry.current_txn_first_offset.map_or(-1, Offset::get))
}
