//! The writer's handling of indexes that a full disk keeps in memory.

use alluvium_platform::Shortage;

use super::ActiveSegment;
use crate::error::SegmentError;
use crate::names::Suffix;

impl ActiveSegment {
    /// Finishes both indexes. If the disk is full, rebuilds them in memory instead.
    pub(super) fn seal_indexes(&mut self) -> Result<(), SegmentError> {
        // Recovery takes the index files of a replacement as evidence that it is complete.
        if self.segment.suffix() != Suffix::None {
            return self.trim_indexes();
        }
        if !self.segment.has_deferred_indexes() {
            match self.trim_indexes() {
                Err(error) if Shortage::of(&error).is_some_and(Shortage::is_storage) => {}
                // Opening an index may have deferred it.
                Ok(()) if self.segment.has_deferred_indexes() => {}
                sealed => return sealed,
            }
        }
        self.forget_indexes();
        self.segment.rebuild_active_indexes()?;
        self.needs_reindex = false;
        Ok(())
    }

    /// Writes the indexes that exist only in memory, so that they can be changed.
    pub(super) fn write_deferred_indexes(&mut self) -> Result<(), SegmentError> {
        if self.segment.has_deferred_indexes() {
            self.forget_indexes();
            self.segment.write_deferred_indexes()?;
        }
        Ok(())
    }
}
