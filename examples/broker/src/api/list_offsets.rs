//! `ListOffsets`: looks up offsets by timestamp or by a negative sentinel.

use alluvium_log_manager::{FoundOffset, Log, OffsetQuery};
use alluvium_record_format::{Offset, Timestamp};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::codes::{self, ApiError};
use super::epoch::{self, Served};
use crate::broker::Node;
use crate::store::leader_epoch;

pub(super) fn handle(
    node: &Node,
    version: i16,
    request: &ListOffsetsRequest,
) -> ListOffsetsResponse {
    let bound = Bound::of(request);
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let name = (topic.name.as_str(), partition.partition_index);
            let found = epoch::query(
                node,
                name,
                partition.current_leader_epoch,
                request.replica_id.0,
                |served| look_up(served, version, bound, partition),
            );
            describe(version, partition, found)
        });
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

/// The upper bound of the offsets visible to the client.
#[derive(Clone, Copy, Debug)]
enum Bound {
    LogEnd,
    HighWatermark,
    LastStable,
}

impl Bound {
    fn of(request: &ListOffsetsRequest) -> Self {
        match (request.replica_id.0, request.isolation_level) {
            (-1, 1) => Self::LastStable,
            (-1, _) => Self::HighWatermark,
            _ => Self::LogEnd,
        }
    }

    fn in_log(self, log: &Log) -> Offset {
        match self {
            Self::LogEnd => log.log_end_offset(),
            Self::HighWatermark => log.high_watermark(),
            Self::LastStable => log.last_stable_offset(),
        }
    }
}

/// The timestamp, offset and leader epoch found, if any.
type Found = Option<(i64, i64, i32)>;

fn look_up(
    Served { log, is_settled }: Served<'_>,
    version: i16,
    bound: Bound,
    partition: &ListOffsetsPartition,
) -> Result<Found, ApiError> {
    if !sentinel_timestamps(version).contains(&partition.timestamp) && partition.timestamp < 0 {
        return Err(ResponseError::UnsupportedVersion.into());
    }
    // Tiered storage is unsupported, so no offset is tiered or pending upload.
    let Some(query) = OffsetQuery::from_kafka(partition.timestamp) else { return Ok(None) };
    let end = bound.in_log(log);
    // Just after an election, the end may be below one that the previous leader reported.
    let check_end = || match version {
        _ if is_settled || matches!(bound, Bound::LogEnd) => Ok(()),
        ..=4 => Err(ResponseError::LeaderNotAvailable),
        _ => Err(ResponseError::OffsetNotAvailable),
    };
    if query == OffsetQuery::Latest {
        check_end()?;
        return Ok(Some((-1, end.get(), leader_epoch(log).get())));
    }
    let found = log.offset_for(query).map_err(|error| ApiError::from(&error))?;
    let is_record = matches!(query, OffsetQuery::MaxTimestamp | OffsetQuery::AtOrAfter(_));
    let is_visible = |found: &FoundOffset| !is_record || found.offset < end;
    let found = found.filter(is_visible);
    if is_record && found.is_none() {
        check_end()?;
    }
    Ok(found.map(|found| {
        let timestamp = found.timestamp.map_or(-1, Timestamp::get);
        let epoch = found.leader_epoch.unwrap_or_else(|| leader_epoch(log));
        (timestamp, found.offset.get(), epoch.get())
    }))
}

/// Returns the sentinel timestamps that this version defines.
fn sentinel_timestamps(version: i16) -> std::ops::RangeInclusive<i64> {
    let lowest = match version {
        ..=6 => -2, // earliest
        7 => -3,    // max timestamp
        8 => -4,    // earliest local
        9..=10 => -5,
        _ => -6,
    };
    lowest..=-1
}

fn describe(
    version: i16,
    partition: &ListOffsetsPartition,
    found: Result<Found, ApiError>,
) -> ListOffsetsPartitionResponse {
    let (code, (timestamp, offset, epoch)) = match found {
        Ok(found) => (codes::NONE, found.unwrap_or((-1, -1, -1))),
        Err(api_error) => (api_error.code, (-1, -1, -1)),
    };
    ListOffsetsPartitionResponse::default()
        .with_partition_index(partition.partition_index)
        .with_error_code(code)
        .with_timestamp(timestamp)
        .with_offset(offset)
        .with_leader_epoch(if version >= 4 { epoch } else { -1 })
}
