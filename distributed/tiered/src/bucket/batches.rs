//! Finds and verifies the batches at an offset of a remote segment.

use std::ops::Range;
use std::sync::Arc;

use alluvium_log_manager::read::BatchMeta;
use alluvium_record_format::{Entry, Offset, Position, Prefix};
use bytes::Bytes;

use super::{Bucket, WeightedCache};
use crate::error::Fault;
use crate::{Manifest, ObjectKind, RemoteSegment, Result, SegmentKey, Span};

/// The most that one read returns, unless its first batch is larger.
const MAX_READ_BYTES: u32 = 16 << 20;

/// A read of this size from the start of a segment does not load the indexes.
const BULK_READ_BYTES: u32 = 1 << 20;

/// Bounds the allocation for a corrupt length field.
const MAX_BATCH_BYTES: u32 = 256 << 20;

/// The prefetch window as a multiple of the bytes that a reader has read sequentially.
const PREFETCH_GROWTH: usize = 16;

/// Where recent reads ended: the position, and the bytes read sequentially up to it.
pub(super) type Cursors = WeightedCache<(SegmentKey, Offset), (u32, usize)>;

/// Whole, verified batches from one remote segment.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Batches {
    /// The batches. Empty if the segment has no more.
    pub bytes: Bytes,
    /// Their position in the original `.log` file.
    pub position: Position,
    /// The offset at which to continue.
    pub next_offset: Offset,
    /// Whether any of them is transactional.
    pub is_transactional: bool,
}

impl Bucket {
    /// Reads from the first batch that ends at or after `offset`, verifying CRCs and offset order.
    ///
    /// The first batch is exempt from `max_bytes`. With the manifest and indexes cached, this costs
    /// at most one request. A read that continues an earlier one also starts prefetching.
    ///
    /// # Errors
    ///
    /// Fails like [`manifest`](Self::manifest), for any of the three objects.
    pub fn read(&self, segment: &RemoteSegment, offset: Offset, max_bytes: u32) -> Result<Batches> {
        self.read_ahead(segment, &[], offset..segment.next_offset(), max_bytes)
    }

    /// Reads the batches that end within `offsets`, and prefetches into `later`.
    pub(crate) fn read_ahead(
        &self,
        segment: &RemoteSegment,
        later: &[Span],
        offsets: Range<Offset>,
        max_bytes: u32,
    ) -> Result<Batches> {
        self.read_with(segment, later, offsets, max_bytes, true)
    }

    /// Like [`read_ahead`](Self::read_ahead). Without the indexes, it scans from the first batch.
    pub(crate) fn read_with(
        &self,
        segment: &RemoteSegment,
        later: &[Span],
        offsets: Range<Offset>,
        max_bytes: u32,
        uses_indexes: bool,
    ) -> Result<Batches> {
        if offsets.is_empty() {
            return Ok(Batches { next_offset: offsets.start, ..Batches::default() });
        }
        let key = &segment.key;
        let mut scan = Scan::new(self, segment, max_bytes)?;
        let cursor = self.0.cursors.lock().remove(&(key.clone(), offsets.start));
        if let Some((position, streak)) = cursor {
            (scan.position, scan.expected) = (position, offsets.start);
            self.prefetch(segment, later, position, streak.saturating_mul(PREFETCH_GROWTH));
        } else if uses_indexes
            && (offsets.start > key.start_offset
                || max_bytes < BULK_READ_BYTES
                || self.0.indexes.lock().get(key).is_some())
        {
            scan.seek(offsets.start)?;
        }
        let batches = scan.collect(&offsets).map_err(self.blame(key, ObjectKind::Log))?;
        self.0.blocks.lock().release(key, &scan.manifest, batches.position.get()..scan.position);

        let streak = cursor.map_or(0, |(_, streak)| streak).saturating_add(batches.bytes.len());
        let (key, position) = match later.first().map(|span| &span.segment.key) {
            Some(next) if next.start_offset == batches.next_offset => (next, 0),
            _ => (key, scan.position),
        };
        if !batches.bytes.is_empty() {
            self.0.cursors.lock().insert((key.clone(), batches.next_offset), (position, streak), 1);
        }
        Ok(batches)
    }
}

/// A walk over the batches of a segment.
struct Scan<'a> {
    bucket: &'a Bucket,
    segment: &'a RemoteSegment,
    manifest: Arc<Manifest>,
    max_bytes: u32,
    position: u32,
    /// The loaded bytes from `position` on.
    buffer: Bytes,
    /// The position up to which a request must reach to contain the first wanted batch.
    reach: u32,
    /// The lowest valid base offset of the next batch.
    expected: Offset,
    /// The offset of the index entry that the scan started from, until its batch is found.
    indexed: Option<Offset>,
}

impl<'a> Scan<'a> {
    fn new(bucket: &'a Bucket, segment: &'a RemoteSegment, max_bytes: u32) -> Result<Self> {
        let manifest = bucket.manifest(&segment.key)?;
        if manifest.size_bytes() != segment.size_bytes {
            let reason = format!("`originalFileSize` is not the recorded {}", segment.size_bytes);
            return Err(bucket.blame(&segment.key, ObjectKind::Manifest)(Fault::Corrupt(reason)));
        }
        let (max_bytes, expected) = (max_bytes.min(MAX_READ_BYTES), segment.key.start_offset);
        Ok(Self {
            bucket,
            segment,
            manifest,
            max_bytes,
            position: 0,
            buffer: Bytes::new(),
            reach: 0,
            expected,
            indexed: None,
        })
    }

