//! The file slices of an offset range, across segments.

use std::ops::{Range, RangeBounds};

use alluvium_record_format::{Offset, Position};
use alluvium_segment::{Segment, SegmentSlice};

use super::segments::SegmentList;
use crate::log::{Log, LogError, offset_after};
use crate::reader::{bounds_of, overlap};

impl Log {
    /// Returns the batches of an offset range as file slices in offset order, ready for `sendfile`.
    ///
    /// The slices contain whole batches, so the first and the last can extend past the range. An
    /// open range starts at the log start offset and ends at the high watermark. Like a
    /// `read_uncommitted` fetch, the result includes aborted transactions and control batches.
    ///
    /// The call reads only a few headers, so the receiver checks the CRCs. Each slice keeps one
    /// segment file open, and stays readable after retention, compaction or a close. Split a range
    /// with more segments than the process has file descriptors. For a tiered log, start at or
    /// after the [local log start offset](Self::local_log_start_offset).
    ///
    /// # Errors
    ///
    /// The call fails instead of returning a part of the range:
    ///
    /// | Error | Cause |
    /// |---|---|
    /// | `OffsetOutOfRange` | The range starts before the log, or ends after the high watermark |
    /// | `IllegalOffset` | The range is reversed |
    /// | `Missing` | Offsets are [lost](Self::missing_offsets), and the loss is not accepted |
    /// | `File`, `Segment` | A segment is corrupt or cannot be opened |
    ///
    /// The first call reads the end of every sealed segment to find such losses.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Copies, Log, Offset, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().copies(Copies::Sole).open(disk.path().join("orders-0"))?;
    /// for _ in 0..5 {
    ///     log.append_records(&[SimpleRecord::new().value(b"placed")])?;
    ///     log.roll()?;
    /// }
    /// let slices = log.read_range(Offset::new(1)..Offset::new(4))?;
    /// assert_eq!(Vec::from_iter(slices.iter().map(|it| it.base_offset().get())), [1, 2, 3]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read_range(
        &self,
        offsets: impl RangeBounds<Offset>,
    ) -> Result<Vec<SegmentSlice>, LogError> {
        let (shared, bounds) = (&*self.shared, bounds_of(offsets));
        loop {
            shared.check_open()?;
            let truncations = shared.flusher.commits().lower_count();
            // A truncation lowers the log end offset first, then the count and the high watermark.
            let end = self.log_end_offset().min(shared.high_watermark_position()?.offset);
            let start = self.log_start_offset();
            let slices = self.check_range(bounds, start..end).and_then(|offsets| {
                let parts = self.without_corruption(offsets)?;
                shared.with_segments(|segments| self.slices_in(segments, &parts))
            });
            let is_outdated = end > self.log_end_offset()
                || truncations != shared.flusher.commits().lower_count()
                || (slices.is_err() && start != self.log_start_offset());
            if !is_outdated {
                let slices = slices?;
                for slice in &slices {
                    crate::metrics::bytes_read(slice.len());
                }
                return Ok(slices);
            }
        }
    }

    /// Returns the offsets that `bounds` names, unless some are out of range or lost.
    fn check_range(
        &self,
        (start, end): (Option<Offset>, Option<Offset>),
        Range { start: min, end: max }: Range<Offset>,
    ) -> Result<Range<Offset>, LogError> {
        // A log start offset inside a batch is above the aligned high watermark.
        let max = max.max(min);
        let first = self.missing_start().map_or(min, |lost| lost.offsets.start);
        let (start, end) = (start.unwrap_or(first), end.unwrap_or(max));
        if let Some(lost) = self.missing_in(start..end)? {
            return Err(LogError::Missing { source: Box::new(lost) });
        }
        if let Some(offset) = [start, end].into_iter().find(|it| !(min..=max).contains(it)) {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        if end < start {
            return Err(LogError::IllegalOffset { offset: end, min: start, max });
        }
        Ok(start..end)
    }

    /// Splits `offsets` at the corruption that recovery has kept. Fails unless it is accepted.
    fn without_corruption(&self, offsets: Range<Offset>) -> Result<Vec<Range<Offset>>, LogError> {
        let (mut corrupt, mut parts, mut next) =
            (self.corrupt_offsets(), Vec::new(), offsets.start);
        corrupt.retain(|it| overlap(it, &offsets));
        corrupt.sort_unstable_by_key(|it| it.start);
        for Range { start, end } in corrupt {
            if !self.is_gap_accepted(start..end) {
                return Err(self.corrupt(None, format!("offsets {start}..{end} are corrupt")));
            }
            parts.push(next..start);
            next = next.max(end);
        }
        parts.push(next..offsets.end);
        Ok(parts)
    }

    fn slices_in(
        &self,
        segments: &SegmentList,
        parts: &[Range<Offset>],
    ) -> Result<Vec<SegmentSlice>, LogError> {
        let mut slices = Vec::new();
        for &Range { start, end } in parts.iter().filter(|it| !it.is_empty()) {
            let mut rest = self.shared.reachable(segments, start)?.peekable();
            while let Some(segment) = rest.next().filter(|it| it.base_offset() < end) {
                let limit = rest.peek().map(|next| next.base_offset());
                let offsets = start.max(segment.base_offset())..end.min(limit.unwrap_or(end));
                slices.extend(self.slice_of(segment, offsets, limit)?);
            }
        }
        Ok(slices)
    }

    /// Returns the batches of offsets that are in one segment, which ends before `limit`.
    fn slice_of(
        &self,
        segment: &Segment,
        Range { start, end }: Range<Offset>,
        limit: Option<Offset>,
    ) -> Result<Option<SegmentSlice>, LogError> {
        if self.accepted_gap_end(start).is_some() {
            return Ok(None);
        }
        let (last, size) = (offset_after(end, -1), Position::new(segment.size_bytes()));
        let base = Some(segment.base_offset());
        let corrupt =
            || self.corrupt(base, format!("a batch in {start}..{end} is corrupt or lost"));
        // An accepted loss can have left a partial batch at the end.
        let has_lost_end = self.accepted_gap_end(last).is_some();
        let until = match (!has_lost_end).then(|| segment.batch_of(last)).transpose()?.flatten() {
            None if has_lost_end || self.corruption_in(last..end)?.is_none() => size,
            // No CRC covers the offset.
            Some(batch) if batch.last_offset < limit.unwrap_or_else(|| self.log_end_offset()) => {
                // Magic 0 and 1 store no first offset.
                let is_wanted = batch.base_offset <= last || batch.header.is_none();
                if is_wanted { batch.end() } else { batch.position }
            }
            _ => return Err(corrupt()),
        };
        let Some(mut slice) = segment.read(start, u32::MAX, Some(until), true)? else {
            return self.corruption_in(start..end)?.map_or(Ok(None), |_| Err(corrupt()));
        };
        if self.corrupt_length_in(start..slice.base_offset())?.is_some() {
            return Err(corrupt());
        }
        if has_lost_end {
            slice.trim_incomplete_batch()?;
        } else if slice.position().get() + slice.len() < until.get() {
            return Err(corrupt());
        }
        Ok(Some(slice).filter(|it| !it.is_empty()))
    }
}
