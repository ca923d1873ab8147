//! The segment's largest timestamp. The time index states it, but has no checksum or length, so
//! the batches have to confirm it.

use std::io::ErrorKind;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_sparse_index::{TimeEntry, TimeIndex};

use super::Segment;
use crate::error::SegmentError;
use crate::headers::{BatchAt, HeaderScan, SCRATCH_BYTES, Step};
use crate::names::FileKind;
use crate::walk::WalkStep;

/// The number of offset index intervals that a lookup compares with the last time index entry.
/// Without a limit, one timestamp far ahead would make every startup scan the active segment.
const RECENT_INTERVALS: usize = 16;

/// The cached largest timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Largest {
    /// Not loaded from the time index yet.
    Unknown,
    /// Loaded from the time index and compared with the last batches.
    Indexed(TimeEntry),
    /// Taken from the batches. `None` if no batch has a timestamp.
    Known(Option<TimeEntry>),
}

impl Segment {
    /// Returns the largest timestamp and the last offset of the first batch that has it.
    ///
    /// Returns `None` if no batch has a timestamp. The value is read from the time index and
    /// cached. If the index is empty, the batch headers are scanned once, whereas Kafka assumes
    /// that the segment has no timestamps.
    ///
    /// An unsealed or truncated index lacks its last entries. If a batch in the last 16 offset
    /// index intervals shows that, all batches after the last entry are scanned.
    ///
    /// # Errors
    ///
    /// Returns `Index`, `Gone` or `Io` if a file cannot be read.
    pub fn max_timestamp(&self) -> Result<Option<TimeEntry>, SegmentError> {
        loop {
            match *self.largest.lock() {
                Largest::Known(entry) => return Ok(entry),
                Largest::Indexed(entry) => return Ok(Some(entry)),
                Largest::Unknown => {}
            }
            let indexed = self.time_hints()?.as_ref().and_then(|hints| hints.last_entry());
            let loaded = match indexed {
                Some(entry) => Largest::Indexed(match self.check_recent(entry) {
                    // A lost log file must not fail the lookups in other segments.
                    Err(SegmentError::Gone { .. }) => entry,
                    checked => or_indexed(checked, entry)?,
                }),
                None if self.size_bytes() == 0 => Largest::Known(None),
                None => Largest::Known(self.largest_from(None)?),
            };
            self.replace_largest(Largest::Unknown, loaded);
        }
    }

    /// Like [`max_timestamp`](Self::max_timestamp), but checks the last time index entry against
    /// its batch and all later ones. Call this before deleting a segment because of its age.
    ///
    /// Scans the whole segment if the entry does not match its batch. The result is cached. It is
    /// never lower, and is unchanged if the batches are corrupt.
    ///
    /// # Errors
    ///
    /// Returns the failure to read the segment.
    pub fn confirm_max_timestamp(&self) -> Result<Option<TimeEntry>, SegmentError> {
        if let Largest::Known(entry) = *self.largest.lock() {
            return Ok(entry);
        }
        let Some(indexed) = self.max_timestamp()? else { return Ok(None) };
        let scanned = self.batch_of(indexed.offset).and_then(|batch| {
            let matches = batch.is_some_and(|it| it.max_timestamp == Some(indexed.timestamp));
            self.raise_from(if matches { indexed.offset } else { self.base }, indexed)
        });
        let largest = Some(or_indexed(scanned, indexed)?);
        self.replace_largest(Largest::Indexed(indexed), Largest::Known(largest));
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

    /// Caches `new`, unless a concurrent call has replaced `old`.
    fn replace_largest(&self, old: Largest, new: Largest) {
        let mut cached = self.largest.lock();
        if *cached == old {
            *cached = new;
        }
    }

    /// Returns the last time index entry, corrected if one of the last batches exceeds it.
    fn check_recent(&self, indexed: TimeEntry) -> Result<TimeEntry, SegmentError> {
        // Each offset index entry updates the time index, unless that is full.
        let count = self.time_hints()?.as_ref().map_or(0, |hints| hints.len());
        let is_full = (count + 2) * TimeIndex::ENTRY_LEN > self.config().max_index_bytes as usize;
        let recent = (self.offset_hints()?.as_ref())
            .and_then(|hints| hints.entry(hints.len().checked_sub(RECENT_INTERVALS)?))
            .filter(|entry| entry.offset > indexed.offset && !is_full);
        let Some(recent) = recent else { return self.raise_from(indexed.offset, indexed) };
        let newer = self.raise_from(recent.offset, indexed)?;
        if newer == indexed {
            return Ok(indexed);
        }
        // Corruption can end this scan before it reaches the last batches.
        let scanned = or_indexed(self.raise_from(indexed.offset, indexed), indexed)?;
        Ok(if scanned.timestamp < newer.timestamp { newer } else { scanned })
    }

    /// Raises `largest` by the batches from `offset` on. A batch counts only if its CRC matches,
    /// because a corrupt timestamp could stop retention permanently.
    fn raise_from(
        &self,
        offset: Offset,
        mut largest: TimeEntry,
    ) -> Result<TimeEntry, SegmentError> {
        let Some(first) = self.batch_of(offset)? else { return Ok(largest) };
        let mut walker = self.walk(first.position)?.headers_only();
        while let WalkStep::Entry(head) = walker.step()? {
            if let Some(timestamp) = head.max_timestamp.filter(|it| *it > largest.timestamp)
                && walker.check_crc(&head)?.is_ok()
            {
                largest = TimeEntry::new(timestamp, head.last_offset);
            }
        }
        Ok(largest)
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
fn note_timestamp(largest: &mut Option<TimeEntry>, batch: &BatchAt) {
    let Some(timestamp) = batch.max_timestamp else { return };
    if timestamp > largest.map_or(Timestamp::new(-1), |entry| entry.timestamp) {
        *largest = Some(TimeEntry::new(timestamp, batch.last_offset));
    }
}

/// Falls back to the index entry if the batches are corrupt or lost.
fn or_indexed(
    scanned: Result<TimeEntry, SegmentError>,
    indexed: TimeEntry,
) -> Result<TimeEntry, SegmentError> {
    match scanned {
        Err(SegmentError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(indexed),
        Err(error) if error.is_corruption() => Ok(indexed),
        other => other,
    }
}
