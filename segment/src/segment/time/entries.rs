//! Compares a time index entry, which has no checksum, with its batch.

use alluvium_sparse_index::TimeEntry;

use crate::{Segment, SegmentError, WalkStep};

/// What the log says about a time index entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::segment) enum Verdict {
    Confirmed,
    /// A valid batch at its offset has another timestamp.
    Contradicted,
    /// There is no entry, or its batch is corrupt or lost.
    Unknown,
}

impl Segment {
    pub(in crate::segment) fn judge(
        &self,
        entry: Option<TimeEntry>,
    ) -> Result<Verdict, SegmentError> {
        let Some(entry) = entry else { return Ok(Verdict::Unknown) };
        let Some(batch) = self.reachable_batch(entry.offset)? else { return Ok(Verdict::Unknown) };
        if batch.max_timestamp == Some(entry.timestamp) {
            return Ok(Verdict::Confirmed);
        }
        let is_valid = self.log().truncations().retrying(|| {
            let mut walker = self.walk(batch.position)?.headers_only();
            let WalkStep::Entry(head) = walker.step()? else { return Ok(false) };
            Ok(walker.check_crc(&head)?.is_ok())
        })?;
        Ok(if is_valid { Verdict::Contradicted } else { Verdict::Unknown })
    }
}
