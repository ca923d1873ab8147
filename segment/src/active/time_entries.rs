//! Restores the last entries of a shortened time index, before the writer adds a later one. A time
//! lookup would otherwise pass their batches.

use alluvium_record_format::Position;
use alluvium_sparse_index::{BatchInfo, IndexRule, TimeEntry, TimeSkip};

use super::ActiveSegment;
use crate::{SegmentError, WalkStep};

impl ActiveSegment {
    /// Continues indexing from `largest`, the largest timestamp that the segment has so far.
    pub(super) fn restart_rule(&mut self, largest: Option<TimeEntry>) {
        self.rule.restart(largest);
        // A lookup checks this much itself, so a small log opens no index here.
        if let Some(largest) = largest
            && self.segment.size_bytes() > TimeSkip::CHECKED_BYTES
        {
            self.needs_reindex |= self.restore_time_entries(largest).is_err();
        }
    }

    /// Restores the entries that the time index has lost since this writer last had it open.
    pub(super) fn restore_lost_time_entries(&mut self) {
        // Lookups skip no batches until sealing has rebuilt the index.
        if self.segment.time_index_watch.has_lost_entries()
            && !self.needs_reindex
            && let Some(largest) = self.rule.max_timestamp()
        {
            match self.restore_time_entries(largest) {
                Ok(()) => self.segment.time_index_watch.reset(),
                Err(_) => self.needs_reindex = true,
            }
        }
    }

    fn restore_time_entries(&mut self, largest: TimeEntry) -> Result<(), SegmentError> {
        let last = self.segment.time_hints()?.as_ref().and_then(|it| it.last_entry());
        if last.is_some_and(|it| it.timestamp >= largest.timestamp) {
            return Ok(());
        }
        let offsets = self.segment.offset_index()?;
        let from = last.and_then(|it| offsets.lookup_pair(it.offset).0);
        let from = from.map_or(Position::new(0), |it| it.position);
        let mut walker = self.segment.walk(from)?.headers_only();
        let mut rule = IndexRule::resume(u32::MAX, last);
        while let WalkStep::Entry(head) = walker.step()? {
            // A later timestamp belongs to a corrupt batch.
            let time = head.max_timestamp.filter(|it| *it <= largest.timestamp);
            rule.on_batch(BatchInfo::new(head.last_offset, head.position, 0, time));
            if let Some(entry) = rule.max_timestamp().filter(|it| Some(*it) != last)
                && offsets.lookup_pair(head.last_offset).0.map(|it| it.offset)
                    >= Some(head.base_offset)
                && let indexes = self.open_indexes()?
                && let Some(index) = indexes.time.mapped()
            {
                index.maybe_append(entry).map_err(SegmentError::index)?;
                self.has_opened_indexes = true;
                self.note_index_change(&indexes);
            }
        }
        Ok(())
    }
}
