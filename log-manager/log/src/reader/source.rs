//! The interface between a reader and its storage.

use std::fmt::Debug;
use std::ops::Range;
use std::path::PathBuf;

use alluvium_record_format::{
    AbortFilter, BatchHeader, CorruptKind, Corruption, Entries, Entry, Offset, Position, Timestamp,
};

use super::error::ReadError;
use super::options::after;
use super::record::BatchMeta;
use crate::Isolation;
use crate::read::MissingOffsets;

/// Storage that a [`RecordReader`](crate::RecordReader) fetches batches from.
pub trait RecordSource: Debug + Send {
    /// Returns the first offset that can be fetched.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn start_offset(&mut self) -> Result<Offset, ReadError>;

    /// Returns the offsets below the start offset that are only in tiered storage. The default is
    /// an empty range.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn remote_offsets(&mut self) -> Result<Range<Offset>, ReadError> {
        Ok(Range::default())
    }

    /// Returns an offset that no batch visible at `isolation` reaches, and that can be fetched.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn end_offset(&mut self, isolation: Isolation) -> Result<Offset, ReadError>;

    /// Overwrites `chunk`, beginning with the first batch that ends at or after the offset.
    ///
    /// The first batch must be complete. Empty bytes mean that no batch is visible yet.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` for an offset below the start offset or past the log end offset.
    fn fetch(&mut self, request: FetchRequest, chunk: &mut Chunk) -> Result<(), ReadError>;

    /// Returns the header of the first batch that ends at or after `offset`, to detect truncation.
    ///
    /// Returns `None` if there is no such batch. Immutable storage can always return `None`.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError>;

    /// Returns an offset below which all records are older than `time`.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn offset_before(&mut self, time: Timestamp) -> Result<Offset, ReadError>;

    /// Returns the lost range that contains `offset`, or that follows it in the same gap.
    ///
    /// Called after a fetch that skips `offset`, is empty or fails. The default reports no loss.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn missing_at(&mut self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        let _ = offset;
        Ok(None)
    }

    /// Checks that no lost range can hide the abort marker of a batch that appears committed.
    ///
    /// # Errors
    ///
    /// Returns `Missing` if the outcome of the batch's transaction is unknown.
    fn check_outcome(&mut self, batch: &BatchMeta) -> Result<(), ReadError> {
        let _ = batch;
        Ok(())
    }

    /// Returns whether the reader must skip the corrupt batches in `offsets`, because their loss is
    /// accepted. The default is `false`.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn is_accepted(&mut self, offsets: Range<Offset>) -> Result<bool, ReadError> {
        let _ = offsets;
        Ok(false)
    }

    /// Checks that compaction has removed no tombstone that a reader at `offset` needs. Called
    /// after each fetch. The default reports none.
    ///
    /// # Errors
    ///
    /// Returns `MissedDeletes`.
    fn check_deletes(&mut self, offset: Offset) -> Result<(), ReadError> {
        let _ = offset;
        Ok(())
    }

    /// Returns the offset below which compaction may have used records to replace older ones. The
    /// default is 0.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn compacted_below(&mut self) -> Result<Offset, ReadError> {
        Ok(Offset::default())
    }

    /// Learns that the reader has met lost or corrupt records.
    fn note_damage(&mut self, error: &ReadError) {
        let _ = error;
    }

    /// Learns that the reader is dropped, and that its caller may continue at `offset`.
    fn stop_at(&mut self, offset: Offset) {
        let _ = offset;
    }

    /// Returns a number that changes with each truncation. The default is 0.
    fn truncation_count(&self) -> u64 {
        0
    }

    /// Returns whether [`truncation_count`](Self::truncation_count) shows every truncation. The
    /// reader otherwise compares its last batch with the source at each fetch. The default is
    /// `false`.
    fn counts_truncations(&self) -> bool {
        false
    }

    /// Returns whether a truncation has deleted `offset` since the count was `since`.
    ///
    /// Called for a batch that is gone or changed, which compaction can cause too. The default is
    /// `false`.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read.
    fn was_truncated(&mut self, offset: Offset, since: u64) -> Result<bool, ReadError> {
        let _ = (offset, since);
        Ok(false)
    }
}

