//! Remembers which deleted offsets held no record, so that a consumer there has lost nothing.
//!
//! Markers and aborted records take offsets that no consumer acknowledges.

use std::ops::Range;
use std::sync::atomic::Ordering;

use alluvium_log_manager::Log as RawLog;

use super::OpenLog;
use super::consumers::slowest;
use super::cursor::Cursor;
use super::cursor::scan::Scan;
use super::deletion::Start;
use crate::disk::entries::{Change, Entries, key, set};
use crate::disk::source::Source;
use crate::values::config::has_retention;
use crate::values::error::{ErrorKind, Result};
use crate::values::units::from_offset;

fn gaps<'a>(entries: &'a Entries, log: &str) -> impl Iterator<Item = (&'a String, Range<u64>)> {
    let all = entries.offsets(key::gap(log, ""));
    all.filter_map(|(key, end)| Some((key, key.rsplit('/').next()?.parse().ok()?..end)))
}

/// Moves `position` past the offsets below `limit` that are known to have no record.
pub(crate) fn skip(entries: &Entries, log: &str, position: u64, limit: u64) -> u64 {
    if position >= limit {
        return position;
    }
    let ends = gaps(entries, log).filter(|it| it.1.contains(&position)).map(|it| it.1.end);
    ends.max().map_or(position, |end| end.min(limit))
}

/// Returns the changes that end every gap by `end`.
pub(crate) fn truncation(entries: &Entries, log: &str, end: u64) -> Vec<Change> {
    let past = gaps(entries, log).filter(|it| it.1.end > end);
    past.map(|(key, gap)| if gap.start < end { set(key.clone(), end) } else { (key.clone(), None) })
        .collect()
}

/// Returns the changes that add a gap, and remove those that no consumer can need.
fn addition(entries: &Entries, log: &RawLog, name: &str, new: Range<u64>) -> Vec<Change> {
    let [start, local_start] =
        [log.log_start_offset(), log.local_log_start_offset()].map(from_offset);
    let positions = entries.offsets(key::consumer(name, "")).map(|it| it.1);
    let mut needed: Vec<_> =
        log.segments().iter().map(|it| from_offset(it.0)).chain(positions).collect();
    needed.sort_unstable();
    let is_needed = |gap: &Range<u64>| {
        let next = needed.get(needed.partition_point(|it| *it < gap.start));
        next.is_some_and(|it| *it <= gap.end)
            || gap.end > new.end
            || (gap.end >= start && gap.start <= local_start)
    };
    let unused = gaps(entries, name).filter(|it| !is_needed(&it.1));
    unused.map(|(key, _)| (key.clone(), None)).chain([joined(entries, name, &new)]).collect()
}

/// Returns the change that stores `new` together with the gaps that it continues.
pub(crate) fn joined(entries: &Entries, log: &str, new: &Range<u64>) -> Change {
    let earlier = gaps(entries, log).map(|it| it.1).filter(|it| it.end >= new.start);
    set(key::gap(log, earlier.map(|it| it.start).fold(new.start, u64::min)), new.end)
}

/// Returns the offset after the last committed record in `offsets`, or else their start.
pub(crate) fn after_last_record(source: Source, offsets: Range<u64>) -> Result<u64> {
    let cursor = Cursor::new(source, Some(offsets.start), Some(offsets.end));
    Ok(Scan::new(cursor).next_back().transpose()?.map_or(offsets.start, |it| it.offset + 1))
}

impl OpenLog {
    /// Durably stores the gap that ends at `end`, before that becomes the start offset.
    pub(super) fn note_gap(&self, _start: &Start<'_>, end: u64) -> Result<()> {
        self.note_gap_in(Source::Raw(self.raw.clone()), end)
    }

    /// Like [`note_gap`](Self::note_gap), but also reads the remote segments.
    pub(super) fn note_remote_gap(&self, _start: &Start<'_>, end: u64) -> Result<()> {
        self.note_gap_in(self.source(), end)
    }

    fn note_gap_in(&self, source: Source, end: u64) -> Result<()> {
        let (name, local_start) = (self.name(), from_offset(self.raw.local_log_start_offset()));
        let is_tiered = matches!(source, Source::Tiered(..));
        let floor = if is_tiered { from_offset(self.raw.log_start_offset()) } else { local_start };
        if end <= floor || slowest(&self.disk.state.entries(), name).is_none_or(|it| it >= end) {
            return Ok(());
        }
        let start = match after_last_record(source, floor..end) {
            Ok(start) => start,
            // A trim also works while the bucket is unreachable.
            Err(_) if floor < local_start => {
                return self.note_gap_in(Source::Raw(self.raw.clone()), end);
            }
            Err(error) if error.kind() == ErrorKind::Storage => return Err(error),
            // Unreadable offsets count as records.
            Err(_) => end,
        };
        if skip(&self.disk.state.entries(), name, start, end) >= end {
            return Ok(());
        }
        match self.disk.commit_state(|entries| Ok(addition(entries, &self.raw, name, start..end))) {
            // Even the reserve is gone, so only the deletion can make room.
            Err(error) if error.is_storage_full() && !error.must_reopen() => {
                let changes = addition(&self.disk.state.entries(), &self.raw, name, start..end);
                self.disk.state.apply_unwritten(changes);
                Ok(())
            }
            stored => stored,
        }
    }

    /// Stores the gaps before the offsets to which retention can raise the start offset.
    pub(super) fn note_retention_gaps(&self, start: &Start<'_>) -> Result<()> {
        if !has_retention(&self.raw.config()) {
            return Ok(());
        }
        let stable = self.raw.last_stable_offset();
        let bases = self.raw.segments().into_iter().map(|it| it.0).filter(|it| *it < stable);
        for end in bases.chain([stable]).map(from_offset) {
            if end > self.gaps_noted.load(Ordering::Relaxed) {
                self.note_gap(start, end)?;
                self.gaps_noted.store(end, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}
