//! `DescribeProducers`: lists a replica's producers and their open transactions.

use std::collections::HashSet;

use alluvium_log_manager::tasks::Lane;
use alluvium_record_format::Offset;
use alluvium_recovery::ProducerEntry;
use alluvium_segment::validate_topic;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

use super::lookup::{Local, by_disk};
use crate::access::Access;
use crate::error::ApiError;
use crate::replicas::TopicRef;
use crate::state::BrokerState;

pub(super) async fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    // Each partition is described once, which bounds the response by the broker's own state.
    let (mut seen, mut wanted) = (HashSet::new(), Vec::new());
    for topic in &mut request.topics {
        let checked = match validate_topic(&topic.name) {
            Ok(()) => access.topic(&topic.name),
            Err(_) => Err(ResponseError::InvalidTopicException),
        };
        topic.partition_indexes.retain(|&index| {
            let find = |()| Local::find(state, TopicRef::Name(&topic.name), index);
            let found = checked.map_err(ApiError::from).and_then(find);
            let is_new = found.as_ref().ok().is_none_or(|it| seen.insert((it.topic().1, index)));
            wanted.extend(is_new.then(|| found.map(|it| (it, ()))));
            is_new
        });
    }
    let list = |local: Local, ()| local.log().active_producers().map_err(|it| ApiError::from(&it));
    let mut results = by_disk(state, wanted, |_| Lane::Admin, list).await.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions =
            topic.partition_indexes.iter().zip(&mut results).map(|(&index, producers)| {
                let response = PartitionResponse::default().with_partition_index(index);
                match producers {
                    Ok(entries) => {
                        response.with_active_producers(entries.iter().map(describe).collect())
                    }
                    Err(error) => {
                        response.with_error_code(error.code).with_error_message(error.text())
                    }
                }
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