/// The arguments of [`RecordSource::fetch`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FetchRequest {
    /// The first offset wanted.
    pub offset: Offset,
    /// The size limit, which does not apply to the first batch.
    pub max_bytes: u32,
    /// The upper bound of the visible batches.
    pub isolation: Isolation,
    /// Whether to read without populating the page cache.
    pub uncached: bool,
}

/// Consecutive batches from one segment. The reader reuses it for every fetch.
#[derive(Default)]
#[non_exhaustive]
#[expect(clippy::partial_pub_fields, reason = "only local segments have a manifest")]
pub struct Chunk {
    /// The batches. The last one may be partial.
    pub bytes: Vec<u8>,
    /// The name of the segment, for errors.
    pub path: PathBuf,
    /// The position of the bytes in the segment.
    pub position: Position,
    /// The aborted transactions, for [`Isolation::TxnCommitted`]. Empty before each fetch.
    pub aborted: AbortFilter,
    /// The loss that the fetch has skipped, or that makes its segment unreliable.
    pub(super) loss: Option<MissingOffsets>,
    /// The offset from which a gap between two batches can be a loss.
    pub(super) gapless_from: Option<Offset>,
    /// Whether the chunk continues the previous one's file, where compaction explains a gap.
    pub(super) follows_in_file: bool,
}

impl std::fmt::Debug for Chunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunk")
            .field("path", &self.path)
            .field("position", &self.position)
            .field("size_bytes", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl Chunk {
    /// Parses the entry that starts at `index`.
    #[inline]
    pub(super) fn entry(&self, index: usize) -> Result<Entry<'_>, Corruption> {
        Entry::parse(&self.bytes[index..], self.position.saturating_add_len(index))
    }

    /// Returns the offsets that a fetch at `offset` has skipped, if it has found a batch.
    pub(super) fn skipped(&self, offset: Offset) -> Option<Range<Offset>> {
        Some(offset..BatchMeta::of(&self.entry(0).ok()?).base_offset.max(offset))
    }

    /// Returns the offset after the last complete batch, if there is one.
    pub(super) fn end_offset(&self) -> Option<Offset> {
        let entries = Entries::new(&self.bytes, self.position).map_while(Result::ok);
        entries.map(|entry| after(entry.last_offset())).max()
    }

    /// Returns whether the batches have a record for each offset from `offset` to their end.
    pub(super) fn is_dense_from(&self, mut offset: Offset) -> bool {
        let mut index = 0;
        while let Ok(entry) = self.entry(index) {
            let Entry::Batch(batch) = entry else { return false };
            let (base, end) = (batch.header().base_offset(), after(entry.last_offset()));
            let count = i64::from(batch.header().record_count());
            if base > offset || end.get().saturating_sub(base.get()) != count {
                return false;
            }
            offset = end;
            index += entry.bytes().len();
        }
        true
    }

    /// Ends the chunk before a batch that overlaps the next segment, and fails if it is the first.
    ///
    /// The CRC does not cover the offset, and a segment's last batch has no successor in the chunk.
    pub(super) fn end_before(&mut self, next: Offset) -> Result<(), Corruption> {
        let mut index = 0;
        while let Ok(entry) = self.entry(index) {
            if entry.last_offset() >= next && index == 0 {
                return Err(
                    CorruptKind::out_of_range(entry.last_offset().get()).at(entry.position())
                );
            } else if entry.last_offset() >= next {
                self.bytes.truncate(index);
                break;
            }
            index += entry.bytes().len();
        }
        Ok(())
    }

    /// Parses the entry that starts at `index` and verifies its CRC.
    pub(super) fn verified(&self, index: usize) -> Result<Entry<'_>, Corruption> {
        self.entry(index).and_then(|entry| entry.verify_crc().map(|()| entry))
    }
}
