//! The writer's access to the offset and time indexes.
//!
//! The writer owns them only during a call, so that the pool can unmap them in between.

use std::sync::Arc;

use alluvium_sparse_index::{
    DueEntries, IndexError, OffsetIndex, OffsetIndexFile, Refusal, TimeIndex, TimeIndexFile,
};

use super::{ActiveSegment, RollReason};
use crate::error::SegmentError;
use crate::names::FileKind;
use crate::segment::{OffsetHints, TimeHints};
use crate::walk::to_usize;

/// Mapping both indexes again costs as much as four appends, so this many entries share that. A
/// lookup meanwhile scans their batches.
const MAX_POSTPONED: usize = 16;

/// The active segment's open, writable indexes.
#[derive(Debug)]
pub(super) struct Indexes {
    pub(super) offset: Arc<OffsetHints>,
    pub(super) time: Arc<TimeHints>,
}

impl Indexes {
    /// Returns the roll reason if either index is full.
    pub(super) fn full_index(&self) -> Option<RollReason> {
        if self.offset.mapped().is_some_and(OffsetIndexFile::is_full) {
            return Some(RollReason::OffsetIndexFull);
        }
        let is_full = self.time.mapped().is_some_and(TimeIndexFile::is_full);
        is_full.then_some(RollReason::TimeIndexFull)
    }

    /// Returns the number of entries after which an index may be full.
    pub(super) fn room(&self) -> usize {
        let offset = self.offset.mapped().map(|it| it.max_entries().saturating_sub(it.len()));
        // The last slot is for the final entry.
        let time = self.time.mapped().map(|it| it.max_entries().saturating_sub(it.len() + 1));
        offset.into_iter().chain(time).min().unwrap_or(usize::MAX)
    }

    /// Reserves disk space, so that appending this many entries succeeds.
    pub(super) fn reserve(&self, entries: usize) -> Result<(), SegmentError> {
        if let Some(index) = self.offset.mapped() {
            index.reserve(entries).map_err(SegmentError::index)?;
        }
        if let Some(index) = self.time.mapped() {
            index.reserve(entries).map_err(SegmentError::index)?;
        }
        Ok(())
    }

    /// Adds no offset entry without its time entry, because time lookups rely on that.
    pub(super) fn append(&self, entries: &[DueEntries]) -> Result<(), IndexError> {
        for due in entries {
            if let Some((index, entry)) = self.time.mapped().zip(due.time) {
                if !index.is_full() {
                    index.maybe_append(entry)?;
                } else if index.last_entry().is_none_or(|it| it.timestamp < entry.timestamp) {
                    break;
                }
            }
            if let Some(index) = self.offset.mapped().filter(|it| !it.is_full()) {
                index.append(due.offset)?;
            }
        }
        Ok(())
    }

    /// Returns whether reopening a file would bring truncated entries back.
    pub(super) fn has_stale_entries(&self) -> bool {
        self.offset.mapped().is_some_and(OffsetIndexFile::has_stale_entries)
            || self.time.mapped().is_some_and(TimeIndexFile::has_stale_entries)
    }

    /// Lets both indexes grow to `max_bytes`. A trimmed or reopened one has no room.
    fn make_room(&self, max_bytes: u32) -> Result<(), SegmentError> {
        if let Some(index) = self.offset.mapped()
            && index.max_entries() != to_usize(max_bytes) / OffsetIndex::ENTRY_LEN
        {
            has_room(index.set_capacity(max_bytes))?;
        }
        if let Some(index) = self.time.mapped()
            && index.max_entries() != to_usize(max_bytes) / TimeIndex::ENTRY_LEN
        {
            has_room(index.set_capacity(max_bytes))?;
        }
        Ok(())
    }

    fn trim(&self) -> Result<(), SegmentError> {
        if let Some(offset) = self.offset.mapped() {
            offset.trim_to_valid_size().map_err(SegmentError::index)?;
        }
        if let Some(time) = self.time.mapped() {
            time.trim_to_valid_size().map_err(SegmentError::index)?;
        }
        Ok(())
    }
}

impl ActiveSegment {
    /// Trims the indexes of a segment that is no longer being written, ahead of
    /// [`Segment::close_files`](crate::Segment::close_files). The next append opens them again, and
    /// returns `Corrupt` if another program has shortened the log file meanwhile.
    ///
    /// # Errors
    ///
    /// Returns `Index` if an index cannot be trimmed to its entries.
    pub fn release_indexes(&mut self) -> Result<(), SegmentError> {
        self.was_idle = true;
        self.counted = None;
        self.complete_indexes()?;
        let opened = self.has_opened_indexes.then(|| self.open_indexes());
        let trimmed = opened.map_or(Ok(()), |it| it?.trim());
        // After a failure, reopening the files shows whether they are lost.
        self.forget_indexes();
        trimmed
    }

