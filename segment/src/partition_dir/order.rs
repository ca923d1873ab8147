//! Keeps the offset ranges of a directory's segments from overlapping. A read finds its segment by
//! base offset, so an overlap hides records.

use std::ops::Bound;
use std::sync::Arc;

use alluvium_record_format::Offset;

use super::PartitionDir;
use crate::{
    FileKind, IoOp, Listing, Segment, SegmentConfig, SegmentError, SegmentFileName, Suffix, Tail,
};

impl PartitionDir {
    /// Lists the base offsets of the `.log` files without a suffix, in ascending order.
    ///
    /// # Errors
    ///
    /// Returns `Gone` or `Io` if the directory cannot be read.
    pub fn base_offsets(&self) -> Result<Vec<Offset>, SegmentError> {
        let path = self.pin();
        let listing =
            Listing::read(&path).map_err(|it| SegmentError::file(IoOp::Read, &path, it))?;
        drop(path);
        let logs = listing.names(FileKind::Log).filter(|name| name.suffix == Suffix::None);
        let bases: Vec<_> = logs.map(|name| name.offset).collect();
        if !self.has_owner() {
            self.bases.lock().extend(&bases);
        }
        Ok(bases)
    }

    /// Fails if the segment before `base` has a record at or after it.
    pub(crate) fn check_new_base(
        self: &Arc<Self>,
        base: Offset,
        config: SegmentConfig,
    ) -> Result<(), SegmentError> {
        self.learn_bases()?;
        let before = |end: &Offset| self.bases.lock().range(..end).next_back().copied();
        let previous = std::iter::successors(before(&base), before).find(|it| self.has_log(*it));
        let Some(previous) = previous else { return Ok(()) };
        let segment = Segment::open(self, previous, config)?;
        if segment.written_end().is_some_and(|end| end <= base) {
            return Ok(());
        }
        let reason = match segment.tail()? {
            Tail { next_offset: end, .. } if end > base => {
                format!("segment {previous} has offsets up to {end}; start there or later")
            }
            Tail { damage: Some(damage), .. } => {
                format!("segment {previous} needs recovery: {damage}")
            }
            _ => return Ok(()),
        };
        Err(SegmentError::refused(
            self.file_path(SegmentFileName::new(base, FileKind::Log)),
            reason,
        ))
    }

    /// Returns the first known segment that starts after `base`, and at or before `last`.
    pub(crate) fn segment_within(&self, base: Offset, last: Offset) -> Option<Offset> {
        let after = |start: &Offset| {
            self.bases.lock().range((Bound::Excluded(start), Bound::Unbounded)).next().copied()
        };
        let candidates = std::iter::successors(after(&base), after);
        candidates.take_while(|it| *it <= last).find(|it| self.has_log(*it))
    }

    /// Returns whether the known segment at `base` exists, and otherwise forgets it.
    fn has_log(&self, base: Offset) -> bool {
        self.forget_if_deleted(base);
        self.bases.lock().contains(&base)
    }

    /// Forgets `base`, unless a segment has its name, as the output of a compaction does.
    pub(crate) fn forget_if_deleted(&self, base: Offset) {
        if !self.file_path(SegmentFileName::new(base, FileKind::Log)).is_file() {
            self.bases.lock().remove(&base);
        }
    }

    /// Records that a segment has the name of `base`.
    pub(crate) fn note_base(&self, base: Offset) {
        let mut bases = self.bases.lock();
        if !bases.is_empty() {
            bases.insert(base);
        }
    }

    /// Lists the directory, unless that was done. Fails if only its owner may add records.
    pub(crate) fn learn_bases(&self) -> Result<(), SegmentError> {
        if self.has_owner() {
            return Err(SegmentError::busy(self.path()));
        }
        if self.bases.lock().is_empty() {
            self.base_offsets()?;
        }
        Ok(())
    }
}
