//! The `.rsm-manifest` object.

mod chunks;

use std::ops::Range;

use bytes::Bytes;
use serde_json::{Value, json};

use crate::error::Fault;
use crate::json::{decode_segment, encode_segment, invalid, number};
use crate::{RemoteSegment, SegmentIndexes, SegmentKey};
pub(crate) use chunks::Chunks;

pub(crate) const MAX_MANIFEST_BYTES: u64 = 1 << 20;
const MAX_INDEXES_BYTES: usize = 128 << 20;

/// The unit in which the plugin fetches and caches our segments.
const CHUNK_BYTES: u32 = 4 << 20;

const PARTS: [&str; 5] = ["offset", "timestamp", "producerSnapshot", "leaderEpoch", "transaction"];

/// The validated description of a segment's objects.
#[derive(Debug)]
#[expect(clippy::partial_pub_fields, reason = "the layout does not depend on the metadata")]
pub struct Manifest {
    /// The segment's metadata, which the format makes optional.
    pub segment: Option<RemoteSegment>,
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
        let json: Value = serde_json::from_slice(bytes).map_err(Fault::corrupt)?;
        if json["version"] != "1" {
            return Err(Fault::corrupt("only manifest `version` 1 is supported"));
        }
        if !json["encryption"].is_null() {
            return Err(Fault::Encrypted);
        }
        let index = &json["chunkIndex"];
        let size_bytes = u32::try_from(number::<i32>(index, "originalFileSize")?)
            .map_err(|_negative| invalid("originalFileSize"))?;
        let chunks = match (json["compression"].as_bool(), index["type"].as_str()) {
            (Some(false), Some("fixed")) => None,
            (Some(true), Some("variable")) => Some(Chunks::parse(index, size_bytes)?),
            _ => return Err(Fault::corrupt("`compression` does not match the chunk index `type`")),
        };
        let metadata = Some(&json["remoteLogSegmentMetadata"]).filter(|it| !it.is_null());
        let segment = metadata.map(|json| decode_segment(json, size_bytes)).transpose()?;
        let key = SegmentKey { prefix: None, ..key.clone() };
        if segment.as_ref().is_some_and(|segment| segment.key != key) {
            return Err(Fault::corrupt("it describes another segment"));
        }
        Ok(Self { segment, size_bytes, chunks, parts: parse_parts(&json["segmentIndexes"])? })
    }

    pub(crate) fn encode(segment: &RemoteSegment, indexes: &SegmentIndexes) -> String {
        let (mut parts, mut position) = (json!({ "transaction": null }), 0);
        for (name, part) in PARTS.into_iter().zip(indexes.parts()) {
            parts[name] = json!({ "position": position, "size": part.len() });
            position += part.len();
        }
        let last = segment.size_bytes.checked_sub(1).map_or(0, |last| last % CHUNK_BYTES + 1);
        let manifest = json!({
            "version": "1",
            "chunkIndex": {
                "type": "fixed",
                "originalChunkSize": CHUNK_BYTES,
                "originalFileSize": segment.size_bytes,
                "transformedChunkSize": CHUNK_BYTES,
                "finalTransformedChunkSize": last,
            },
            "segmentIndexes": parts,
            "compression": false,
            "remoteLogSegmentMetadata": encode_segment(segment),
        });
        manifest.to_string()
    }
}

fn parse_parts(json: &Value) -> Result<[Range<usize>; 5], Fault> {
    let (mut parts, mut end) = (<[Range<usize>; 5]>::default(), 0_usize);
    for (range, name) in parts.iter_mut().zip(PARTS) {
        let (part, start) = (&json[name], end);
        if name != "transaction" || !part.is_null() {
            if part["position"] != start {
                return Err(invalid(name));
            }
            end = end.saturating_add(number(part, "size")?);
        }
        *range = start..end;
    }
    if end > MAX_INDEXES_BYTES {
        return Err(Fault::Corrupt(format!("{end} bytes of indexes exceed the limit of 128 MiB")));
    }
    Ok(parts)
}
