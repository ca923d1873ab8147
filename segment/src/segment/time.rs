//! Timestamp lookups and the segment's largest timestamp.

mod search;

use std::cell::Cell;
use std::io::ErrorKind;
use std::sync::Arc;

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use alluvium_sparse_index::{TimeEntry, TimeIndex};

use search::Search;

use super::{Largest, Segment};
use crate::error::SegmentError;
use crate::headers::{BatchAt, HeaderScan, SCRATCH_BYTES, Step};
use crate::names::FileKind;

/// The result of a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "TimestampAndOffset")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct FoundRecord {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The partition leader epoch of the record's batch.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// The segment's first record, cached by a lookup.
#[derive(Debug)]
pub(super) struct FirstRecord {
    generation: u32,
    record: FoundRecord,
}

impl Segment {
    /// Returns the first record at or after offset `start` whose timestamp is at least `target`.
    ///
    /// Compressed batches are decompressed one record at a time, each limited to `max_record_bytes`
    /// (`max.decompressed.message.bytes`). Control records match, as in Kafka.
    ///
    /// Cost: two index lookups and usually one or two `pread` calls. A compressed batch is
    /// read in full. A target before the first record costs one 1 KiB `pread` and is then cached.
    ///
    /// Source: `LogSegment.findOffsetByTimestamp` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if the search meets an invalid batch or an oversized record, and `Gone`,
    /// `Io` or `Index` if a file cannot be read. Returns `Unsupported` for a disabled codec.
    pub fn find_by_timestamp(
        &self,
        target: Timestamp,
        start: Offset,
        max_record_bytes: usize,
    ) -> Result<Option<FoundRecord>, SegmentError> {
        if let Some(first) = self.first_record()
            && target <= first.timestamp
            && start <= first.offset
        {
            return Ok(Some(first));
        }
        let hint = self.time_hints()?.as_ref().and_then(|hints| hints.lookup(target));
        let from = hint.map_or(start, |entry| entry.offset.max(start));
        // The batch at the index entry has no timestamp above the entry's.
        let after = hint.is_some_and(|hint| hint.timestamp < target && hint.offset == from);
        Search {
            segment: self,
            max_record_bytes,
            target,
            may_match: |largest| largest >= target,
            wanted: |offset, timestamp| timestamp >= target && offset >= start,
        }
        .run(from, after)
    }

    /// Returns the first record with the largest timestamp, or `None` if no record has one.
    ///
    /// Source: `UnifiedLog.fetchOffsetByTimestamp` with the special timestamp -3 in Kafka.
    ///
    /// # Errors
    ///
    /// See [`Segment::find_by_timestamp`].
    pub fn find_largest_timestamp(
        &self,
        max_record_bytes: usize,
    ) -> Result<Option<FoundRecord>, SegmentError> {
        let Some(entry) = self.max_timestamp()? else { return Ok(None) };
        Search {
            segment: self,
            max_record_bytes,
            target: entry.timestamp,
            may_match: |largest| largest == entry.timestamp,
            wanted: |_, timestamp| timestamp == entry.timestamp,
        }
        .run(entry.offset, false)
    }

    /// Like [`find_largest_timestamp`](Self::find_largest_timestamp), but ignores the records
    /// below `start`. Scans the batch headers if the segment's newest record is deleted.
    ///
    /// # Errors
    ///
    /// See [`Segment::find_by_timestamp`].
    pub fn find_largest_timestamp_from(
        &self,
        start: Offset,
        max_record_bytes: usize,
    ) -> Result<Option<FoundRecord>, SegmentError> {
        let find = |time: Timestamp| {
            self.find_by_timestamp(time.max(Timestamp::new(0)), start, max_record_bytes)
        };
        let newest = self.find_largest_timestamp(max_record_bytes)?;
        if newest.is_some_and(|it| it.offset >= start) {
            return Ok(newest);
        }
        let Some(first) = self.batch_of(start)? else { return Ok(None) };
        // A header can state the time of a deleted record. The newest of the later batches gives
        // a lower bound, so that only the batches above it are decoded.
        let none = TimeEntry::new(Timestamp::new(-1), first.next_offset());
        let later = find(self.largest_from(Some(none))?.unwrap_or(none).timestamp)?;
        let best = Cell::new(later.map_or(none.timestamp, |it| it.timestamp));
        Search {
            segment: self,
            max_record_bytes,
            target: best.get(),
            may_match: |largest| largest > best.get(),
            wanted: |offset, timestamp| {
                if offset >= start {
                    best.set(best.get().max(timestamp));
                }
                false
            },
        }
        .run(start, false)?;
        find(best.get())
    }

    /// Returns the largest timestamp and the last offset of the first batch that has it.
    ///
    /// Returns `None` if no batch has a timestamp. The value is read from the time index and
    /// cached. If the index is empty, the batch headers are scanned once, whereas Kafka assumes
    /// that the segment has no timestamps.
    /// The batches after the last index entry are scanned too, in case the segment was not sealed.
    ///
    /// # Errors
    ///
    /// Returns `Index`, `Gone` or `Io` if a file cannot be read.
    pub fn max_timestamp(&self) -> Result<Option<TimeEntry>, SegmentError> {
        if let Largest::Known(entry) = *self.largest.lock() {
            return Ok(entry);
        }
        let indexed = self.time_hints()?.as_ref().and_then(|hints| hints.last_entry());
        let mut largest = indexed;
        if indexed.is_none() && self.size_bytes() > 0 {
            self.for_each_batch(|batch| {
                note_timestamp(&mut largest, batch);
                true
            })?;
        } else if let Some(indexed) = indexed.filter(|_| !self.has_final_time_entry()) {
            largest = self.largest_with_unindexed(indexed)?;
        }
        let mut known = self.largest.lock();
        if let Largest::Known(entry) = *known {
            return Ok(entry);
        }
        *known = Largest::Known(largest);
        Ok(largest)
    }

