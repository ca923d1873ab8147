//! Releases the descriptors and mappings of a log that is not in use.

use alluvium_segment::{ActiveSegment, SegmentError};

use super::Writer;
use crate::hosting::Hosting;

impl Hosting<'_> {
    /// Returns whether every batch is durable in its segment, and needs no commit journal.
    #[must_use]
    pub fn is_synced(self) -> bool {
        !self.log.shared.has_unsynced_batches()
    }

    /// Closes the files of a [synced](Self::is_synced) log, if none was used since the previous
    /// call. Returns whether all are closed. Reads and appends reopen them on demand.
    #[must_use]
    pub fn close_unused_files(self) -> bool {
        let (shared, segments) = (&*self.log.shared, self.log.shared.owned_segments());
        if segments.all().filter(|it| it.take_used()).count() > 0
            || !self.is_synced()
            || (shared.dir.has_reserved_sync() && shared.sync_names().is_err())
        {
            return false;
        }
        let mut writer = shared.writer.lock();
        let is_settled = writer.interrupted_roll.is_none() && !shared.layout.is_interrupted();
        // The next append repeats a failure, and repairs a lost index.
        is_settled
            && writer.active.as_mut().is_some_and(|it| it.release_indexes().is_ok())
            && writer.segments.all().filter(|it| !it.close_files()).count() == 0
    }
}

impl Writer {
    /// Adds the index entries that the active segment has postponed while its indexes were closed.
    pub(crate) fn complete_indexes(&mut self) -> Result<(), SegmentError> {
        self.active.as_mut().map_or(Ok(()), ActiveSegment::complete_indexes)
    }
}
