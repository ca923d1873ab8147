//! Segment scans that validate offsets and avoid evicting consumers' pages from the page cache.

use std::ops::Range;
use std::sync::Arc;

use alluvium_record_format::{Batch, CorruptKind, Corruption, Entry, Offset, Position};
use alluvium_segment::page_cache::drop_pages;
use alluvium_segment::{BatchWalker, Segment};

use crate::error::CleanError;

/// Scans a segment's batches and verifies their CRCs. Pages read from disk are not left cached.
pub(crate) fn walk(segment: &Segment, from: Position) -> Result<BatchWalker, CleanError> {
    let walker = segment.walk(from).map_err(CleanError::segment)?;
    Ok(walker.verifying().uncached())
}

/// Returns `true` if at least half of the segment is in the page cache, or if residency is unknown.
/// The cleaned output of such a segment stays cached too.
pub(crate) fn is_cached(segment: &Segment) -> bool {
    let Ok(found) = segment.residency() else { return true };
    found.resident_count().saturating_mul(2) >= found.page_count
}

/// Evicts synced byte ranges from the page cache. Errors are ignored: they only cost memory.
pub(crate) fn evict(segment: &Segment, bytes: &[Range<u64>]) {
    let Ok(log) = segment.log_file() else { return };
    for range in bytes {
        drop(drop_pages(&log, range));
    }
}

/// Validates the batch header fields that compaction relies on.
///
/// The CRC does not cover the base offset, so offsets are checked to increase and to stay within
/// their segment. A batch with a record count of zero must also have no payload.
#[derive(Debug)]
pub(crate) struct BatchValidator {
    /// The next batch must start after this offset.
    last: Offset,
    /// Every batch must end before this offset, which also keeps its next offset from wrapping.
    end: Offset,
}

impl BatchValidator {
    /// Creates a validator for `segment`. `segments` is the whole log.
    pub(crate) fn within(segment: &Segment, segments: &[Arc<Segment>]) -> Self {
        let base = segment.base_offset();
        let after = segments.partition_point(|other| other.base_offset() <= base);
        Self {
            last: Offset::new(base.get().saturating_sub(1)),
            end: segments.get(after).map_or(Offset::MAX, |next| next.base_offset()),
        }
    }

    pub(crate) fn check(&mut self, entry: &Entry<'_>) -> Result<(), Corruption> {
        let last = entry.last_offset();
        let first = match entry {
            Entry::Batch(batch) => batch.header().base_offset(),
            _ => last,
        };
        let wrong = |offset: Offset| CorruptKind::out_of_range(offset.get()).at(entry.position());
        if first <= self.last {
            return Err(wrong(first));
        }
        if last < first || last >= self.end {
            return Err(wrong(last));
        }
        self.last = last;
        match entry {
            Entry::Batch(batch) if batch.header().record_count() == 0 => is_empty(batch),
            _ => Ok(()),
        }
    }
}

/// Rejects a payload in a batch whose record count is zero. Readers skip such a payload, so
/// compaction would discard it silently.
fn is_empty(batch: &Batch<'_>) -> Result<(), Corruption> {
    if batch.payload().is_empty() {
        return Ok(());
    }
    let at = batch.position().saturating_add_len(RECORD_COUNT_AT);
    Err(CorruptKind::record_count(0).at(at))
}

/// Byte position of the record count in a batch header.
const RECORD_COUNT_AT: usize = 57;
