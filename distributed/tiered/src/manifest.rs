//! The `.rsm-manifest` object.

mod chunks;

use std::ops::Range;

use alluvium_record_format::Offset;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::error::Fault;
use crate::json::{self, SegmentJson, invalid};
use crate::{RemoteSegment, SegmentIndexes, SegmentKey};
pub(crate) use chunks::Chunks;

pub(crate) const MAX_MANIFEST_BYTES: u64 = 1 << 20;
const MAX_INDEXES_BYTES: usize = 128 << 20;

/// The unit in which the plugin fetches and caches our segments.
const CHUNK_BYTES: u32 = 4 << 20;

const VERSION: &str = "1";

/// The validated description of a segment's objects.
#[derive(Debug)]
#[expect(clippy::partial_pub_fields, reason = "the layout does not depend on the metadata")]
pub struct Manifest {
    /// The segment's metadata, which the format makes optional.
    pub segment: Option<RemoteSegment>,
    /// The log start offset, if the log has started inside the segment. Otherwise 0.
    pub(crate) log_start: Offset,
    size_bytes: u32,
    /// Present if the `.log` object is compressed.
    pub(crate) chunks: Option<Chunks>,
    parts: [Range<usize>; 5],
}

impl Manifest {
    /// Returns the size of the original `.log` file.
    #[must_use]
    pub const fn size_bytes(&self) -> u32 {
        self.size_bytes
    }

    /// Returns the size of the `.log` object.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.chunks.as_ref().map_or(self.size_bytes.into(), Chunks::stored_bytes)
    }

    /// Returns the size of the `.indexes` object.
    #[must_use]
    pub fn indexes_bytes(&self) -> u64 {
        self.parts[4].end as u64
    }

    /// Returns whether the `.log` object consists of zstd chunks.
    #[must_use]
    pub const fn is_compressed(&self) -> bool {
        self.chunks.is_some()
    }

    pub(crate) fn has_aborts(&self) -> bool {
        !self.parts[4].is_empty()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.segment.as_ref().map_or(0, |segment| size_of_val(&*segment.epochs))
            + self.chunks.as_ref().map_or(0, Chunks::heap_bytes)
    }

    /// Splits an `.indexes` object of the right size.
    pub(crate) fn split(&self, object: &Bytes) -> SegmentIndexes {
        let [offset, time, producer_snapshot, leader_epochs, transaction] =
            self.parts.clone().map(|range| object.slice(range));
        let transaction = self.has_aborts().then_some(transaction);
        SegmentIndexes { offset, time, producer_snapshot, leader_epochs, transaction }
    }

    pub(crate) fn parse(key: &SegmentKey, bytes: &[u8]) -> Result<Self, Fault> {
        let preamble: Preamble = json::parse(bytes)?;
        if preamble.version != VERSION {
            return Err(Fault::corrupt("only manifest `version` 1 is supported"));
        }
        if preamble.encryption.is_some() {
            return Err(Fault::Encrypted);
        }
        let json: ManifestJson = json::parse(bytes)?;
        let index = &json.chunk_index;
        let size_bytes = index.original_file_size;
        if i32::try_from(size_bytes).is_err() {
            return Err(invalid("originalFileSize"));
        }
        let chunks = match (json.compression, index.kind) {
            (false, ChunkIndexKind::Fixed) => None,
            (true, ChunkIndexKind::Variable) => Some(Chunks::parse(index)?),
            _ => return Err(Fault::corrupt("`compression` does not match the chunk index `type`")),
        };
        let metadata = json.remote_log_segment_metadata;
        let log_start = metadata.as_ref().and_then(|it| it.log_start_offset).unwrap_or(0).into();
        let segment = metadata.map(|it| it.into_segment(size_bytes)).transpose()?;
        let key = SegmentKey { prefix: None, ..key.clone() };
        if segment.as_ref().is_some_and(|segment| segment.key != key) {
            return Err(Fault::corrupt("it describes another segment"));
        }
        if segment.as_ref().is_some_and(|it| log_start > it.end_offset) {
            return Err(invalid("logStartOffset"));
        }
        Ok(Self { segment, log_start, size_bytes, chunks, parts: json.segment_indexes.ranges()? })
    }

    /// Returns the manifest in `bytes` with a log start offset, unless it needs no change or has no
    /// metadata.
    pub(crate) fn with_log_start(
        key: &SegmentKey,
        bytes: &[u8],
        offset: Offset,
    ) -> Result<Option<String>, Fault> {
        let old = Self::parse(key, bytes)?;
        if old.segment.is_none() || old.log_start == offset {
            return Ok(None);
        }
        // The plugin may have written members that this crate does not know.
        let mut json: serde_json::Value = json::parse(bytes)?;
        json["remoteLogSegmentMetadata"]["logStartOffset"] = offset.get().into();
        Ok(Some(json::encode(&json)))
    }

    pub(crate) fn encode(segment: &RemoteSegment, indexes: &SegmentIndexes) -> String {
        let last = segment.size_bytes.checked_sub(1).map_or(0, |last| last % CHUNK_BYTES + 1);
        json::encode(&ManifestJson {
            chunk_index: ChunkIndexJson {
                final_transformed_chunk_size: Some(last),
                original_chunk_size: CHUNK_BYTES,
                original_file_size: segment.size_bytes,
                transformed_chunk_size: Some(CHUNK_BYTES),
                transformed_chunks: None,
                kind: ChunkIndexKind::Fixed,
            },
            compression: false,
            remote_log_segment_metadata: Some(SegmentJson::of(segment)),
            segment_indexes: IndexesJson::of(indexes),
            version: VERSION.into(),
        })
    }
}

