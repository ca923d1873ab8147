//! Opens an index under its own lock, without mapping the file.

use std::fs::{File, TryLockError};
use std::path::Path;

use alluvium_platform::file::MappedWrites;
use alluvium_platform::sync::sync_all;

use super::{IndexFile, Writer, checked_len, identity_of, initial_capacity, usize_of};
use crate::claim::check_unclaimed;
use crate::map::Map;
use crate::{IndexError, Refusal, ownership};

/// A file with an exclusive `flock`.
pub(crate) struct LockedFile(File);

impl LockedFile {
    pub(crate) fn new(path: &Path, file: File) -> Result<Self, IndexError> {
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => Err(IndexError::refused(path, Refusal::Locked)),
            Err(TryLockError::Error(source)) => Err(IndexError::io("open", path, 0, source)),
        }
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
/// On Linux, a mapping keeps the lock of its descriptor after that is closed.
pub(super) fn lock_for_mapping(path: &Path, file: &File) -> Result<(), IndexError> {
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(IndexError::refused(path, Refusal::Locked)),
        _ => Ok(()),
    }
}

impl IndexFile {
    /// Reopens the file for a resize, which can replace the mapping that holds the lock.
    pub(super) fn reopen_to_resize(&self, writer: &Writer) -> Result<File, IndexError> {
        let file = self.reopen(writer)?;
        if self.map.has_anonymous_pages() {
            lock_for_mapping(&writer.path, &file)?;
        }
        Ok(file)
    }

    /// Opens or durably creates the file, with room for `max_bytes`. Publishes no entry.
    pub(crate) fn open_locked(
        path: &Path,
        entry_len: usize,
        max_bytes: u32,
    ) -> Result<Self, IndexError> {
        let capacity = initial_capacity(path, entry_len, max_bytes)?;
        let failed = |action| move |source| IndexError::io(action, path, 0, source);
        check_unclaimed(path)?;
        let file = LockedFile::new(path, ownership::open_or_create(path).map_err(failed("open"))?)?;
        let (len, identity) = (checked_len(path, &file.0, entry_len)?, identity_of(path, &file.0)?);
        let absolute = path.canonicalize().map_err(failed("open"))?;
        if let Some(dir) = absolute.parent().filter(|_| len == 0) {
            File::open(dir).and_then(|dir| sync_all(&dir)).map_err(failed("create"))?;
        }
        let map = Map::private(file, usize_of(len), usize_of(capacity)).map_err(failed("read"))?;
        let writer = Writer { path: absolute, identity, reserved: 0..0 };
        let opened = Self::new(map, entry_len, MappedWrites::CopyOnWrite, writer);
        opened.store_capacity(capacity.max(len));
        Ok(opened)
    }
}