    /// Adds the index entries that appends have postponed. Sealing and truncating do so too.
    ///
    /// While the pool has closed the indexes, up to 16 entries wait in memory. Call this before
    /// recording the lengths of the indexes, as a resume point does.
    ///
    /// # Errors
    ///
    /// Returns `Index` if an index cannot be opened or extended. The call can be repeated.
    pub fn complete_indexes(&mut self) -> Result<(), SegmentError> {
        if self.postponed.is_empty() {
            return Ok(());
        }
        self.indexes().map(drop)
    }

    /// Returns whether the entries of this append can wait, instead of reopening the indexes.
    pub(super) fn may_postpone(&self) -> bool {
        // A full index rolls the log, so the entry that fills one does not wait.
        self.due.len() < self.index_room
            && self.postponed.len() + self.due.len() <= MAX_POSTPONED
            && !self.segment.has_open_indexes()
    }

    fn add_postponed(&mut self, indexes: &Indexes) -> Result<(), SegmentError> {
        // A rebuild has indexed these batches already.
        let last = indexes.offset.last_entry().map(|it| it.offset);
        self.postponed.retain(|it| Some(it.offset.offset) > last);
        indexes.reserve(self.postponed.len())?;
        self.needs_reindex |= indexes.append(&std::mem::take(&mut self.postponed)).is_err();
        self.note_index_change(indexes);
        Ok(())
    }

    /// Appends the final time index entry and trims both indexes.
    pub(super) fn trim_indexes(&mut self) -> Result<(), SegmentError> {
        let is_new = !self.has_opened_indexes && self.reopened_at == 0 && !self.needs_reindex;
        if is_new && self.segment.seal_empty_indexes(self.rule.max_timestamp()) {
            return Ok(());
        }
        let indexes = self.indexes()?;
        if let (Some(time), Some(entry)) = (indexes.time.mapped(), self.rule.max_timestamp()) {
            match time.append_final(entry) {
                Err(error) if error.refusal().is_some() => self.needs_reindex = true,
                other => drop(other.map_err(SegmentError::index)?),
            }
        }
        self.note_index_change(&indexes);
        indexes.trim()
    }

    /// Runs `operation`. If it finds an index file lost, rebuilds both indexes and runs it again.
    pub(super) fn with_index_repair<T>(
        &mut self,
        operation: impl Fn(&mut Self) -> Result<T, SegmentError>,
    ) -> Result<T, SegmentError> {
        operation(self).or_else(|error| {
            self.repair_lost_index(error)?;
            operation(self)
        })
    }

    /// Rebuilds both indexes if `error` reports a lost index file. Otherwise returns `error`.
    pub(super) fn repair_lost_index(&mut self, error: SegmentError) -> Result<(), SegmentError> {
        // If the `.log` file is missing too, the directory has failed.
        if !error.is_lost_index() || !self.segment.path(FileKind::Log).exists() {
            return Err(error);
        }
        self.forget_indexes();
        self.segment.rebuild_active_indexes()
    }

    /// Forgets the state of indexes whose files are about to be replaced or closed.
    pub(super) fn forget_indexes(&mut self) {
        self.has_opened_indexes = false;
        self.index_room = 0;
    }

    /// Returns the indexes, opening or creating them with room for appends.
    pub(super) fn indexes(&mut self) -> Result<Indexes, SegmentError> {
        self.with_index_repair(Self::open_and_complete)
    }

    fn open_and_complete(&mut self) -> Result<Indexes, SegmentError> {
        let indexes = self.open_indexes()?;
        // An empty index in place of a lost one is correct but slow, so sealing rebuilds it.
        let had_entries = self.reopened_at > 0 || self.has_opened_indexes;
        self.needs_reindex |= self.segment.take_index_created() && had_entries;
        self.has_opened_indexes = true;
        // First, because the postponed entries follow the lost ones.
        self.restore_lost_time_entries();
        if !self.postponed.is_empty() {
            self.add_postponed(&indexes)?;
        }
        Ok(indexes)
    }

    pub(super) fn open_indexes(&self) -> Result<Indexes, SegmentError> {
        let (offset, time) = self.segment.own_indexes()?;
        let indexes = Indexes { offset, time };
        indexes.make_room(self.config.max_index_bytes)?;
        Ok(indexes)
    }

    /// Records what the writer and the next flush must know if the pool closes the indexes.
    pub(super) fn note_index_change(&mut self, indexes: &Indexes) {
        self.segment.mark_indexes_unsynced();
        self.segment.time_index_watch.released(indexes.time.len());
        self.index_room = indexes.room().saturating_sub(self.postponed.len());
    }
}

/// Checks the result of a resize. An index already larger than the maximum is simply full.
fn has_room(resized: Result<(), IndexError>) -> Result<(), SegmentError> {
    match resized {
        Err(error) if !matches!(error.refusal(), Some(Refusal::Length { .. })) => {
            Err(SegmentError::index(error))
        }
        _ => Ok(()),
    }
}
