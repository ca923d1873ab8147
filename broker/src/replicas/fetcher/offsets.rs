//! Asks a leader for its offset range after a fetch was out of range.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use alluvium_record_format::Offset;
use alluvium_recovery::TopicPartition;
use alluvium_replication::{FetchPosition, FetchResponse};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName};

use crate::cluster::{CallError, Connection};
use crate::replicas::Partition;
use crate::replicas::partition::Key;

const VERSION: i16 = 7;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

type Sent = (Arc<Partition>, FetchPosition);

/// Returns each partition's offset range, or an error that makes it back off.
pub(super) async fn list(
    connection: &mut Connection,
    node_id: i32,
    partitions: &[Sent],
    limit: Duration,
) -> Result<Vec<(Key, FetchResponse<'static>)>, CallError> {
    let ask = |timestamp| request(node_id, partitions, timestamp);
    let ends = offsets(&connection.call(VERSION, &ask(LATEST), limit).await?);
    let starts = offsets(&connection.call(VERSION, &ask(EARLIEST), limit).await?);
    let range = |name| match starts.get(name).zip(ends.get(name)) {
        Some((&earliest, &latest)) => FetchResponse::Offsets { earliest, latest },
        None => FetchResponse::Error(ResponseError::OffsetNotAvailable.code()),
    };
    Ok(partitions.iter().map(|(partition, _)| (partition.key(), range(&partition.name))).collect())
}

fn request(node_id: i32, partitions: &[Sent], timestamp: i64) -> ListOffsetsRequest {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (partition, sent) in partitions {
        let query = ListOffsetsPartition::default()
            .with_partition_index(partition.name.partition())
            .with_current_leader_epoch(sent.current_leader_epoch.get())
            .with_timestamp(timestamp);
        topics.entry(partition.name.topic()).or_default().push(query);
    }
    let topics = topics.into_iter().map(|(name, queries)| {
        ListOffsetsTopic::default()
            .with_name(TopicName(name.to_owned().into()))
            .with_partitions(queries)
    });
    ListOffsetsRequest::default().with_replica_id(BrokerId(node_id)).with_topics(topics.collect())
}

fn offsets(response: &ListOffsetsResponse) -> HashMap<TopicPartition, Offset> {
    let mut offsets = HashMap::new();
    for topic in &response.topics {
        for found in topic.partitions.iter().filter(|it| it.error_code == 0 && it.offset >= 0) {
            offsets.insert(
                TopicPartition::new(topic.name.as_str(), found.partition_index),
                Offset::new(found.offset),
            );
        }
    }
    offsets
}
