//! The file slices of an offset range, across segments.

use std::ops::{ControlFlow, Range, RangeBounds};

use alluvium_record_format::{Offset, Position};
use alluvium_segment::{Segment, SegmentError, SegmentSlice};

use super::segments::SegmentList;
use crate::log::{Gap, Log, LogError, Sign, offset_after};
use crate::reader::bounds_of;
use crate::{Isolation, ReadOptions};

impl Log {
    /// Returns the batches of an offset range as file slices in offset order, ready for `sendfile`.
    ///
    /// The slices contain whole batches, so the first and the last can extend past the range. An
    /// open range starts at the log start offset and ends at the high watermark. Like a
    /// `read_uncommitted` fetch, the result includes aborted transactions and control batches.
    ///
    /// Like [`read`](Self::read), it verifies what an earlier process wrote. Each slice keeps one
    /// segment file open, and stays readable after retention, compaction or a close. To bound the
    /// bytes and descriptors of a long range, use [`read_piece`](Self::read_piece). For a tiered
    /// log, start at or after the [local log start offset](Self::local_log_start_offset).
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
    /// | `Corrupt` | Batches are corrupt, and the loss is not accepted |
    /// | `Segment` | A segment cannot be read |
    ///
    /// The first call reads the end of every sealed segment to find such losses.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Log, Offset, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().open(disk.path().join("orders-0"))?;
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
        let slices = self.read_visible(bounds_of(offsets), |wanted, visible| {
            let parts = self.readable_parts(wanted, visible)?;
            self.shared.with_segments(|segments| {
                let slices = self.slices_in(segments, &parts)?;
                let start = parts.first().map(|it| it.start).unwrap_or_default();
                slices.iter().try_for_each(|it| self.verify_slice(segments, it, start))?;
                Ok(slices)
            })
        })?;
        for slice in &slices {
            crate::metrics::bytes_read(slice.len());
        }
        Ok(slices)
    }

    /// Calls `read` with the offsets that `bounds` names and with those that consumers see. Repeats
    /// it if a truncation or retention has outdated the result.
    pub(super) fn read_visible<T>(
        &self,
        (start, end): (Option<Offset>, Option<Offset>),
        read: impl Fn(Range<Offset>, Range<Offset>) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let shared = &*self.shared;
        loop {
            shared.check_open()?;
            let truncations = shared.flusher.commits().lower_count();
            // A truncation lowers the log end offset first, then the count and the high watermark.
            let visible_end = self.log_end_offset().min(shared.high_watermark_position()?.offset);
            let min = self.log_start_offset();
            // A log start offset inside a batch is above the aligned high watermark.
            let max = visible_end.max(min);
            let first = self.hosting().missing_start().map_or(min, |lost| lost.offsets.start);
            let known = self.hosting().corrupt_offsets().len();
            let result = read(start.unwrap_or(first)..end.unwrap_or(max), min..max);
            let is_outdated = visible_end > self.log_end_offset()
                || truncations != shared.flusher.commits().lower_count()
                || (result.is_err() && min != self.log_start_offset())
                // The next attempt ends a piece before new corruption, or skips it if accepted.
                || (result.is_err() && known < self.hosting().corrupt_offsets().len());
            if !is_outdated {
                return result;
            }
        }
    }

    /// Returns the wanted offsets, without the unreadable ones whose loss is accepted. Fails if any
    /// others are out of range or lost.
    pub(super) fn readable_parts(
        &self,
        Range { start, end }: Range<Offset>,
        Range { start: min, end: max }: Range<Offset>,
    ) -> Result<Vec<Range<Offset>>, LogError> {
        let (mut parts, mut next, mut corrupt) = (Vec::new(), start, None);
        // Past the log end offset, a running truncation looks like a loss.
        for gap in self.gaps(start..end.min(self.log_end_offset()), Sign::Unread)? {
            match gap {
                Gap::Lost(lost) => return Err(LogError::Missing { source: Box::new(lost) }),
                Gap::Corrupt(offsets) => _ = corrupt.get_or_insert(offsets),
                Gap::Accepted(offsets) => {
                    parts.push(next..offsets.start);
                    next = next.max(offsets.end);
                }
                Gap::Truncated => debug_assert!(false, "only a changed batch shows a truncation"),
            }
        }
        parts.push(next..end);
        if let Some(offset) = [start, end].into_iter().find(|it| !(min..=max).contains(it)) {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        if end < start {
            return Err(LogError::IllegalOffset { offset: end, min: start, max });
        }
        corrupt.map_or(Ok(parts), |offsets| Err(self.corrupt(offsets)))
    }

    /// Fails if `slice`, of a range from `start`, has a corrupt batch, and notes its offsets.
    pub(super) fn verify_slice(
        &self,
        segments: &SegmentList,
        slice: &SegmentSlice,
        start: Offset,
    ) -> Result<(), LogError> {
        let segment = segments.at(slice.segment_base()).expect("the slice is from these segments");
        // A later part of the range starts after accepted corruption.
        let accepted = self.hosting().corrupt_offsets().into_iter().map(|it| it.end);
        let start = accepted.filter(|it| *it <= slice.base_offset()).fold(start, Offset::max);
        let found = self.shared.corruption_in(segments, (segment, slice), start)?;
        let Some(offsets) = found.filter(|it| !it.is_empty()) else { return Ok(()) };
        self.hosting().note_corrupt(offsets.clone());
        Err(self.corrupt(offsets))
    }

    pub(super) fn slices_in(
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
                slices.extend(self.slice_of(segments, segment, offsets, limit)?);
            }
        }
        Ok(slices)
    }

    /// Returns the batches of offsets that are in one segment, which ends before `limit`.
    fn slice_of(
        &self,
        segments: &SegmentList,
        segment: &Segment,
        Range { start, end }: Range<Offset>,
        limit: Option<Offset>,
    ) -> Result<Option<SegmentSlice>, LogError> {
        let (last, size) = (offset_after(end, -1), Position::new(segment.size_bytes()));
        let corrupt = || self.corrupt_batch_in(start..end);
        let failed = |error: SegmentError| self.located(error.into(), start..end);
        let until = match segment.batch_of(last).map_err(failed)? {
            // An append after a valid gap has not raised the log end offset yet.
            Some(batch) if limit.is_none() && batch.position >= segments.end() => batch.position,
            None if self.hidden_batch(last..end, None)?.is_none() => size,
            // No CRC covers the offset.
            Some(batch) if batch.last_offset < limit.unwrap_or_else(|| self.log_end_offset()) => {
                // Magic 0 and 1 store no first offset.
                let is_wanted = batch.base_offset <= last || batch.header.is_none();
                if is_wanted { batch.end() } else { batch.position }
            }
            _ => return Err(corrupt()),
        };
        let slice = segment.read(start, u32::MAX, Some(until), true).map_err(failed)?;
        let skipped = start..slice.as_ref().map_or(end, SegmentSlice::base_offset);
        let is_short =
            slice.as_ref().is_some_and(|it| it.position().get() + it.len() < until.get());
        if is_short || self.hidden_batch(skipped, slice.as_ref())?.is_some() {
            return Err(corrupt());
        }
        Ok(slice.filter(|it| !it.is_empty()))
    }

    /// Adds its offsets to corruption that a lookup in `offsets` has met.
    pub(super) fn located(&self, error: LogError, offsets: Range<Offset>) -> LogError {
        match error {
            LogError::Segment { source } if source.is_corruption() => {
                self.corrupt_batch_in(offsets)
            }
            error => error,
        }
    }

    /// Returns the error for a corrupt batch in `offsets`. A reader finds where it ends.
    pub(super) fn corrupt_batch_in(&self, offsets: Range<Offset>) -> LogError {
        let Range { start, end } = offsets;
        let options = ReadOptions::new().isolation(Isolation::LogEnd).skip_deletes(true);
        let mut reader = self.reader(options.offsets(offsets));
        let failure = reader.visit(|_| ControlFlow::<()>::Continue(())).err();
        let resume = failure.and_then(|it| it.resume_offset()).unwrap_or(end);
        self.corrupt(reader.position().unwrap_or(start).max(start).min(resume)..resume)
    }
}
