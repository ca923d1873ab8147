//! The records of `__remote_log_metadata`, and their partitioning.

use std::collections::HashMap;

use alluvium_metadata::{Message, Struct, schemas};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp,
};
use alluvium_tiered::{
    EpochEntry, ObjectKind, PartitionId, RemoteSegment, SegmentKey, SegmentSet, SegmentState,
};
use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};

use super::Key;
use crate::wire::{Reader, Writer};

/// The tags in the custom metadata of Aiven's plugin.
const OBJECT_PREFIX: u8 = 1;
const OBJECT_KEY: u8 = 2;

/// Encodes a new segment or a state change as a batch of one record.
pub(super) fn batch(segment: &RemoteSegment) -> Result<Bytes> {
    let (value, mut batch) =
        (encode(segment)?, BatchBuilder::new(BatchSettings::new(Offset::new(0))));
    batch.append(&SimpleRecord::new().value(&value).timestamp(segment.event_timestamp))?;
    Ok(Bytes::copy_from_slice(batch.finish()?))
}

fn encode(segment: &RemoteSegment) -> Result<Vec<u8>> {
    let PartitionId { topic, topic_id, partition, .. } = &segment.key.partition;
    let partition = Struct::new()
        .with("Name", topic.as_str())
        .with("Id", *topic_id)
        .with("Partition", *partition);
    let id = Struct::new().with("TopicIdPartition", partition).with("Id", segment.key.id);
    let message = if segment.state == SegmentState::CopyStarted {
        let epochs = segment.epochs.iter().map(|it| {
            Struct::new().with("LeaderEpoch", it.epoch.get()).with("Offset", it.start_offset.get())
        });
        Message::new(&schemas::REMOTE_LOG_SEGMENT_METADATA_RECORD)
            .with("StartOffset", segment.key.start_offset.get())
            .with("EndOffset", segment.end_offset.get())
            .with("MaxTimestampMs", segment.max_timestamp.get())
            .with("SegmentLeaderEpochs", epochs.collect::<Vec<_>>())
            .with("SegmentSizeInBytes", i32::try_from(segment.size_bytes)?)
            .with("TxnIndexEmpty", !segment.has_txn_index)
    } else {
        Message::new(&schemas::REMOTE_LOG_SEGMENT_METADATA_UPDATE_RECORD)
    };
    // An update replaces the custom metadata, which Kafka needs to resume a deletion.
    let custom = segment.key.prefix.as_deref().map(|prefix| {
        let mut bytes = BytesMut::new();
        Writer::new(&mut bytes, true).tagged_field(OBJECT_PREFIX, |field| field.string(prefix));
        bytes
    });
    let message = message
        .with("CustomMetadata", custom.as_deref())
        .with("RemoteLogSegmentId", id)
        .with("BrokerId", segment.broker_id)
        .with("EventTimestampMs", segment.event_timestamp.get())
        .with("RemoteLogSegmentState", segment.state.id());
    Ok(message.encode()?)
}

/// Applies a record value to the segments of its partition.
pub(super) fn apply(all: &mut HashMap<Key, SegmentSet>, value: &[u8]) -> Result<()> {
    let message = Message::decode_remote_log(value)?;
    // Each segment of a deleted partition has its own deletion records.
    if message.schema() == &schemas::REMOTE_PARTITION_DELETE_METADATA_RECORD {
        return Ok(());
    }
    let id: &Struct = message.get("RemoteLogSegmentId")?;
    let partition: &Struct = id.get("TopicIdPartition")?;
    let key = (partition.get("Id")?, partition.get("Partition")?);
    let state = SegmentState::from_id(message.get("RemoteLogSegmentState")?);
    let (state, segments) = (state.context("unknown segment state")?, all.entry(key).or_default());
    if message.schema() == &schemas::REMOTE_LOG_SEGMENT_METADATA_RECORD {
        let partition = PartitionId::new(partition.get::<&str>("Name")?, key.0, key.1);
        let start = Offset::new(message.get("StartOffset")?);
        segments.apply(decode(SegmentKey::new(partition, start, id.get("Id")?), &message)?);
    }
    let (id, custom) = (id.get("Id")?, message.get::<Option<&[u8]>>("CustomMetadata")?);
    segments.set_state(id, state);
    if let Some((segment, custom)) = segments.get(id).zip(custom.filter(|it| !it.is_empty())) {
        match key_prefix(&segment.key, custom) {
            Ok(Some(prefix)) => segments.set_prefix(id, prefix),
            Ok(None) => {}
            // Failing here would stop every topic that shares the metadata partition.
            Err(error) => {
                let object = segment.key.object(ObjectKind::Log);
                tracing::error!(object, %error, "cannot use a remote segment's custom metadata");
            }
        }
    }
    if segments.is_empty() {
        all.remove(&key);
    }
    Ok(())
}

