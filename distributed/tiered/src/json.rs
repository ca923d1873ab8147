//! JSON parsing, and the segment metadata that manifests, generations and the catalog share.
//!
//! A reader ignores unknown members. A member that older data lacks needs a default.

use std::collections::BTreeMap;

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, Uuid};
use alluvium_recovery::EpochEntry;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Fault;
use crate::{PartitionId, RemoteSegment, SegmentKey, SegmentState};

/// Parses one JSON document. An error names the member that is invalid.
pub(crate) fn parse<T: DeserializeOwned>(text: impl AsRef<[u8]>) -> Result<T, Fault> {
    let mut parser = serde_json::Deserializer::from_slice(text.as_ref());
    let parsed = serde_path_to_error::deserialize(&mut parser).map_err(Fault::corrupt)?;
    parser.end().map_err(Fault::corrupt)?;
    Ok(parsed)
}

/// Returns `value` as JSON, on one line.
pub(crate) fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("every map has string keys")
}

/// Returns the error for a member that has the right type and an invalid value.
pub(crate) fn invalid(name: &str) -> Fault {
    Fault::Corrupt(format!("`{name}` is missing, invalid or out of range"))
}

/// Kafka's `RemoteLogSegmentMetadata`, as Aiven's plugin serializes it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SegmentJson {
    broker_id: i32,
    end_offset: i64,
    event_timestamp_ms: i64,
    /// Alluvium's addition. Kafka's metadata topic has no field for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    indexes_crc: Option<u32>,
    /// Alluvium's addition, once the log starts inside the segment. The plugin reads no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_start_offset: Option<i64>,
    max_timestamp_ms: i64,
    remote_log_segment_id: SegmentIdJson,
    /// The keys are epochs. They are strings, because a flattened struct cannot parse integer keys.
    segment_leader_epochs: BTreeMap<String, i64>,
    start_offset: i64,
    #[serde(default)]
    txn_idx_empty: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentIdJson {
    id: String,
    topic_id_partition: TopicIdPartitionJson,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicIdPartitionJson {
    topic_id: String,
    topic_partition: TopicPartitionJson,
}

#[derive(Serialize, Deserialize)]
struct TopicPartitionJson {
    partition: i32,
    topic: String,
}

impl SegmentJson {
    pub(crate) fn of(segment: &RemoteSegment) -> Self {
        let SegmentKey { partition, start_offset, id, .. } = &segment.key;
        let topic_id_partition = TopicIdPartitionJson {
            topic_id: partition.topic_id.to_string(),
            topic_partition: TopicPartitionJson {
                partition: partition.partition,
                topic: partition.topic.clone(),
            },
        };
        let epoch = |it: &EpochEntry| (it.epoch.get().to_string(), it.start_offset.get());
        Self {
            broker_id: segment.broker_id,
            end_offset: segment.end_offset.get(),
            event_timestamp_ms: segment.event_timestamp.get(),
            indexes_crc: segment.indexes_crc,
            log_start_offset: None,
            max_timestamp_ms: segment.max_timestamp.get(),
            remote_log_segment_id: SegmentIdJson { id: id.to_string(), topic_id_partition },
            segment_leader_epochs: segment.epochs.iter().map(epoch).collect(),
            start_offset: start_offset.get(),
            txn_idx_empty: !segment.has_txn_index,
        }
    }

    /// Validates the metadata, and returns it as a finished upload of `size_bytes`.
    pub(crate) fn into_segment(self, size_bytes: u32) -> Result<RemoteSegment, Fault> {
        let (start, end) = (self.start_offset, self.end_offset);
        if !(0..=end).contains(&start) || end == i64::MAX {
            return Err(Fault::Corrupt(format!("invalid offset range {start}..={end}")));
        }
        let epochs = self.epochs().ok_or_else(|| invalid("segmentLeaderEpochs"))?;
        let SegmentIdJson { id, topic_id_partition } = self.remote_log_segment_id;
        let TopicIdPartitionJson { topic_id, topic_partition } = topic_id_partition;
        let id = Uuid::parse(&id).ok_or_else(|| invalid("id"))?;
        let topic_id = Uuid::parse(&topic_id).ok_or_else(|| invalid("topicId"))?;
        let partition =
            PartitionId::new(topic_partition.topic, topic_id, topic_partition.partition);
        Ok(RemoteSegment {
            key: SegmentKey::new(partition, Offset::new(start), id),
            end_offset: Offset::new(end),
            size_bytes,
            max_timestamp: Timestamp::new(self.max_timestamp_ms),
            broker_id: self.broker_id,
            event_timestamp: Timestamp::new(self.event_timestamp_ms),
            epochs,
            has_txn_index: !self.txn_idx_empty,
            state: SegmentState::CopyFinished,
            indexes_crc: self.indexes_crc,
        })
    }

    /// Returns the epochs in order, or `None` if a later one starts at a lower offset.
    fn epochs(&self) -> Option<Vec<EpochEntry>> {
        let mut epochs = Vec::new();
        for (epoch, start) in &self.segment_leader_epochs {
            let epoch = LeaderEpoch::new(epoch.parse().ok()?);
            epochs.push(EpochEntry::new(epoch, Offset::new(*start)));
        }
        epochs.sort_by_key(|entry| entry.epoch);
        epochs.is_sorted_by_key(|entry| entry.start_offset).then_some(epochs)
    }
}
