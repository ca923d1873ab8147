//! Reads by offset.

use alluvium_record_format::{Offset, Position};

use super::Segment;
use crate::error::SegmentError;
use crate::headers::BatchAt;
use crate::slice::SegmentSlice;

impl Segment {
    /// Returns a slice of the log file for a fetch at offset `start`, without copying data.
    ///
    /// The slice begins with the batch that contains `start`, or with the next batch if `start` is
    /// in a gap. Returns `None` if every batch ends before `start`; continue with the next segment.
    ///
    /// The slice is limited by `max_bytes` and `max_position` and may end inside a batch. With
    /// `min_one_message`, `max_bytes` is raised to the size of the first batch. If `max_position`
    /// is `None` or not past that batch's start, the slice is empty but still has a position.
    ///
    /// Cost: an index lookup and one `pread`, of a header or of up to 8 KiB of small batches.
    /// Repeated reads skip the `pread` if every batch has an index entry and the offsets are
    /// contiguous. Reference counts are sharded, so concurrent readers do not contend.
    ///
    /// Source: `LogSegment.read` in Kafka; `docs/format/segment.md#read`.
    ///
    /// # Errors
    ///
    /// Returns `Gone` if the segment was deleted or replaced, `Corrupt` if the search meets an
    /// invalid batch header, or `Io`.
    pub fn read(
        &self,
        start: Offset,
        max_bytes: u32,
        max_position: Option<Position>,
        min_one_message: bool,
    ) -> Result<Option<SegmentSlice>, SegmentError> {
        let file = self.log_share()?;
        let truncations = file.truncations().count();
        let Some(batch) = self.place_of(&file, start)? else { return Ok(None) };
        let first_batch_bytes = batch.size_bytes;
        let wanted = if min_one_message { max_bytes.max(first_batch_bytes) } else { max_bytes };
        let (len, first_entry_incomplete) = match max_position {
            Some(end) if wanted > 0 => {
                let end = end.get().min(self.size_bytes()).min(self.valid_until(batch.position));
                let room = end.saturating_sub(batch.position.get());
                (room.min(wanted), wanted < first_batch_bytes)
            }
            _ => (0, false),
        };
        Ok(Some(SegmentSlice {
            file,
            truncations,
            position: batch.position,
            len,
            base_offset: batch.base_offset,
            segment_base: self.base,
            first_batch_bytes,
            first_entry_incomplete,
            was_cold: false,
        }))
    }

    /// Returns the batch that contains `offset`, or the next batch if `offset` is in a gap.
    ///
    /// Returns `None` if every batch ends before `offset`. Costs an index lookup and a `pread`.
    ///
    /// # Errors
    ///
    /// See [`Segment::read`].
    pub fn batch_of(&self, offset: Offset) -> Result<Option<BatchAt>, SegmentError> {
        self.locate(&*self.log_share()?, offset)
    }

    /// Returns the first batch, or `None` if the segment is empty.
    ///
    /// # Errors
    ///
    /// See [`Segment::read`].
    pub fn first_batch(&self) -> Result<Option<BatchAt>, SegmentError> {
        let file = self.log_share()?;
        let first = file.truncations().retrying(|| self.batch_from(&file, 0, |_| true));
        if first.as_ref().is_err_and(SegmentError::is_corruption) && self.skips_corruption() {
            return file.truncations().retrying(|| self.first_valid_batch());
        }
        first
    }
}
