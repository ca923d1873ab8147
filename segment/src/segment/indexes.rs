//! Lazy access to a segment's offset and time indexes, and validation of their entries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use alluvium_record_format::{Offset, Position, Timestamp};
use alluvium_sparse_index::{
    OffsetEntry, OffsetIndex, OffsetIndexFile, OffsetNeighbours, TimeEntry, TimeIndex,
    TimeIndexFile,
};
use arc_swap::Guard;

use super::Segment;
use super::next_batch::NextBatch;
use crate::error::SegmentError;
use crate::headers::BatchAt;
use crate::names::FileKind;
use crate::pool::Pooled;
use crate::verified_entries::VerifiedEntries;

/// An open index. Entries are hints that reads check against the log.
#[derive(Debug)]
pub(crate) enum Hints<I> {
    /// A writable memory mapping.
    Mapped(I),
    /// A read-only in-memory copy of a small sealed index.
    Sealed(I),
    /// An in-memory copy from a read-only directory, or an index that cannot be written yet.
    Foreign { base: Offset, bytes: Vec<u8> },
}

pub(crate) type TimeHints = Hints<TimeIndexFile>;

/// The offset index and what reads have learned about its log.
#[derive(Debug)]
pub(crate) struct OffsetHints {
    index: Hints<OffsetIndexFile>,
    verified: VerifiedEntries,
    pub(super) next_batch: NextBatch,
    /// The second in which all pages were last known to be cached.
    cached_in: AtomicU64,
}

impl<I> Hints<I> {
    /// Returns the index if it is writable.
    pub(crate) const fn mapped(&self) -> Option<&I> {
        match self {
            Self::Mapped(index) => Some(index),
            Self::Sealed(_) | Self::Foreign { .. } => None,
        }
    }

    /// Returns the index if its directory is locked by this process.
    pub(crate) const fn owned(&self) -> Option<&I> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => Some(index),
            Self::Foreign { .. } => None,
        }
    }

    const fn is_sealed_copy(&self) -> bool {
        matches!(self, Self::Sealed(_))
    }
}

impl OffsetHints {
    pub(super) fn of(index: Hints<OffsetIndexFile>) -> Self {
        Self {
            index,
            verified: VerifiedEntries::default(),
            next_batch: NextBatch::default(),
            cached_in: AtomicU64::new(u64::MAX),
        }
    }

    /// Loads evicted pages through the blocking handler, at most once a second.
    ///
    /// Under a seccomp filter, each check costs a thread handoff.
    pub(super) fn load_pages(&self) {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let Some(index) = self.mapped() else { return };
        let now = START.elapsed().as_secs();
        if self.cached_in.load(Ordering::Relaxed) != now {
            index.load_pages();
            self.cached_in.store(now, Ordering::Relaxed);
        }
    }

    /// Returns the index if it is writable.
    pub(crate) const fn mapped(&self) -> Option<&OffsetIndexFile> {
        self.index.mapped()
    }

    /// Returns the index if its directory is locked by this process.
    pub(crate) const fn owned(&self) -> Option<&OffsetIndexFile> {
        self.index.owned()
    }

    const fn is_sealed_copy(&self) -> bool {
        self.index.is_sealed_copy()
    }

    /// Returns the entries around `target`.
    pub(crate) fn lookup_near(&self, target: Offset) -> OffsetNeighbours {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.lookup_near(target),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).lookup_near(target),
        }
    }

    /// Returns whether a read verified the entry in `slot` during this generation.
    pub(crate) fn is_verified(&self, slot: usize, generation: u32) -> bool {
        self.verified.contains(slot, generation)
    }

    /// Marks the entry in `slot` as verified, unless another process may be writing the segment.
    pub(crate) fn mark_verified(&self, slot: usize, generation: u32) {
        if let Some(index) = self.owned() {
            self.verified.insert(slot, generation, index.len().max(index.max_entries()));
        }
    }

    pub(crate) fn last_entry(&self) -> Option<OffsetEntry> {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.last_entry(),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).last_entry(),
        }
    }

    pub(crate) fn upper_bound_offset(&self, position: Position, size_bytes: u32) -> Option<Offset> {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => {
                index.upper_bound_offset(position, size_bytes)
            }
            Hints::Foreign { base, bytes } => {
                OffsetIndex::new(*base, bytes).upper_bound_offset(position, size_bytes)
            }
        }
    }

    pub(crate) fn entry(&self, slot: usize) -> Option<OffsetEntry> {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.entry(slot),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).entry(slot),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.len(),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).len(),
        }
    }
}

