//! Segment metadata as JSON, which manifests and the local catalog share.

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, Uuid};
use alluvium_recovery::EpochEntry;
use serde_json::{Map, Value, json};

use crate::error::Fault;
use crate::{PartitionId, RemoteSegment, SegmentKey, SegmentState};

pub(crate) fn encode_segment(segment: &RemoteSegment) -> Value {
    let SegmentKey { partition, start_offset, id, .. } = &segment.key;
    let epoch = |it: &EpochEntry| (it.epoch.get().to_string(), it.start_offset.get().into());
    json!({
        "remoteLogSegmentId": {
            "topicIdPartition": {
                "topicId": partition.topic_id.to_string(),
                "topicPartition": { "topic": partition.topic, "partition": partition.partition },
            },
            "id": id.to_string(),
        },
        "startOffset": start_offset.get(),
        "endOffset": segment.end_offset.get(),
        "maxTimestampMs": segment.max_timestamp.get(),
        "brokerId": segment.broker_id,
        "eventTimestampMs": segment.event_timestamp.get(),
        "segmentLeaderEpochs": segment.epochs.iter().map(epoch).collect::<Map<_, _>>(),
        "txnIdxEmpty": !segment.has_txn_index,
    })
}

pub(crate) fn decode_segment(json: &Value, size_bytes: u32) -> Result<RemoteSegment, Fault> {
    let id = &json["remoteLogSegmentId"];
    let (topic, name) = (&id["topicIdPartition"], &id["topicIdPartition"]["topicPartition"]);
    let partition =
        PartitionId::new(text(name, "topic")?, uuid(topic, "topicId")?, number(name, "partition")?);
    let (start, end) = (number(json, "startOffset")?, number(json, "endOffset")?);
    if !(0..=end).contains(&start) || end == i64::MAX {
        return Err(Fault::Corrupt(format!("invalid offset range {start}..={end}")));
    }
    Ok(RemoteSegment {
        key: SegmentKey::new(partition, Offset::new(start), uuid(id, "id")?),
        end_offset: Offset::new(end),
        size_bytes,
        max_timestamp: Timestamp::new(number(json, "maxTimestampMs")?),
        broker_id: number(json, "brokerId")?,
        event_timestamp: Timestamp::new(number(json, "eventTimestampMs")?),
        epochs: epochs(&json["segmentLeaderEpochs"])
            .ok_or_else(|| invalid("segmentLeaderEpochs"))?,
        has_txn_index: json["txnIdxEmpty"] != true,
        state: SegmentState::CopyFinished,
        indexes_crc: None,
    })
}

fn epochs(json: &Value) -> Option<Vec<EpochEntry>> {
    let mut epochs = Vec::new();
    for (epoch, start) in json.as_object()? {
        let epoch = LeaderEpoch::new(epoch.parse().ok()?);
        epochs.push(EpochEntry::new(epoch, Offset::new(start.as_i64()?)));
    }
    epochs.sort_by_key(|entry| entry.epoch);
    epochs.is_sorted_by_key(|entry| entry.start_offset).then_some(epochs)
}

pub(crate) fn number<T: TryFrom<i64>>(json: &Value, name: &str) -> Result<T, Fault> {
    json[name].as_i64().and_then(|raw| raw.try_into().ok()).ok_or_else(|| invalid(name))
}

pub(crate) fn text<'a>(json: &'a Value, name: &str) -> Result<&'a str, Fault> {
    json[name].as_str().ok_or_else(|| invalid(name))
}

fn uuid(json: &Value, name: &str) -> Result<Uuid, Fault> {
    Uuid::parse(text(json, name)?).ok_or_else(|| invalid(name))
}

pub(crate) fn invalid(name: &str) -> Fault {
    Fault::Corrupt(format!("`{name}` is missing, invalid or out of range"))
}
