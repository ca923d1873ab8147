//! Builds the metadata image from fetched bytes, applying only committed batches.

use std::collections::{HashSet, VecDeque};

use alluvium_metadata::{ImageBuilder, Message, MetadataImage};
use alluvium_record_format::{Batch, ControlRecord, Decompressor, Position, Uuid};
use anyhow::{Context, ensure};
use bytes::{Bytes, BytesMut};

/// Eight times Kafka's limit for a metadata batch.
const MAX_BATCH_BYTES: usize = 64 << 20;
/// The frame version and record type of a `RemoveTopicRecord`.
const REMOVE_TOPIC: [u8; 2] = [1, 9];

/// An end offset in the metadata log, and the epoch of the batch before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct End {
    pub(super) offset: i64,
    pub(super) epoch: i32,
}

/// The committed image, and the fetched batches above the high watermark.
#[derive(Debug, Default)]
pub(super) struct Replay {
    builder: ImageBuilder,
    pub(super) committed: End,
    uncommitted: VecDeque<(End, Bytes)>,
    /// The topics that the replayed records removed. The caller drains it.
    pub(super) removed: HashSet<Uuid>,
    /// The incomplete batch at the end of the last snapshot chunk.
    partial: BytesMut,
    has_footer: bool,
    /// The node IDs of a dynamic quorum.
    pub(super) voters: Vec<i32>,
    skips_records: bool,
}

impl Replay {
    /// Creates a replay that only verifies the batches.
    pub(super) fn without_image() -> Self {
        Self { skips_records: true, ..Self::default() }
    }

    pub(super) const fn image(&self) -> &MetadataImage {
        self.builder.image()
    }

    /// Returns the position of the next fetch.
    pub(super) fn end(&self) -> End {
        self.uncommitted.back().map_or(self.committed, |(end, _)| *end)
    }

    /// Discards the uncommitted batches, and returns whether there were any.
    pub(super) fn truncate(&mut self) -> bool {
        !std::mem::take(&mut self.uncommitted).is_empty()
    }

    /// Buffers the complete batches of a fetch response.
    pub(super) fn append(&mut self, mut records: Bytes) -> anyhow::Result<()> {
        while let Some(len) = batch_len(&records)? {
            let bytes = records.split_to(len);
            let batch = Batch::parse(&bytes, Position::new(0))?;
            // The copy of the metadata log stores the batch before anything decodes its records.
            batch.verify_crc()?;
            let header = batch.header();
            let (found, expected) = (header.base_offset().get(), self.end().offset);
            ensure!(found == expected, "batch starts at offset {found}, expected {expected}");
            let end = End { offset: header.next_offset().get(), epoch: header.leader_epoch_raw() };
            self.uncommitted.push_back((end, bytes));
        }
        Ok(())
    }

    /// Applies the batches below the high watermark. After an error the image is unusable.
    pub(super) fn commit(&mut self, high_watermark: i64) -> anyhow::Result<()> {
        loop {
            let offset = self.committed.offset;
            let Some(bytes) = self.next_committed(high_watermark) else { return Ok(()) };
            self.apply(&bytes).with_context(|| format!("metadata offset {offset}"))?;
        }
    }

    /// Removes the next batch below the high watermark, without applying it.
    pub(super) fn next_committed(&mut self, high_watermark: i64) -> Option<Bytes> {
        let (end, bytes) = self.uncommitted.pop_front_if(|it| it.0.offset <= high_watermark)?;
        self.committed = end;
        Some(bytes)
    }

    /// Applies the next part of a snapshot, which can end inside a batch.
    pub(super) fn snapshot_chunk(&mut self, chunk: &[u8]) -> anyhow::Result<()> {
        self.partial.extend_from_slice(chunk);
        while let Some(len) = batch_len(&self.partial)? {
            let bytes = self.partial.split_to(len);
            self.apply(&bytes)?;
        }
        Ok(())
    }

    /// Checks that the snapshot is complete. A partial image would look like deleted topics.
    pub(super) fn finish_snapshot(self, end: End) -> anyhow::Result<Self> {
        ensure!(self.has_footer && self.partial.is_empty(), "the snapshot has no footer");
        Ok(Self { committed: end, partial: BytesMut::new(), ..self })
    }

    fn apply(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let batch = Batch::parse(bytes, Position::new(0))?;
        let mut decompressor = Decompressor::default();
        let mut records = decompressor.records(&batch, MAX_BATCH_BYTES)?;
        while let Some(record) = records.next_record().transpose()? {
            if batch.header().attributes().is_control() {
                let control = ControlRecord::parse(record.key(), record.value());
                self.has_footer = matches!(control, Ok(ControlRecord::SnapshotFooter(_)));
                if let Ok(ControlRecord::KRaftVoters(record)) = control {
                    self.voters = record.voters.iter().map(|it| it.voter_id).collect();
                }
                continue;
            }
            if self.skips_records {
                break;
            }
            let value = record.value().unwrap_or_default();
            self.builder.apply(value)?;
            if value.starts_with(&REMOVE_TOPIC) {
                self.removed.insert(Message::decode_metadata(value)?.get("TopicId")?);
            }
        }
        Ok(())
    }
}

/// Returns the size of the first batch, or `None` if it is incomplete.
fn batch_len(bytes: &[u8]) -> anyhow::Result<Option<usize>> {
    let Some(&[.., a, b, c, d]) = bytes.first_chunk::<12>() else { return Ok(None) };
    let len = usize::try_from(u32::from_be_bytes([a, b, c, d]))?.saturating_add(12);
    ensure!(len <= MAX_BATCH_BYTES, "batch size {len} exceeds {MAX_BATCH_BYTES}");
    Ok((len <= bytes.len()).then_some(len))
}

#[cfg(test)]
mod tests {
    use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord};

    use super::*;

    #[test]
    fn a_corrupt_batch_is_refused_on_receipt() {
        let mut builder = BatchBuilder::new(BatchSettings::default());
        builder.append(&SimpleRecord::new().value(b"metadata")).unwrap();
        let valid = builder.finish().unwrap().to_vec();
        let mut corrupt = valid.clone();
        corrupt[valid.len() - 2] ^= 1;

        let mut replay = Replay::default();
        let error = replay.append(corrupt.into()).unwrap_err().to_string();
        assert!(error.contains("checksum"), "{error}");
        assert_eq!(replay.end().offset, 0);
        replay.append(valid.into()).unwrap();
        assert_eq!(replay.end().offset, 1);
    }
}