impl TimeHints {
    pub(crate) fn lookup_pair(&self, target: Timestamp) -> (Option<TimeEntry>, Option<TimeEntry>) {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.lookup_pair(target),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).lookup_pair(target),
        }
    }

    pub(crate) fn last_entry(&self) -> Option<TimeEntry> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.last_entry(),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).last_entry(),
        }
    }

    pub(crate) fn entry(&self, slot: usize) -> Option<TimeEntry> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.entry(slot),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).entry(slot),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.len(),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).len(),
        }
    }
}

/// Values of `Segment::index_style`, which records how the index entries were written.
mod style {
    /// Not determined yet.
    pub(super) const UNKNOWN: u8 = 0;
    /// One entry per append call, as old brokers wrote them: the first position and the last
    /// offset. Every entry has been checked against the log.
    pub(super) const PER_APPEND: u8 = 1;
}

impl Segment {
    /// Returns an upper bound on the offsets in the `size_bytes` starting at `position`.
    ///
    /// The bound is the offset of the first index entry past the range, or `None` if there is no
    /// such entry. Fetches use it to limit the list of aborted transactions.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the index cannot be opened.
    pub fn upper_bound_offset(
        &self,
        position: Position,
        size_bytes: u32,
    ) -> Result<Option<Offset>, SegmentError> {
        let hints = self.offset_hints()?;
        Ok(hints.as_ref().and_then(|hints| hints.upper_bound_offset(position, size_bytes)))
    }

    /// Returns the last offset index entry at or below `target`, if any.
    ///
    /// The entry is not checked against the log. Once the index is open, this is a binary search
    /// with no I/O other than page faults.
    ///
    /// Source: `OffsetIndex.lookup` in Kafka; `docs/format/offset-index.md#lookup`.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the index cannot be opened.
    pub fn index_entry(&self, target: Offset) -> Result<Option<OffsetEntry>, SegmentError> {
        let hints = self.offset_hints()?;
        Ok(hints.as_ref().and_then(|hints| hints.lookup_near(target).floor))
    }

    /// Opens the offset and time indexes. The pool evicts neither while the result is alive.
    pub(crate) fn own_indexes(&self) -> Result<(Arc<OffsetHints>, Arc<TimeHints>), SegmentError> {
        let gone = || SegmentError::Gone { path: self.path(FileKind::OffsetIndex) };
        let offset = Guard::into_inner(self.load_offset_index()?).ok_or_else(gone)?;
        let time = Guard::into_inner(self.load_time_index()?).ok_or_else(gone)?;
        Ok((offset, time))
    }

    pub(crate) fn has_open_indexes(&self) -> bool {
        self.offset_index.is_open() && self.time_index.is_open()
    }

    /// Drops the read-only in-memory copies of the indexes.
    pub(crate) fn drop_index_copies(&self) {
        self.offset_index.drop_if(OffsetHints::is_sealed_copy);
        self.time_index.drop_if(Hints::is_sealed_copy);
    }

    pub(crate) fn mark_indexes_unsynced(&self) {
        self.offset_index.mark_unsynced();
        self.time_index.mark_unsynced();
    }

    /// Returns whether an old broker can have written `entry` for an append that `batch` began.
    pub(super) fn is_old_entry_of(&self, entry: OffsetEntry, batch: &BatchAt) -> bool {
        entry.offset == batch.base_offset
            || (entry.offset > batch.base_offset
                && self.index_style.load(Ordering::Acquire) == style::PER_APPEND)
    }

    /// Returns whether `entry` is consistent with `batch`, the batch at its position.
    pub(crate) fn fits(&self, entry: OffsetEntry, batch: &BatchAt) -> Result<bool, SegmentError> {
        if batch.base_offset > entry.offset {
            return Ok(false);
        }
        if entry.offset <= batch.last_offset {
            return Ok(true);
        }
        // Either the entry is wrong, or an old broker wrote it for a whole append call. In that
        // case its position is the call's first batch and its offset is in the call's last.
        if self.index_style.load(Ordering::Acquire) == style::UNKNOWN
            && self.every_entry_is_in_its_append()?
        {
            self.index_style.store(style::PER_APPEND, Ordering::Release);
        }
        Ok(self.index_style.load(Ordering::Acquire) == style::PER_APPEND)
    }
}
