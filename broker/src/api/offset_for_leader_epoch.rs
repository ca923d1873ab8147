//! `OffsetForLeaderEpoch`: returns the end offset of a leader epoch.

use alluvium_log_manager::Log;
use alluvium_log_manager::tasks::Lane;
use alluvium_record_format::LeaderEpoch;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::lookup::by_disk;
use super::{codes, epoch};
use crate::access::Access;
use crate::state::BrokerState;

pub(super) async fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut queries = Vec::new();
    for topic in &request.topics {
        queries.extend(
            topic.partitions.iter().map(|it| {
                Ok((epoch::find((state, access), &topic.topic, it.partition)?, it.clone()))
            }),
        );
    }
    let query = |local, it: OffsetForLeaderPartition| {
        epoch::query(&local, it.current_leader_epoch, -1, |served| Ok(end_of(served.log, &it)))
    };
    let mut results = by_disk(state, queries, |_| Lane::Read, query).await.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results).map(|(partition, found)| {
            let (code, (epoch, end)) = match found {
                Ok(found) => (codes::NONE, found.unwrap_or((-1, -1))),
                Err(api_error) => (api_error.code, (-1, -1)),
            };
            EpochEndOffset::default()
                .with_partition(partition.partition)
                .with_error_code(code)
                .with_leader_epoch(epoch)
                .with_end_offset(end)
        });
        OffsetForLeaderTopicResult::default()
            .with_topic(topic.topic.clone())
            .with_partitions(partitions.collect())
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn end_of(log: &Log, requested: &OffsetForLeaderPartition) -> Option<(i32, i64)> {
    let end = log.end_offset_for_epoch(LeaderEpoch::new(requested.leader_epoch));
    end.map(|(epoch, end)| (epoch.get(), end.get()))
}
