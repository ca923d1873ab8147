//! Fetch response encoding. Records are attached as file slices, without copying.

use alluvium_log_manager::{Fetched, Isolation};
use kafka_protocol::ResponseError;

use super::request::TopicKey;
use crate::api::codes;
use crate::api::leader_hints::LeaderHints;
use crate::error::ApiError;
use crate::net::{Header, Reply, ReplyBuilder};
use crate::replicas::{Found, Remote};
use crate::wire::Writer;

/// The size of a partition's fields, without aborted transactions.
const PARTITION_BYTES: usize = 48;

/// Builds a response with a top-level error and no topics.
pub(super) fn refused(header: &Header, code: i16) -> Reply {
    let mut reply = ReplyBuilder::new(header, header.version);
    head(&mut reply, header.version, code, 0);
    let mut writer = Writer::new(&mut reply.bytes, header.version >= 12);
    writer.count(Some(0));
    writer.no_tagged_fields();
    reply.finish()
}

/// Builds a response from each partition's topic, index and result.
pub(super) fn build(
    header: &Header,
    session_id: i32,
    entries: &[(&TopicKey, i32, &Result<Found, ApiError>)],
    mut hints: LeaderHints<'_>,
) -> Reply {
    let version = header.version;
    let is_flexible = version >= 12;
    let mut reply = ReplyBuilder::new(header, version);
    // The fields between the slices share this allocation.
    reply.bytes.reserve(entries.len() * PARTITION_BYTES);
    head(&mut reply, version, codes::NONE, session_id);
    let topics = || entries.chunk_by(|a, b| a.0 == b.0);
    Writer::new(&mut reply.bytes, is_flexible).count(Some(topics().count()));
    for partitions in topics() {
        topic_head(&mut reply, version, partitions[0].0, partitions.len());
        for &(topic, index, outcome) in partitions {
            let error = outcome.as_ref().err().filter(|_| version >= 16);
            let leader = error.and_then(|error| hints.leader(error.code, topic.as_ref(), index));
            partition(&mut reply, version, index, outcome, leader);
        }
        Writer::new(&mut reply.bytes, is_flexible).no_tagged_fields();
    }
    endpoints(&mut Writer::new(&mut reply.bytes, is_flexible), &hints);
    reply.finish()
}

fn endpoints(writer: &mut Writer<'_>, hints: &LeaderHints<'_>) {
    if hints.endpoints.is_empty() {
        return writer.no_tagged_fields();
    }
    writer.tagged_field(0, |field| {
        field.count(Some(hints.endpoints.len()));
        for (id, endpoint) in &hints.endpoints {
            field.i32(*id);
            field.string(&endpoint.host);
            field.i32(endpoint.port);
            match &endpoint.rack {
                Some(rack) => field.string(rack),
                None => field.count(None),
            }
            field.no_tagged_fields();
        }
    });
}

fn topic_head(reply: &mut ReplyBuilder, version: i16, key: &TopicKey, partitions: usize) {
    let mut writer = Writer::new(&mut reply.bytes, version >= 12);
    match key {
        TopicKey::Id(id) => writer.uuid(*id),
        TopicKey::Name(name) => writer.string(name),
    }
    writer.count(Some(partitions));
}

fn head(reply: &mut ReplyBuilder, version: i16, code: i16, session_id: i32) {
    let mut writer = Writer::new(&mut reply.bytes, version >= 12);
    writer.i32(0); // throttle time
    if version >= 7 {
        writer.i16(code);
        writer.i32(session_id);
    }
}

fn partition(
    reply: &mut ReplyBuilder,
    version: i16,
    index: i32,
    outcome: &Result<Found, ApiError>,
    leader: Option<(i32, i32)>,
) {
    let mut writer = Writer::new(&mut reply.bytes, version >= 12);
    writer.i32(index);
    let found = match outcome {
        Ok(found) => {
            writer.i16(match found.remote {
                Some(Remote::Moved) => ResponseError::OffsetMovedToTieredStorage.code(),
                _ => codes::NONE,
            });
            Some(found)
        }
        Err(api_error) => {
            writer.i16(code_for(version, api_error));
            None
        }
    };
    let offset_of = |offset: fn(&Found) -> i64| found.map_or(-1, offset);
    writer.i64(offset_of(|found| found.high_watermark.get()));
    writer.i64(offset_of(|found| found.last_stable_offset.get()));
    if version >= 5 {
        writer.i64(offset_of(|found| found.log_start_offset.get()));
    }
    let is_unresolved = |error: &ApiError| {
        [
            ResponseError::UnknownTopicOrPartition,
            ResponseError::UnknownTopicId,
            ResponseError::TopicAuthorizationFailed,
        ]
        .iter()
        .any(|it| it.code() == error.code)
    };
    match outcome {
        // Kafka sends an empty list with these errors, and null with the others.
        Err(error) if is_unresolved(error) => writer.count(Some(0)),
        _ => aborted(&mut writer, found),
    }
    if version >= 11 {
        writer.i32(found.and_then(|found| found.preferred_replica).unwrap_or(-1));
    }
    let slice = found.and_then(Found::to_send);
    let len = slice.as_ref().map_or(0, |slice| usize::try_from(slice.len()).unwrap_or(usize::MAX));
    let remote = found.map(Found::remote_bytes).unwrap_or_default();
    writer.count(Some(len + remote.len()));
    reply.bytes.extend_from_slice(remote);
    if let Some(slice) = slice {
        reply.slice(slice);
    }
    let mut writer = Writer::new(&mut reply.bytes, version >= 12);
    match leader {
        Some((id, epoch)) => writer.tagged_field(1, |field| {
            field.i32(id);
            field.i32(epoch);
            field.no_tagged_fields();
        }),
        None => writer.diverging_epoch(found.and_then(|found| found.diverging)),
    }
}

fn aborted(writer: &mut Writer<'_>, found: Option<&Found>) {
    let aborted: Vec<_> = match found.map(|found| (&found.fetched, &found.remote)) {
        Some((Some(Fetched { aborted: Some(local), .. }), _)) => {
            local.iter().map(|it| (it.producer_id, it.first_offset)).collect()
        }
        Some((_, Some(Remote::Records(read, Isolation::TxnCommitted)))) => {
            read.aborted.iter().map(|it| (it.producer_id, it.first_offset)).collect()
        }
        _ => return writer.count(None),
    };
    writer.count(Some(aborted.len()));
    for (producer_id, first_offset) in aborted {
        writer.i64(producer_id.get());
        writer.i64(first_offset.get());
        writer.no_tagged_fields();
    }
}

/// Returns an error code that this version defines. Source: `FetchResponse` in Kafka.
fn code_for(version: i16, api_error: &ApiError) -> i16 {
    if version < 6 && api_error.code == ResponseError::KafkaStorageError.code() {
        return ResponseError::NotLeaderOrFollower.code();
    }
    api_error.code
}
