//! Postpones the writes that a full disk refuses:
//! `docs/internals/recovery.md#crashes-and-full-disks`.

use alluvium_platform::Shortage;
use alluvium_segment::{FileKind, SegmentFileName};

use super::directory::Directory;
use super::{Change, Reason};
use crate::FileError;
use crate::durable::{remove, temporary_name};

impl Directory {
    /// Returns whether the load continues without the change that failed with `error`.
    pub(super) fn can_defer(&self, error: &FileError) -> bool {
        self.defers_writes && Shortage::of(error).is_some_and(Shortage::is_storage)
    }

    /// Like [`Self::write`], but leaves a derived file missing if the disk is full. Returns whether
    /// the file was written.
    ///
    /// A missing offset index, time index or producer snapshot is rebuilt when it is next needed.
    /// A missing transaction index goes unnoticed, so it is kept for the next flush to write. That
    /// is impossible if `sync` is set, because no flush covers such a segment.
    pub(super) fn write_or_defer(
        &mut self,
        file: SegmentFileName,
        content: Vec<u8>,
        reason: Reason,
        sync: bool,
    ) -> Result<bool, FileError> {
        let is_aborts = file.kind == FileKind::TransactionIndex;
        if !self.defers_writes || file.kind == FileKind::Log || (is_aborts && sync) {
            return self.write(file, content, reason, sync).map(|()| true);
        }
        while let Err(error) = self.write(file, content.clone(), reason, sync) {
            if !self.can_defer(&error) {
                return Err(error);
            }
            remove(self.dir().io(), &temporary_name(&self.dir().file_path(file)))?;
            // An old transaction index stays, because it may record an abort with a corrupt marker.
            if is_aborts || !self.exists(file) {
                if is_aborts {
                    self.deferred_aborts.insert(file.offset, content);
                }
                self.deferred.insert(file);
                return Ok(false);
            }
            // The outdated file must not stay, and its blocks may suffice for the new one.
            self.change(Change::Remove(file), reason)?;
        }
        Ok(true)
    }
}
