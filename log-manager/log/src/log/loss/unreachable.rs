//! Finds the batches of an open log that a lookup takes for a gap.

use std::ops::Range;
use std::path::PathBuf;

use alluvium_record_format::{CorruptKind, Corruption, Offset, Position};
use alluvium_segment::{EntryHead, FileKind, Segment, SegmentError, SegmentSlice, WalkStep};

use crate::log::{Log, LogError, offset_after};

/// A log file and its corruption.
type Fault = (PathBuf, Corruption);

impl Log {
    /// Returns the first log file of `offsets` that another program has shortened.
    pub(crate) fn shortened_in(&self, offsets: Range<Offset>) -> Option<Fault> {
        let segments = self.shared.owned_segments();
        (segments.reaching(offsets.start))
            .take_while(|it| it.base_offset() < offsets.end)
            .find_map(|it| it.missing_tail().map(|tail| (it.path(FileKind::Log), tail)))
    }

    /// Returns the corruption, if any, because of which a lookup has found no batch in `skipped`.
    /// `found` is the result of that lookup.
    ///
    /// As in Kafka, a lookup passes the end of a shortened file, and the batches that a corrupt
    /// length covers. It ends at a batch whose length exceeds the rest of its segment.
    pub(crate) fn hidden_batch(
        &self,
        skipped: Range<Offset>,
        found: Option<&SegmentSlice>,
    ) -> Result<Option<Fault>, LogError> {
        if skipped.is_empty() {
            return Ok(None);
        }
        let passed = skipped.start..found.map_or(skipped.end, SegmentSlice::segment_base);
        if let Some(shortened) = self.shortened_in(passed) {
            return Ok(Some(shortened));
        }
        self.shared.with_segments(|segments| {
            let rest = segments.reaching(skipped.start);
            for segment in rest.take_while(|it| it.base_offset() < skipped.end) {
                match fault_before(segment, skipped.start) {
                    Ok(Some(fault)) => return Ok(Some((segment.path(FileKind::Log), fault))),
                    // The caller notices a concurrent truncation.
                    Ok(None) | Err(SegmentError::Truncated { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(None)
        })
    }
}

/// Repeats the search for `offset` from the index, and returns the corruption that hides its batch.
fn fault_before(segment: &Segment, offset: Offset) -> Result<Option<Corruption>, SegmentError> {
    // Such a lookup reports the corruption itself.
    if segment.skips_corruption() {
        return Ok(None);
    }
    // The lookup checks the index entry.
    let indexed = segment.index_entry(offset)?.map(|it| segment.batch_of(it.offset)).transpose()?;
    let from = indexed.flatten().map_or(Position::new(0), |batch| batch.position);
    let mut walker = segment.walk(from)?.headers_only();
    let mut previous: Option<EntryHead> = None;
    // The lowest offset that the previous batch may have.
    let mut floor = segment.base_offset();
    loop {
        match walker.step()? {
            WalkStep::Entry(head) if head.last_offset < offset => {
                floor = previous.replace(head).map_or(floor, |it| offset_after(it.last_offset, 1));
            }
            WalkStep::Entry(head) if head.base_offset <= offset => return Ok(None),
            WalkStep::Corrupt(fault) => return Ok(Some(fault)),
            WalkStep::Entry(_) | WalkStep::End => break,
        }
    }
    let Some(head) = previous else { return Ok(None) };
    // No CRC covers the base offset, and a lookup passes a batch whose offset has dropped.
    if head.base_offset < floor {
        return Ok(Some(CorruptKind::out_of_range(head.base_offset.get()).at(head.position)));
    }
    // The CRC confirms the length of the batch before the gap.
    Ok(walker.check_crc(&head)?.err())
}
