//! Passes the older batches between two time index entries.

use alluvium_record_format::{Offset, Timestamp};
use alluvium_sparse_index::{TimeEntry, TimeSkip};

use crate::{BatchWalker, Segment, WalkStep};

impl Segment {
    /// Returns an offset after `from` below which every batch is older than `target`. `around` has
    /// the time index entries on each side of `probe`, read in `generation`.
    ///
    /// Returns `None` after an error, which the longer scan then reports.
    pub(super) fn skip_older(
        &self,
        (target, from): (Timestamp, Offset),
        (probe, around @ (floor, next)): (Timestamp, (Option<TimeEntry>, Option<TimeEntry>)),
        generation: u32,
    ) -> Option<Offset> {
        if self.time_index_watch.has_lost_entries() {
            return None;
        }
        let offsets = self.offset_hints().ok()?;
        let offsets = offsets.as_ref()?;
        let next = next.or_else(|| {
            // The writer adds this entry with the next offset index entry.
            let pending = self.is_active().then(|| self.max_timestamp())?.ok()??;
            (offsets.last_entry()?.offset < pending.offset).then_some(pending)
        })?;
        // With ordered timestamps, the scan is already short.
        offsets.lookup_near(from).after.filter(|it| it.offset < next.offset)?;
        let skip =
            TimeSkip::new(target, (floor, Some(next)), offsets.len(), |it| offsets.entry(it))?;
        let end = self.walk(skip.check_from().position).ok()?.confirm_skip(&skip)?;
        // An append adds its time entries before its offset entries.
        let is_unchanged = self.time_hints().ok()?.as_ref()?.lookup_pair(probe) == around;
        (is_unchanged && self.is_current(generation) && from < end).then_some(end)
    }
}

impl BatchWalker {
    /// [Confirms](TimeSkip::confirm) `skip` with the batch headers of this file.
    #[must_use]
    pub fn confirm_skip(self, skip: &TimeSkip) -> Option<Offset> {
        let mut walker = self.headers_only();
        walker.seek(skip.check_from().position);
        skip.confirm(std::iter::from_fn(|| match walker.step() {
            Ok(WalkStep::Entry(head)) => Some((head.last_offset, head.max_timestamp)),
            _ => None,
        }))
    }
}
