//! Finds the batches of an open log that a lookup takes for a gap.

use std::ops::Range;
use std::path::PathBuf;

use alluvium_record_format::{Corruption, Offset, Position};
use alluvium_segment::{FileKind, Segment, SegmentError, WalkStep};

use crate::log::{Log, LogError};

impl Log {
    /// Returns the first log file of `offsets` that another program has shortened.
    pub(crate) fn shortened_in(&self, offsets: Range<Offset>) -> Option<(PathBuf, Corruption)> {
        let segments = self.shared.owned_segments();
        (segments.reaching(offsets.start))
            .take_while(|it| it.base_offset() < offsets.end)
            .find_map(|it| it.missing_tail().map(|tail| (it.path(FileKind::Log), tail)))
    }

    /// Returns the corruption, if any, because of which a lookup has found no batch in `skipped`.
    ///
    /// As in Kafka, a lookup ends at a batch whose length exceeds the rest of its segment.
    pub(crate) fn corruption_in(
        &self,
        skipped: Range<Offset>,
    ) -> Result<Option<(PathBuf, Corruption)>, LogError> {
        if let Some(found) = self.shortened_in(skipped.clone()) {
            return Ok(Some(found));
        }
        self.shared.with_segments(|segments| {
            let rest = segments.reaching(skipped.start);
            for segment in rest.take_while(|it| it.base_offset() < skipped.end) {
                if let Some(fault) = fault_before(segment, skipped.start)? {
                    return Ok(Some((segment.path(FileKind::Log), fault)));
                }
            }
            Ok(None)
        })
    }
}

/// Repeats the search for `offset` from the index, and returns the corruption at which it stops.
fn fault_before(segment: &Segment, offset: Offset) -> Result<Option<Corruption>, SegmentError> {
    // Such a lookup reports the corruption itself.
    if segment.skips_corruption() || segment.batch_of(offset)?.is_some() {
        return Ok(None);
    }
    let from = segment.index_entry(offset)?.map_or(Position::new(0), |entry| entry.position);
    let mut walker = segment.walk(from)?.headers_only();
    loop {
        match walker.step() {
            Ok(WalkStep::Entry(_)) => {}
            Ok(WalkStep::Corrupt(fault)) => return Ok(Some(fault)),
            // The caller notices a concurrent truncation.
            Ok(WalkStep::End) | Err(SegmentError::Truncated { .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
}