    /// Like [`max_timestamp`](Self::max_timestamp), but checks the result against its batch,
    /// because the time index has no checksum. Scans the segment if they differ.
    ///
    /// The result is never lower, and is unchanged if the batches are corrupt or lost.
    ///
    /// # Errors
    ///
    /// Returns the failure to read the segment.
    pub fn confirm_max_timestamp(&self) -> Result<Option<TimeEntry>, SegmentError> {
        let Some(indexed) = self.max_timestamp()? else { return Ok(None) };
        let mut largest = Some(indexed);
        let scanned = self.batch_of(indexed.offset).and_then(|batch| {
            if batch.is_none_or(|batch| batch.max_timestamp != Some(indexed.timestamp)) {
                self.for_each_batch(|batch| {
                    note_timestamp(&mut largest, batch);
                    true
                })?;
            }
            Ok(())
        });
        match scanned {
            Err(SegmentError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
            Err(error) if !error.is_corruption() => return Err(error),
            _ => {}
        }
        let mut known = self.largest.lock();
        if matches!(*known, Largest::Known(entry) if entry == Some(indexed)) {
            *known = Largest::Known(largest);
        }
        Ok(largest)
    }

    /// Returns the timestamp that time-based retention uses.
    ///
    /// This is the largest record timestamp, or the modification time if no record has one.
    ///
    /// Source: `LogSegment.largestTimestamp` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`Segment::max_timestamp`].
    pub fn largest_timestamp(&self) -> Result<Timestamp, SegmentError> {
        match self.max_timestamp()? {
            Some(entry) if entry.timestamp.get() >= 0 => Ok(entry.timestamp),
            _ => self.modified(),
        }
    }

    /// Returns whether the time index is known to be complete. An owner has recovered its segments.
    fn has_final_time_entry(&self) -> bool {
        self.dir.has_owner()
    }

    /// Raises the last time index entry by the batches that were appended after it was written.
    fn largest_with_unindexed(
        &self,
        indexed: TimeEntry,
    ) -> Result<Option<TimeEntry>, SegmentError> {
        // Each offset index entry updates the time index, unless that is full.
        let count = self.time_hints()?.as_ref().map_or(0, |hints| hints.len());
        let is_full = (count + 2) * TimeIndex::ENTRY_LEN > self.config().max_index_bytes as usize;
        let last = self.index_entry(Offset::MAX)?.filter(|_| !is_full);
        let from = last.map_or(indexed.offset, |it| it.offset.max(indexed.offset));
        match self.largest_from(Some(TimeEntry::new(indexed.timestamp, from))) {
            Ok(Some(later)) if later.timestamp > indexed.timestamp => Ok(Some(later)),
            Err(error) if !error.is_corruption() => Err(error),
            _ => Ok(Some(indexed)),
        }
    }

    /// Returns the cached first record, unless a truncation has invalidated it.
    fn first_record(&self) -> Option<FoundRecord> {
        let first = self.first_record.load();
        first
            .as_ref()
            .filter(|first| first.generation == self.generation())
            .map(|first| first.record)
    }

    /// Caches the first record, read in `generation`, unless another process may be writing.
    fn cache_first_record(&self, record: FoundRecord, generation: u32) {
        if self.is_current(generation) && !self.dir.is_read_only() {
            self.first_record.store(Some(Arc::new(FirstRecord { generation, record })));
        }
    }

    /// Returns the largest timestamp, given that `known` is the largest up to its offset.
    pub(crate) fn largest_from(
        &self,
        known: Option<TimeEntry>,
    ) -> Result<Option<TimeEntry>, SegmentError> {
        let file = self.log_file()?;
        let from = match known {
            Some(entry) => self.locate(&file, entry.offset)?.map(|batch| batch.position.get()),
            None => Some(0),
        };
        let mut largest = known;
        let Some(from) = from else { return Ok(largest) };
        let path = || self.path(FileKind::Log);
        let range = (from, self.size_bytes());
        let mut scan = HeaderScan::new(self.dir.io(), &file, &path, range, SCRATCH_BYTES);
        while let Step::Batch(batch) = scan.step()? {
            note_timestamp(&mut largest, &batch);
        }
        Ok(largest)
    }
}

/// Updates the largest timestamp. As in Kafka, negative values are ignored and the first of equal
/// values wins.
pub(super) fn note_timestamp(largest: &mut Option<TimeEntry>, batch: &BatchAt) {
    let Some(timestamp) = batch.max_timestamp else { return };
    if timestamp > largest.map_or(Timestamp::new(-1), |entry| entry.timestamp) {
        *largest = Some(TimeEntry::new(timestamp, batch.last_offset));
    }
}
