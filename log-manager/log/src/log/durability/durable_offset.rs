//! Stores the durable offset, so that recovery can tell corruption from a torn write.

use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;
use alluvium_recovery::{DurableOffset, FileAction, FileError};
use alluvium_segment::FileKind;

use crate::log::{LogError, Shared};
use crate::trace;

impl Shared {
    /// Creates the file when the log is opened. An existing file may hold a higher offset.
    pub(crate) fn create_durable_offset(&self) {
        let path = || self.dir.path().join(DurableOffset::FILE_NAME);
        if self.copies.is_sole() && matches!(path().try_exists(), Ok(false)) {
            let _flushing = self.flusher.lock();
            self.store_durable_offset();
        }
    }

    /// Fsyncs the directory of an only copy, once. This must precede its first roll: recovery needs
    /// the side files to tell the lost end of a sealed segment from a valid gap.
    pub(crate) fn sync_side_file_entries(&self) -> Result<(), LogError> {
        let is_synced = &self.flusher.has_synced_side_files;
        if self.copies.is_sole() && !is_synced.load(Ordering::Acquire) {
            self.ensure_durable_offset_file()?;
            self.dir.names_changed();
            self.check_sync(self.dir.sync_names())?;
            is_synced.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Creates an empty file if there is none, as in a journaled log before its first flush. This
    /// overwrites no offset, so it needs no flush lock.
    fn ensure_durable_offset_file(&self) -> Result<(), FileError> {
        let path = self.dir.path().join(DurableOffset::FILE_NAME);
        if !path.exists() {
            let created = self.dir.io().open_or_create(&path);
            created.map_err(|error| FileError::io(&path, FileAction::Open, error))?;
        }
        Ok(())
    }

    /// Stores the durable offset after a sync. The caller holds the flush lock.
    pub(crate) fn store_durable_offset(&self) {
        if !self.copies.is_sole() {
            return;
        }
        // A gap below the stored offset that is not in the ledger counts as a loss.
        self.save_gaps();
        if let Err(error) =
            DurableOffset::write(self.dir.io(), &self.dir.path(), self.flusher.commits.synced())
        {
            // The previous offset is still a lower bound, and the next sync tries again.
            trace::debug!(log = self.name(), %error, "cannot store the durable offset");
        }
    }

    /// Clears the disk blocks past the end of the active segment, by truncating it to its own size.
    ///
    /// A power failure can persist a write but not the new size. If a later one persisted a larger
    /// size but not the later write, the old batch would appear in its place.
    pub(crate) fn clear_past_end(&self) -> Result<(), LogError> {
        let (io, path) = (self.dir.io(), self.segments().active().path(FileKind::Log));
        let cleared = io
            .open(&path, true)
            .and_then(|file| io.set_spare_len(&file, &|| path.clone(), file.metadata()?.len()));
        match cleared {
            Ok(()) => self.flusher.lock().push(path),
            // A full disk must not prevent startup.
            Err(error) if self.health.tolerates(&error) => {}
            Err(source) => return Err(LogError::Directory { path, source }),
        }
        Ok(())
    }

    /// Clears the stored durable offset ahead of a truncation to `offset`.
    pub(crate) fn lower_durable_offset(&self, offset: Offset) -> Result<(), LogError> {
        if offset >= self.log_end() {
            return Ok(());
        }
        let (io, dir) = (self.dir.io(), self.dir.path());
        let cleared = if self.copies.is_sole() {
            DurableOffset::lower(io, &dir, Offset::new(0))
        } else {
            DurableOffset::remove(io, &dir)
        };
        cleared.map_err(|error| self.failed(error))
    }

    /// Deletes the stored durable offset once the final producer snapshot records the log end.
    /// Kafka would not lower it when it truncates the log.
    pub(crate) fn retire_durable_offset(&self) {
        if !self.copies.is_replicated() {
            // If this fails, the file remains correct.
            drop(self.dir.io().remove(&self.dir.path().join(DurableOffset::FILE_NAME)));
        }
    }
}
