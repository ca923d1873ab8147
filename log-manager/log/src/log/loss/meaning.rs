//! Decides what it means that an open log returns no record at some offsets.

use std::ops::Range;

use alluvium_record_format::Offset;

use crate::log::{Log, LogError};
use crate::read::MissingOffsets;
use crate::reader::overlap;
use crate::{Isolation, ReadOptions};

/// What the caller of [`Log::gaps`] has seen at the offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sign {
    /// Nothing. The caller wants a new search of the segments.
    Search,
    /// Nothing, and the caller will not read the batches. An earlier search is reused.
    Unread,
    /// A lookup has found no batch.
    Skipped,
    /// A read has failed.
    Unreadable,
    /// A batch that the caller read at this [count](Log::truncation_count) is gone or changed.
    Changed { truncations: u64 },
}

/// A reason for absent records that concerns the caller. Compaction is none, so it has no variant.
#[derive(Debug)]
pub(crate) enum Gap {
    /// The records are gone, and the loss is not accepted.
    Lost(MissingOffsets),
    /// The batches cannot be read, and the loss is not accepted.
    Corrupt(Range<Offset>),
    /// The batches cannot be read, and the caller must skip them.
    Accepted(Range<Offset>),
    /// A truncation has deleted the records, and others can have taken their offsets.
    Truncated,
}

impl Gap {
    pub(crate) fn lost(self) -> Option<MissingOffsets> {
        if let Self::Lost(lost) = self { Some(lost) } else { None }
    }
}

impl Log {
    /// Returns why records of `offsets` are absent: first the losses, then the unreadable ranges in
    /// offset order. Every reader of an open log asks here.
    ///
    /// An empty result means that any gap is valid: compaction or a follower append has left it,
    /// or its loss is accepted.
    pub(crate) fn gaps(&self, offsets: Range<Offset>, sign: Sign) -> Result<Vec<Gap>, LogError> {
        let (lost, mut unreadable) = match sign {
            Sign::Changed { truncations } => {
                let lowest = self.shared.gaps.current.lock().truncations.lowest_after(truncations);
                let is_truncated = lowest.is_some_and(|it| it < offsets.end);
                return Ok(Vec::from_iter(is_truncated.then_some(Gap::Truncated)));
            }
            Sign::Search => (self.search_losses()?, Vec::new()),
            Sign::Unread => (self.losses_in(&offsets)?, self.unreadable_ranges()),
            Sign::Skipped => (Vec::from_iter(self.loss_at(offsets.start)?), Vec::new()),
            Sign::Unreadable => {
                (Vec::from_iter(self.loss_at(offsets.start)?), vec![offsets.clone()])
            }
        };
        unreadable.retain(|it| overlap(it, &offsets));
        unreadable.sort_unstable_by_key(|it| it.start);
        let judged = unreadable.into_iter().map(|range| {
            if !self.shared.gaps.current.lock().ledger.accepts_corruption(range.clone()) {
                return Gap::Corrupt(range);
            }
            // A caller that reads no batch must skip the range too.
            self.hosting().note_corrupt(range.clone());
            Gap::Accepted(range)
        });
        Ok(lost.into_iter().map(Gap::Lost).chain(judged).collect())
    }

    /// Returns the number of truncations since the log was opened.
    pub(crate) fn truncation_count(&self) -> u64 {
        self.shared.gaps.current.lock().truncations.count()
    }

    /// Returns the ranges that are known to be unreadable. First reads the accepted ranges, once,
    /// because the ledger does not say which of them still have corrupt batches.
    fn unreadable_ranges(&self) -> Vec<Range<Offset>> {
        let current = self.shared.gaps.current.lock();
        let unread = (!current.has_read_accepted).then(|| current.ledger.clone());
        drop(current);
        let Some(ledger) = unread else { return self.hosting().corrupt_offsets() };
        let mut is_complete = true;
        for range in ledger.accepted().iter().filter(|&it| ledger.accepts_corruption(it.clone())) {
            let offsets = range.start.max(self.local_log_start_offset())..range.end;
            let options = ReadOptions::new().isolation(Isolation::LogEnd).skip_missing(true);
            // The reader notes each range that it skips.
            let mut reader =
                self.reader(options.offsets(offsets).skip_deletes(true).fetch_bytes(1));
            is_complete &= loop {
                match reader.next_batch() {
                    Ok(Some(_)) => {}
                    end => break end.is_ok(),
                }
            };
        }
        let current = &mut *self.shared.gaps.current.lock();
        current.has_read_accepted = is_complete && current.ledger.accepted() == ledger.accepted();
        current.corrupt.clone()
    }
}
