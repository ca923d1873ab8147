//! Direct writes, and the sync of a whole file system.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use alluvium_platform::file::{direct_write_flags, sync_file_system};
use alluvium_platform::shortage::failed_sync;

use super::{Io, IoCall};

impl Io {
    /// Opens an existing file for [`write_direct`](Self::write_direct). Returns `None` if the
    /// platform or file system does not support that.
    ///
    /// # Errors
    ///
    /// Returns the error from `open`.
    pub fn open_direct(&self, path: &Path) -> io::Result<Option<File>> {
        let Some(flags) = direct_write_flags() else { return Ok(None) };
        self.ask(|| IoCall::Open { path, create: false })?;
        match OpenOptions::new().write(true).custom_flags(flags).open(path) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Durably writes aligned blocks to a file from [`open_direct`](Self::open_direct). A hook sees
    /// a write and a sync.
    ///
    /// # Errors
    ///
    /// See [`write_all`](Self::write_all). `InvalidInput` means that the alignment is too small.
    pub fn write_direct(
        &self,
        file: &File,
        path: &Path,
        bytes: &[u8],
        position: u64,
    ) -> io::Result<()> {
        self.write_all(file, &|| path.to_path_buf(), bytes, position)?;
        self.ask(|| IoCall::Sync { path }).map_err(failed_sync)
    }

    /// Tries to make everything on the file system of `file` durable, and returns whether it did.
    ///
    /// Otherwise the caller must sync each of its files, which also shows whether a failure was
    /// theirs. Always returns `false` under a hook, which could not see the files.
    ///
    /// After `false`, do not use `file` for this again: Linux reports a writeback error only once.
    #[must_use]
    pub fn sync_file_system(&self, file: &File) -> bool {
        self.hook.is_none() && sync_file_system(file).unwrap_or(false)
    }
}
