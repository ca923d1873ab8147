//! Opens an index under its own lock, without mapping the file.

use std::fs::{File, TryLockError};
use std::path::Path;

use alluvium_platform::file::MappedWrites;
use alluvium_platform::sync::sync_all;

use super::{IndexFile, Writer, checked_len, identity_of, initial_capacity, usize_of};
use crate::map::Map;
use crate::{IndexError, Refusal, ownership};

/// A file with an exclusive `flock`.
pub(crate) struct LockedFile(File);

impl LockedFile {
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

impl IndexFile {
    /// Opens or durably creates the file, with room for `max_bytes`. Publishes no entry.
    pub(crate) fn open_locked(
        path: &Path,
        entry_len: usize,
        max_bytes: u32,
    ) -> Result<Self, IndexError> {
        let capacity = initial_capacity(path, entry_len, max_bytes)?;
        let failed = |action| move |source| IndexError::io(action, path, 0, source);
        let file = ownership::open_or_create(path).map_err(failed("open"))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => IndexError::refused(path, Refusal::Locked),
            TryLockError::Error(source) => failed("open")(source),
        })?;
        let file = LockedFile(file);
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
