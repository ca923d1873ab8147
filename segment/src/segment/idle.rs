//! Closes the files of a segment that is not in use.

use std::sync::atomic::Ordering;

use super::Segment;
use crate::SegmentError;
use crate::pool::Pooled;

impl Segment {
    /// Returns whether an open file was used since the last call, or since the pool last looked
    /// for a file to close.
    pub fn take_used(&self) -> bool {
        self.pooled().filter(|it| it.used().swap(false, Ordering::Relaxed) && it.is_open()).count()
            > 0
    }

    /// Closes the descriptors and mappings, which are reopened on demand. Returns whether none is
    /// left: an unsynced file stays open, as does an index that is in use.
    pub fn close_files(&self) -> bool {
        for file in self.pooled().filter(|it| it.is_open()) {
            file.close_if_synced();
        }
        !self.pooled().any(Pooled::is_open)
    }

    pub(super) fn before_open(&self) -> Result<(), SegmentError> {
        self.dir.wake();
        self.check_alive()
    }

    fn pooled(&self) -> impl Iterator<Item = &dyn Pooled> {
        let files: [&dyn Pooled; 4] =
            [&*self.log, &*self.offset_index, &*self.time_index, &*self.transaction_index];
        files.into_iter().chain(self.key_index.get().map(|it| &**it as &dyn Pooled))
    }
}
