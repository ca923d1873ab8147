//! Keeps an index without a permit and a mapped index from writing the same file.

use std::fs::{File, TryLockError};
use std::path::Path;

use alluvium_platform::lock::{is_marked_by_other_process, mark_in_use};

use super::{IndexFile, Writer, metadata_of};
use crate::{IndexError, MappedFiles, Refusal};

/// A file with an exclusive `flock` and no mapping.
pub(crate) struct LockedFile(File);

impl LockedFile {
    pub(crate) fn new(path: &Path, file: File) -> Result<Self, IndexError> {
        let refused = || IndexError::refused(path, Refusal::Locked);
        let locked = match file.try_lock() {
            Ok(()) => Self(file),
            Err(TryLockError::WouldBlock) => return Err(refused()),
            Err(TryLockError::Error(source)) => {
                return Err(IndexError::io("open", path, 0, source));
            }
        };
        // This process's own mark proves nothing, because a forked child keeps it alive.
        let is_mapped = MappedFiles::inode(&metadata_of(path, &locked.0)?).lock().has_attached()
            || is_marked_by_other_process(&locked.0);
        if is_mapped { Err(refused()) } else { Ok(locked) }
    }

    pub(crate) const fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // A child process that has not yet called `exec` would otherwise keep the lock.
        drop(self.0.unlock());
    }
}

/// Excludes a [`LockedFile`] from a file that is about to be mapped, if the file system has locks.
///
/// On Linux, a mapping keeps the mark of its descriptor after that is closed, except on overlayfs.
pub(super) fn lock_for_mapping(path: &Path, file: &File) -> Result<(), IndexError> {
    mark_in_use(file);
    match file.try_lock_shared() {
        Ok(()) => file.unlock().map_err(|source| IndexError::io("open", path, 0, source)),
        Err(TryLockError::WouldBlock) => Err(IndexError::refused(path, Refusal::Locked)),
        Err(TryLockError::Error(_)) => Ok(()),
    }
}

impl IndexFile {
    /// Reopens the file for a resize, which can replace the mapping that holds the mark.
    pub(super) fn reopen_to_resize(&self, writer: &Writer) -> Result<File, IndexError> {
        let file = self.reopen(writer)?;
        if self.map.has_anonymous_pages() {
            lock_for_mapping(&writer.path, &file)?;
        }
        Ok(file)
    }
}
