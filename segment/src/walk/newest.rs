//! Finds the largest timestamp among the valid batches of a log file.

use alluvium_record_format::{Offset, Timestamp};

use super::{BatchWalker, EntryHead, SkippingWalker, Span, WalkStep};
use crate::error::SegmentError;

impl BatchWalker {
    /// Returns the remaining entry with the largest timestamp, if that is later than `time`.
    /// As in Kafka, the first of equal timestamps wins.
    ///
    /// Reads the headers, and verifies only the CRC of the result. If that shows corruption, a
    /// [`SkippingWalker`] repeats the search. A corrupt entry therefore does not hide the later
    /// ones, and its timestamp does not count.
    ///
    /// # Errors
    ///
    /// Returns `Io` if a read fails.
    pub fn newest_after(
        mut self,
        time: Timestamp,
        segment_base: Offset,
    ) -> Result<Option<EntryHead>, SegmentError> {
        let (start, mut newest) = (self.position(), None);
        while let WalkStep::Entry(head) = self.step()? {
            keep_newer(&mut newest, head, time);
        }
        if self.position() >= self.end() {
            let Some(head) = newest else { return Ok(None) };
            if self.check_crc(&head)?.is_ok() {
                return Ok(newest);
            }
        }
        // A corrupt length can have skipped valid entries, so the search starts again.
        self.seek(start);
        self.newest_valid_after(time, segment_base)
    }

    /// Like [`newest_after`](Self::newest_after), but verifies every entry.
    pub(crate) fn newest_valid_after(
        self,
        time: Timestamp,
        segment_base: Offset,
    ) -> Result<Option<EntryHead>, SegmentError> {
        let mut walker = SkippingWalker::new(self, segment_base, segment_base);
        let mut newest = None;
        while let Some(span) = walker.next_span()? {
            if let Span::Batch(head) = span {
                keep_newer(&mut newest, head, time);
            }
        }
        Ok(newest)
    }
}

/// Replaces `newest` if `head` is later than it and than `time`.
fn keep_newer(newest: &mut Option<EntryHead>, head: EntryHead, time: Timestamp) {
    if head.max_timestamp > newest.as_ref().map_or(Some(time), |it| it.max_timestamp) {
        *newest = Some(head);
    }
}
