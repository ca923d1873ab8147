//! Read-only views of a segment's indexes.

use std::fmt;
use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_sparse_index::{OffsetEntry, TimeEntry};
use arc_swap::Guard;

use super::{OffsetHints, Segment, TimeHints};
use crate::error::SegmentError;

/// A read-only view of a segment's offset index. Entries are not checked against the log.
#[derive(Clone)]
pub struct OffsetIndexView {
    hints: Arc<OffsetHints>,
}

/// A read-only view of a segment's time index.
#[derive(Clone)]
pub struct TimeIndexView {
    hints: Arc<TimeHints>,
}

impl OffsetIndexView {
    /// Returns the entry at or below `target` and the next entry.
    #[must_use]
    pub fn lookup_pair(&self, target: Offset) -> (Option<OffsetEntry>, Option<OffsetEntry>) {
        let near = self.hints.lookup_near(target);
        (near.floor, near.next)
    }

    /// Returns the entry at the zero-based `index`.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<OffsetEntry> {
        self.hints.entry(index)
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.hints.len()
    }

    /// Returns whether the index has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.hints.len() == 0
    }
}

impl TimeIndexView {
    /// Returns the last entry whose timestamp is at or below `target`.
    #[must_use]
    pub fn lookup(&self, target: Timestamp) -> Option<TimeEntry> {
        self.hints.lookup_pair(target).0
    }

    /// Returns the entry at the zero-based `index`.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<TimeEntry> {
        self.hints.entry(index)
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.hints.len()
    }

    /// Returns whether the index has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.hints.len() == 0
    }
}

impl fmt::Debug for OffsetIndexView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetIndexView").field("len", &self.len()).finish()
    }
}

impl fmt::Debug for TimeIndexView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TimeIndexView").field("len", &self.len()).finish()
    }
}

impl Segment {
    /// Returns a view of the offset index, opening it if necessary.
    ///
    /// The view of a small sealed index is a snapshot and does not reflect later changes. Any
    /// other view becomes a snapshot when the segment is dropped or recovery changes it.
    ///
    /// # Errors
    ///
    /// Returns `Index`, `Gone` or `Io` if the index can be neither opened nor rebuilt.
    pub fn offset_index(&self) -> Result<OffsetIndexView, SegmentError> {
        let gone = || SegmentError::Gone { path: self.path(crate::FileKind::OffsetIndex) };
        let hints = Guard::into_inner(self.load_offset_index()?).ok_or_else(gone)?;
        Ok(OffsetIndexView { hints })
    }

    /// Returns a view of the time index, opening it if necessary.
    ///
    /// # Errors
    ///
    /// See [`Segment::offset_index`].
    pub fn time_index(&self) -> Result<TimeIndexView, SegmentError> {
        let gone = || SegmentError::Gone { path: self.path(crate::FileKind::TimeIndex) };
        let hints = Guard::into_inner(self.load_time_index()?).ok_or_else(gone)?;
        Ok(TimeIndexView { hints })
    }

    /// Closes both indexes, and turns the remaining views into snapshots. The next writer of the
    /// files may be in another process, which cannot protect a mapping in this one.
    pub(super) fn detach_views(&self) {
        // After an error, lookups use the snapshot regardless.
        drop(self.offset_index.close().and_then(|it| Some(it.owned()?.detach())));
        drop(self.time_index.close().and_then(|it| Some(it.owned()?.detach())));
    }
}