/// The members that decide whether the others can be parsed.
#[derive(Deserialize)]
struct Preamble {
    version: String,
    encryption: Option<IgnoredAny>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestJson {
    chunk_index: ChunkIndexJson,
    compression: bool,
    remote_log_segment_metadata: Option<SegmentJson>,
    segment_indexes: IndexesJson,
    version: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChunkIndexJson {
    /// Only the plugin reads this and `transformed_chunk_size`.
    #[serde(skip_deserializing)]
    final_transformed_chunk_size: Option<u32>,
    original_chunk_size: u32,
    original_file_size: u32,
    #[serde(skip_deserializing)]
    transformed_chunk_size: Option<u32>,
    /// Only a variable index has this member.
    #[serde(skip_serializing_if = "Option::is_none")]
    transformed_chunks: Option<String>,
    #[serde(rename = "type")]
    kind: ChunkIndexKind,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ChunkIndexKind {
    Fixed,
    Variable,
}

/// The layout of the `.indexes` object.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexesJson {
    leader_epoch: IndexJson,
    offset: IndexJson,
    producer_snapshot: IndexJson,
    timestamp: IndexJson,
    transaction: Option<IndexJson>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct IndexJson {
    position: usize,
    size: usize,
}

impl IndexesJson {
    fn of(indexes: &SegmentIndexes) -> Self {
        let mut end = 0;
        let mut place = |part: &Bytes| {
            let index = IndexJson { position: end, size: part.len() };
            end += part.len();
            index
        };
        // The fields are evaluated in this order, which is their order in the object.
        Self {
            offset: place(&indexes.offset),
            timestamp: place(&indexes.time),
            producer_snapshot: place(&indexes.producer_snapshot),
            leader_epoch: place(&indexes.leader_epochs),
            transaction: indexes.transaction.as_ref().map(place),
        }
    }

    /// Returns the range of each index, and fails unless they are consecutive.
    fn ranges(&self) -> Result<[Range<usize>; 5], Fault> {
        let indexes = [
            ("offset", Some(self.offset)),
            ("timestamp", Some(self.timestamp)),
            ("producerSnapshot", Some(self.producer_snapshot)),
            ("leaderEpoch", Some(self.leader_epoch)),
            ("transaction", self.transaction),
        ];
        let mut ranges = <[Range<usize>; 5]>::default();
        let mut end = 0_usize;
        for (range, (name, index)) in ranges.iter_mut().zip(indexes) {
            let start = end;
            if let Some(index) = index {
                if index.position != start {
                    return Err(invalid(name));
                }
                end = end.saturating_add(index.size);
            }
            *range = start..end;
        }
        if end > MAX_INDEXES_BYTES {
            let reason = format!("{end} bytes of indexes exceed the limit of 128 MiB");
            return Err(Fault::Corrupt(reason));
        }
        Ok(ranges)
    }
}
