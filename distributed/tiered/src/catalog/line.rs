//! The lines of a local catalog: `docs/format/remote-segments.md#3-local-catalog`.

use alluvium_log_manager::Offset;
use alluvium_record_format::crc32c;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::json::{self, SegmentJson};
use crate::{PartitionId, RemoteSegment, SegmentState};

const VERSION: u32 = 1;

/// The first line.
pub(super) struct CatalogHeader {
    pub(super) partition: PartitionId,
    pub(super) expired_until: Offset,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HeaderJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    expired_until: Option<i64>,
    partition: String,
    version: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct EntryJson {
    #[serde(flatten)]
    segment: SegmentJson,
    size: u32,
    state: i8,
}

pub(super) fn encode_header(partition: &PartitionId, expired_until: Offset) -> String {
    encode(&HeaderJson {
        expired_until: Some(expired_until.get()).filter(|offset| *offset > 0),
        partition: partition.dir(),
        version: VERSION,
    })
}

pub(super) fn decode_header(line: &[u8]) -> Option<CatalogHeader> {
    let json = decode::<HeaderJson>(line).filter(|it| it.version == VERSION)?;
    Some(CatalogHeader {
        partition: PartitionId::parse(&json.partition)?,
        expired_until: Offset::new(json.expired_until.unwrap_or(0)),
    })
}

pub(super) fn encode_entry(segment: &RemoteSegment) -> String {
    encode(&EntryJson {
        segment: SegmentJson::of(segment),
        size: segment.size_bytes,
        state: segment.state.id(),
    })
}

pub(super) fn decode_entry(line: &[u8]) -> Option<RemoteSegment> {
    let json: EntryJson = decode(line)?;
    Some(RemoteSegment {
        state: SegmentState::from_id(json.state)?,
        ..json.segment.into_segment(json.size).ok()?
    })
}

fn encode(value: &impl Serialize) -> String {
    let text = json::encode(value);
    format!("{:08x} {text}\n", crc32c(text.as_bytes()))
}

fn decode<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    let (crc, text) = str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
    let is_intact = u32::from_str_radix(crc, 16) == Ok(crc32c(text.as_bytes()));
    serde_json::from_str(text).ok().filter(|_| is_intact)
}
