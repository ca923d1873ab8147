//! Finds the offsets that were lost before they could be uploaded.

use std::ops::Range;

use alluvium_log_manager::{MissingOffsets, Offset, ReadError};

use crate::{Lineage, RemoteSegment, Result, TieredError, TieredLog};

/// The bytes of a remote segment that are searched for signs of compaction.
const SAMPLE_BYTES: u32 = 4 << 20;

impl TieredLog {
    /// Handles a fetch at `offset` that failed because neither tier has a segment for it. Returns
    /// the offset to continue at if the loss has been accepted.
    pub(super) fn pass_hole(
        &self,
        offset: Offset,
        error: TieredError,
    ) -> Result<Offset, ReadError> {
        let TieredError::Gap { offset: reached, .. } = error else {
            let lost = self.log.missing_start().filter(|lost| lost.offsets.contains(&offset));
            return Err(lost.map_or_else(|| error.into(), ReadError::Missing));
        };
        let hole = self.hole_at(&*self.lineage()?, reached);
        if !hole.contains(&reached) {
            return Err(error.into());
        }
        let is_accepted = self.log.is_gap_accepted(hole.clone());
        // The search for abort markers also fails at a hole after the fetched batches.
        if is_accepted && hole.contains(&offset) {
            return Ok(hole.end);
        }
        let missing = MissingOffsets::new(self.log.name(), hole);
        // Other logs keep the released error, `TieredError::Gap`.
        Err(if self.log.keeps_corruption() && missing.offsets.contains(&offset) {
            ReadError::Missing(missing)
        } else {
            error.into()
        })
    }

    /// Returns the loss in the gap that contains `offset`, which is below the local segments.
    pub(super) fn missing_in_bucket(
        &self,
        offset: Offset,
    ) -> Result<Option<MissingOffsets>, ReadError> {
        let lineage = self.lineage()?;
        let Some((span, later)) = lineage.spans_from(offset).split_first() else {
            let hole = Some(self.hole_at(&lineage, offset));
            let hole = hole.filter(|hole| !self.log.is_gap_accepted(hole.clone()));
            return Ok(hole.map(|hole| MissingOffsets::new(self.log.name(), hole)));
        };
        if self.has_batch_from(&span.segment, offset)? {
            return Ok(None);
        }
        let base = span.segment.key.start_offset;
        let (mut low, mut high) = (base.get(), offset.get());
        while low < high {
            let middle = low + (high - low) / 2;
            if self.has_batch_from(&span.segment, Offset::new(middle))? {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let empty = later.iter().take_while(|span| span.segment.size_bytes == 0);
        let gap = Offset::new(low)..empty.last().unwrap_or(span).end;
        let sample = self.bucket.read(&span.segment, base, SAMPLE_BYTES)?.bytes;
        Ok(self.log.missing_in_remote_gap(gap, offset, (base, &sample))?)
    }

    fn has_batch_from(&self, segment: &RemoteSegment, offset: Offset) -> Result<bool> {
        Ok(!self.bucket.read(segment, offset, 1)?.bytes.is_empty())
    }

    /// Returns the offsets between the segments before and after `offset`.
    fn hole_at(&self, lineage: &Lineage, offset: Offset) -> Range<Offset> {
        let spans = lineage.spans();
        let (before, after) = spans.split_at(spans.partition_point(|span| span.end <= offset));
        let next = after.first().map_or(Offset::MAX, |span| span.segment.key.start_offset);
        let start = before.last().map_or_else(|| self.log.log_start_offset(), |span| span.end);
        start..next.min(self.log.local_log_start_offset())
    }
}
