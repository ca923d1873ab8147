//! The conditions under which a replacement hides no record and keeps every writer's file.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;

use super::Replacement;
use crate::{FileKind, Segment, SegmentError, Suffix};

impl Replacement {
    /// Checks a replacement that has not started.
    ///
    /// # Errors
    ///
    /// Returns `Refused` if the directory has an [`Owner`](crate::Owner) that has not authorized
    /// it, or a segment has a writer. Also does so unless the old segments are consecutive and
    /// unchanged, and the new ones are in order and within their offset range.
    /// A truncation anywhere in the log counts as a change: it can delete a superseding record.
    pub fn check(&self) -> Result<(), SegmentError> {
        let refuse = |reason| Err(SegmentError::refused(self.dir.path(), reason));
        if self.dir.has_owner() && !self.is_authorized {
            return refuse("an open log owns it; use `Cleaning::replace_segments` or `clean_log`");
        }
        for (segments, suffix) in [(&self.old, Suffix::None), (&self.new, Suffix::Cleaned)] {
            segments.iter().try_for_each(|it| self.check_segment(it, suffix))?;
            if !segments.is_sorted_by(|a, b| a.base_offset() < b.base_offset()) {
                return refuse("the segments are not in offset order");
            }
        }
        if self.versions != versions(&self.old) {
            return refuse("an old segment has changed since the replacement was prepared");
        }
        if self.truncations != self.dir.truncations.load(Ordering::Acquire) {
            return refuse("the log was truncated while the replacement was prepared");
        }
        // An owner compares the offsets with its own list.
        if self.is_authorized || self.fits()? {
            return Ok(());
        }
        refuse("the new segments would overlap each other, or a segment that stays")
    }

    /// Deletes the new segments of a replacement that will not run. Keeps any that is not
    /// `.cleaned`. The next recovery repeats a deletion that fails.
    pub fn discard(&self) {
        let unused = self.new.iter().filter(|it| it.suffix() == Suffix::Cleaned);
        unused.filter(|_| self.done == 0).for_each(|segment| drop(segment.delete_files()));
    }

    fn check_segment(&self, segment: &Segment, suffix: Suffix) -> Result<(), SegmentError> {
        segment.check_alive()?;
        let reason = if !Arc::ptr_eq(segment.dir(), &self.dir) {
            "it is in another directory"
        } else if segment.has_writer() {
            "it has a writer; seal it first"
        } else if segment.is_replaced.load(Ordering::Acquire) {
            "another replacement of it has started"
        } else if segment.suffix() != suffix {
            "a new segment needs the suffix `.cleaned`, and an old one no suffix"
        } else {
            return Ok(());
        };
        Err(SegmentError::refused(segment.path(FileKind::Log), reason))
    }

    fn fits(&self) -> Result<bool, SegmentError> {
        let Some(first) = self.old.first().or(self.new.first()) else { return Ok(true) };
        let (start, mut end) = (first.base_offset(), first.base_offset());
        for segment in &self.new {
            if segment.base_offset() < end {
                return Ok(false);
            }
            end = segment.next_offset()?;
        }
        let last =
            self.old.iter().chain(&self.new).map(|it| it.base_offset()).fold(start, Ord::max);
        let before = |offset: Offset| Offset::new(offset.get().saturating_sub(1));
        // A listing for each replacement would make a compaction quadratic in the segments.
        self.dir.learn_bases()?;
        let next = |base: &Offset| self.dir.segment_within(*base, last.max(before(end)));
        let mut covered = std::iter::successors(next(&before(start)), next);
        Ok(covered.all(|base| self.old.binary_search_by_key(&base, |it| it.base_offset()).is_ok()))
    }
}

pub(super) fn versions(segments: &[Arc<Segment>]) -> Vec<(u32, u32)> {
    segments.iter().map(|it| (it.size_bytes(), it.log().truncations().count())).collect()
}
