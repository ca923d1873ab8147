//! Remembers where the batch after the last one read starts.
//!
//! Most small batches have no index entry, so finding one scans up to an index interval. A consumer
//! that receives them one at a time needs only the header at this position. So does a consumer at
//! the end of the log, which would otherwise search the index and check that its pages are cached.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use alluvium_record_format::Offset;

use crate::headers::{BatchAt, LARGE_BATCH};

/// The expected base offset and the position of a batch.
///
/// Concurrent readers can pair one's offset with another's position, so the caller checks the
/// header. The position is always a batch boundary in its generation.
#[derive(Debug, Default)]
pub(super) struct NextBatch {
    offset: AtomicI64,
    /// The generation in the high half, and the position, or 0, in the low half.
    place: AtomicU64,
}

impl NextBatch {
    /// Records the end of `batch`, which was read in `generation`, if it is small or reaches
    /// `segment_bytes`.
    pub(super) fn set_after(&self, batch: &BatchAt, segment_bytes: u32, generation: u32) {
        if u64::from(batch.size_bytes) <= LARGE_BATCH || batch.end().get() == segment_bytes {
            let place = u64::from(generation) << u32::BITS | u64::from(batch.end().get());
            self.place.store(place, Ordering::Relaxed);
            self.offset.store(batch.next_offset().get(), Ordering::Relaxed);
        }
    }

    /// Returns the position at which a batch probably starts with `offset`.
    pub(super) fn position_of(&self, offset: Offset, generation: u32) -> Option<u32> {
        let place = self.place.load(Ordering::Relaxed);
        let position = u32::try_from(place ^ (u64::from(generation) << u32::BITS)).ok()?;
        (position > 0 && self.offset.load(Ordering::Relaxed) == offset.get()).then_some(position)
    }
}
