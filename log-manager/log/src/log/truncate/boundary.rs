//! Moves the truncation of an only copy to a batch boundary, because no leader refills a gap.

use alluvium_record_format::Offset;
use alluvium_segment::{Segment, SegmentError};

use super::{Goal, LogError, Shared, Truncation};

impl Shared {
    /// Lowers a truncation inside a batch to that batch's first remaining offset. Returns whether
    /// it did. The caller holds the layout lock.
    pub(super) fn align_truncation(&self, truncation: &mut Truncation) -> Result<bool, LogError> {
        let (offset, start) = (truncation.offsets.end, self.log_start());
        let is_inside = start < offset && offset < self.log_end();
        if !(is_inside && self.copies.is_sole() && matches!(truncation.goal, Goal::Prefix)) {
            return Ok(false);
        }
        let segments = self.segments.load();
        let Some(segment) = segments.reaching(offset).next() else { return Ok(false) };
        let first = match first_of_batch(segment, offset) {
            // A truncation is a way to remove corruption.
            Err(error) if error.is_corruption() => None,
            first => first.map_err(|error| self.failed(error))?,
        };
        let end = first.unwrap_or(offset).clamp(start, offset);
        truncation.offsets = end..end;
        Ok(end < offset)
    }
}

/// Returns the first offset of the first batch that a truncation at `offset` deletes.
fn first_of_batch(segment: &Segment, offset: Offset) -> Result<Option<Offset>, SegmentError> {
    let Some(batch) = segment.batch_of(offset)? else { return Ok(None) };
    let first = if batch.header.is_some() {
        Some(batch.base_offset)
    } else {
        segment.walk(batch.position)?.next_entry()?.and_then(|it| it.first_offset().ok())
    };
    let Some(first) = first.filter(|it| *it >= segment.base_offset()) else { return Ok(None) };
    // No CRC covers the offset, and a corrupt one must not delete earlier batches.
    Ok(segment.batch_of(first)?.filter(|it| it.position == batch.position).map(|_| first))
}