/// Returns the key prefix in the plugin's custom metadata, if any.
fn key_prefix<'a>(key: &SegmentKey, custom: &'a [u8]) -> Result<Option<&'a str>> {
    let text = |tag: u8| {
        let field = Reader::new(custom, true).tagged_field(tag.into())?;
        field.map_or(Ok(None), |mut field| field.string())
    };
    if let Some(name) = text(OBJECT_KEY)? {
        let is_standard = key.object(ObjectKind::Log) == format!("{name}.log");
        ensure!(is_standard, "the object key `{name}` is not in the layout of Aiven's plugin");
    }
    Ok(text(OBJECT_PREFIX)?)
}

fn decode(key: SegmentKey, message: &Message) -> Result<RemoteSegment> {
    let size = message.get::<i32>("SegmentSizeInBytes")?.try_into()?;
    let mut segment = RemoteSegment::new(key, Offset::new(message.get("EndOffset")?), size);
    segment.max_timestamp = Timestamp::new(message.get("MaxTimestampMs")?);
    segment.event_timestamp = Timestamp::new(message.get("EventTimestampMs")?);
    segment.broker_id = message.get("BrokerId")?;
    segment.has_txn_index = !message.get::<bool>("TxnIndexEmpty")?;
    segment.epochs.clear();
    for entry in message.get::<Vec<&Struct>>("SegmentLeaderEpochs")? {
        let epoch = LeaderEpoch::new(entry.get("LeaderEpoch")?);
        segment.epochs.push(EpochEntry::new(epoch, Offset::new(entry.get("Offset")?)));
    }
    segment.epochs.sort_by_key(|entry| entry.epoch);
    Ok(segment)
}

/// Returns the metadata partition for `id`. Source: `RemoteLogMetadataTopicPartitioner` in Kafka.
pub(super) fn partition_for(id: &PartitionId, count: usize) -> Option<i32> {
    let bytes = id.topic_id.into_bytes();
    let word = |at: usize| u32::from_be_bytes(bytes.as_chunks().0[at]);
    let parts = [word(2) ^ word(3), word(0) ^ word(1), id.partition.cast_unsigned()];
    let hash = parts.into_iter().fold(1_u32, |hash, it| hash.wrapping_mul(31).wrapping_add(it));
    (murmur2(hash.to_be_bytes()).cast_signed() & i32::MAX).checked_rem(count.try_into().ok()?)
}

/// Returns the Murmur2 hash of four bytes, with Kafka's seed.
const fn murmur2(bytes: [u8; 4]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    const SEED: u32 = 0x9747_b28c;
    let word = u32::from_le_bytes(bytes).wrapping_mul(M);
    let hash = (SEED ^ 4).wrapping_mul(M) ^ (word ^ (word >> 24)).wrapping_mul(M);
    let hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use alluvium_record_format::{Batch, Decompressor, Position, Uuid};

    use super::*;

    /// The expected values are from Kafka 4.4.0's partitioner.
    #[test]
    fn partitioning_matches_kafka() {
        let id = Uuid::parse("q1Sh-9_ISia_zwGINzRvyQ").unwrap();
        let found = [0, 1, 2, 3, 4, 5].map(|it| partition_for(&PartitionId::new("t", id, it), 50));
        assert_eq!(found, [42, 33, 19, 1, 14, 13].map(Some));
    }

    #[test]
    fn an_update_carries_the_key_prefix() {
        let partition = PartitionId::new("t", Uuid::from_bytes([7; 16]), 0);
        let (key, mut all) = (SegmentKey::random(partition, Offset::new(0)), HashMap::new());
        let mut segment = RemoteSegment::new(key, Offset::new(9), 1);
        apply(&mut all, &encode(&segment).unwrap()).unwrap();
        (segment.state, segment.key.prefix) = (SegmentState::DeleteStarted, Some("old/".into()));
        apply(&mut all, &encode(&segment).unwrap()).unwrap();
        assert_eq!(**all.values().flat_map(SegmentSet::iter).next().unwrap(), segment);
        let error = key_prefix(&segment.key, b"\x01\x02\x04\x04odd").unwrap_err();
        assert!(error.to_string().contains("`odd`"), "{error}");
    }

    #[test]
    fn a_record_from_kafka_is_encoded_identically() {
        let dir = "../cli/tests/golden/4.4.0/internal/data/__remote_log_metadata-0";
        let log = std::fs::read(format!("{dir}/{:020}.log", 0)).unwrap();
        let batch = Batch::parse(&log, Position::new(0)).unwrap();
        let (mut decompressor, mut all) = (Decompressor::default(), HashMap::new());
        let mut records = decompressor.records(&batch, log.len()).unwrap();
        let value = records.next_record().unwrap().unwrap().value().unwrap();
        apply(&mut all, value).unwrap();
        let segment = all.values().flat_map(SegmentSet::iter).next().unwrap();
        assert_eq!(encode(segment).unwrap(), value);
        assert!(apply(&mut all, &value[..value.len() / 2]).is_err());
    }
}