    fn seek(&mut self, offset: Offset) -> Result<()> {
        let indexes = self.bucket.indexes(self.segment)?;
        let index = indexes.offset_index(self.segment);
        let floor = Some(index.lookup(offset)).filter(|entry| entry.position.get() > 0);
        self.position = floor.map_or(0, |entry| entry.position.get());
        self.indexed = floor.map(|entry| entry.offset);
        // An entry holds its batch's last offset, so the wanted batch can start at the next entry.
        let after = |offset| index.lookup_pair(offset).1;
        let bound = after(offset).and_then(|next| after(next.offset));
        self.reach = bound.map_or(self.segment.size_bytes, |entry| entry.position.get());
        Ok(())
    }

    fn collect(&mut self, offsets: &Range<Offset>) -> Result<Batches, Fault> {
        let mut batches = Batches { next_offset: offsets.end, ..Batches::default() };
        let mut taken = 0;
        while self.position < self.segment.size_bytes {
            let size =
                if taken == 0 { Some(self.load_batch()?) } else { self.buffered_batch(taken) };
            let Some(size) = size else { break };
            let meta = match self.verify(size) {
                // Return the valid batches first. The next read reports the error.
                Err(_) if taken > 0 => break,
                verified => verified?,
            };
            if meta.last_offset >= offsets.end {
                break;
            }
            self.expected = Offset::new(meta.last_offset.get().saturating_add(1));
            if meta.last_offset >= offsets.start {
                if taken == 0 {
                    (batches.bytes, batches.position) = (self.buffer.clone(), self.at());
                }
                taken += size;
                batches.next_offset = self.expected;
                batches.is_transactional |= meta.is_transactional;
            }
            self.position += size;
            bytes::Buf::advance(&mut self.buffer, size as usize);
        }
        batches.bytes.truncate(taken as usize);
        Ok(batches)
    }

    /// Loads the whole next batch and returns its size.
    fn load_batch(&mut self) -> Result<u32, Fault> {
        self.fill(Prefix::LEN)?;
        let size = self.batch_size()?;
        self.fill(size as usize).map(|()| size)
    }

    /// Returns the size of the next batch if it is loaded and fits after `taken` bytes.
    fn buffered_batch(&self, taken: u32) -> Option<u32> {
        let size = self.batch_size().ok()?;
        (size as usize <= self.buffer.len() && taken + size <= self.max_bytes).then_some(size)
    }

    fn batch_size(&self) -> Result<u32, Fault> {
        let size = Prefix::parse(&self.buffer, self.at()).map_err(Fault::corrupt)?.size_bytes();
        let limit = MAX_BATCH_BYTES.min(self.segment.size_bytes - self.position);
        let valid = u32::try_from(size).ok().filter(|size| *size <= limit);
        valid.ok_or_else(|| self.corrupt(&format!("has {size} bytes, expected at most {limit}")))
    }

    /// Verifies the next batch. Its CRC does not cover its offset, so the neighbours must agree.
    fn verify(&mut self, size: u32) -> Result<BatchMeta, Fault> {
        let entry = Entry::parse(&self.buffer, self.at()).map_err(Fault::corrupt)?;
        entry.verify_crc().map_err(Fault::corrupt)?;
        let meta = BatchMeta::of(&entry);
        let (first, last, end) = (meta.base_offset, meta.last_offset, self.segment.end_offset);
        let is_last = self.position + size == self.segment.size_bytes;
        // Kafka 1.1 indexed the base offset, and the cleaner of 3.7 the last record that it kept.
        let is_old_entry = |it| it == first || ((first..last).contains(&it) && is_sparse(&entry));
        let has_old_entry = self.indexed.is_some_and(|it| it < last && is_old_entry(it));
        let is_in_place = if let Some(indexed) = self.indexed.filter(|_| !has_old_entry) {
            // Old brokers indexed the first offset of a legacy message set.
            last == indexed || (last < indexed && !is_last) || meta.magic < 2
        } else if first > self.expected && !is_last {
            // Compaction leaves gaps, but a batch with a corrupt offset overlaps its successor.
            self.fill(size as usize + Prefix::LEN)?;
            let next = Prefix::parse(&self.buffer[size as usize..], self.at());
            !next.is_ok_and(|next| next.offset() <= last)
        } else {
            true
        };
        if !is_in_place || ![self.expected, first, last, end].is_sorted() {
            let reason = format!(
                "has offsets {first}..={last}, which contradict the index or its neighbours"
            );
            return Err(self.corrupt(&reason));
        }
        self.indexed.take_if(|indexed| *indexed <= last);
        Ok(meta)
    }

    /// Makes the buffer hold at least `len` bytes, or the rest of the segment.
    fn fill(&mut self, len: usize) -> Result<(), Fault> {
        let end = self.at().saturating_add_len(len).get().min(self.segment.size_bytes);
        let (key, needed) = (&self.segment.key, self.position..end);
        if self.buffer.len() >= needed.len() {
            return Ok(());
        }
        self.buffer = if let Some(bytes) = self.bucket.cached(key, &self.manifest, &needed)? {
            bytes
        } else {
            let ahead =
                self.reach.saturating_sub(self.position).clamp(self.max_bytes, MAX_READ_BYTES);
            let range = self.position..end.max(self.position + ahead);
            self.bucket.load_range(key, &self.manifest, range, Vec::new()).wait()?
        };
        Ok(())
    }

    const fn at(&self) -> Position {
        Position::new(self.position)
    }

    fn corrupt(&self, reason: &str) -> Fault {
        Fault::Corrupt(format!("the batch at position {} {reason}", self.position))
    }
}

/// Returns whether compaction has removed records from a v2 batch.
fn is_sparse(entry: &Entry<'_>) -> bool {
    matches!(entry, Entry::Batch(it) if it.header().record_count() <= it.header().last_offset_delta())
}
