//! Reserves the replacement and recovery of segments for the log that reads from them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::PartitionDir;
use crate::{
    ActiveSegment, Birth, FileKind, Offset, Segment, SegmentConfig, SegmentError, SegmentFileName,
    Suffix,
};

/// The exclusive right to write and replace the segments of a directory, until it is dropped.
///
/// An open log holds it, because it would lose a segment that is replaced without its knowledge.
/// See [`Replacement::authorize`](crate::replace::Replacement::authorize).
#[derive(Debug)]
pub struct Owner(pub(crate) Arc<PartitionDir>);

impl Owner {
    /// Like [`ActiveSegment::create`]. The owner keeps its segments from overlapping.
    ///
    /// # Errors
    ///
    /// See that function.
    pub fn create(
        &self,
        base: Offset,
        config: SegmentConfig,
        birth: Birth,
    ) -> Result<ActiveSegment, SegmentError> {
        ActiveSegment::create_files(&self.0, base, Suffix::None, config, birth)
    }

    /// Like [`ActiveSegment::reopen`], for a segment that was sealed or recovered.
    ///
    /// # Errors
    ///
    /// See that function.
    pub fn reopen(
        &self,
        segment: Arc<Segment>,
        config: SegmentConfig,
        birth: Birth,
    ) -> Result<ActiveSegment, SegmentError> {
        let is_own = Arc::ptr_eq(segment.dir(), &self.0);
        (if is_own { ActiveSegment::resume } else { ActiveSegment::reopen })(segment, config, birth)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.has_owner.store(false, Ordering::Release);
    }
}

impl PartitionDir {
    /// Makes the caller the directory's [`Owner`].
    ///
    /// # Errors
    ///
    /// Returns `Busy` if the directory has an owner.
    pub fn own(self: &Arc<Self>) -> Result<Owner, SegmentError> {
        if self.has_owner.swap(true, Ordering::AcqRel) {
            return Err(SegmentError::busy(self.path()));
        }
        self.bases.lock().clear();
        Ok(Owner(Arc::clone(self)))
    }

    /// Returns whether the directory has an [`Owner`].
    #[must_use]
    pub fn has_owner(&self) -> bool {
        self.has_owner.load(Ordering::Acquire)
    }

    /// Closes the open segment that has this `.log` file, before the file is changed by its path.
    ///
    /// Its handles return `Gone`, and [`Segment::open`] reads the file again.
    pub fn invalidate(&self, file: SegmentFileName) {
        let open = self.segments_at(file.offset).into_iter();
        open.filter(|it| it.name(FileKind::Log) == file).for_each(|it| it.detach());
    }

    /// Checks that recovery can change the directory's files.
    ///
    /// # Errors
    ///
    /// Returns `Busy` if the directory has an [`Owner`] or a segment has a writer, or `ReadOnly`.
    pub fn check_idle(&self) -> Result<(), SegmentError> {
        self.lock()?;
        self.bases.lock().clear();
        match self.open_segments().iter().find(|it| it.is_active()) {
            Some(active) => Err(SegmentError::busy(active.path(FileKind::Log))),
            None if self.has_owner() => Err(SegmentError::busy(self.path())),
            None => Ok(()),
        }
    }
}
