//! The fault-injection hook.

use std::io;
use std::path::Path;

use alluvium_platform::reclaim::{Volume, retry_if_full};

use super::Io;

/// A system call that is about to be made.
#[derive(Debug)]
#[non_exhaustive]
pub enum IoCall<'a> {
    /// Opens a file.
    #[non_exhaustive]
    Open {
        /// The file.
        path: &'a Path,
        /// Whether a missing file is created.
        create: bool,
    },
    /// Reads up to `len` bytes.
    #[non_exhaustive]
    Read {
        /// The file.
        path: &'a Path,
        /// The starting position in bytes.
        position: u64,
        /// The number of bytes requested.
        len: usize,
    },
    /// Writes to a file.
    #[non_exhaustive]
    Write {
        /// The file.
        path: &'a Path,
        /// The starting position in bytes.
        position: u64,
        /// The data. Empty for a transaction index entry.
        bytes: &'a [u8],
    },
    /// Truncates or extends a file.
    #[non_exhaustive]
    SetLen {
        /// The file.
        path: &'a Path,
        /// The length after the call.
        len: u64,
    },
    /// Calls `fdatasync` on a file.
    #[non_exhaustive]
    Sync {
        /// The file.
        path: &'a Path,
    },
    /// Calls `fsync` on a directory.
    #[non_exhaustive]
    SyncDir {
        /// The directory.
        path: &'a Path,
    },
    /// Renames a file or directory.
    #[non_exhaustive]
    Rename {
        /// The old name.
        from: &'a Path,
        /// The new name. An existing file is replaced.
        to: &'a Path,
    },
    /// Removes a file.
    #[non_exhaustive]
    Remove {
        /// The file.
        path: &'a Path,
    },
}

/// An [`IoHook`]'s decision about a system call.
#[derive(Debug)]
#[non_exhaustive]
pub enum IoVerdict {
    /// Make the call unchanged.
    Proceed,
    /// Make the call, but transfer at most this many bytes. Affects only reads and writes.
    Limit(usize),
    /// Skip the call and return this error. Reads and writes retry on `ErrorKind::Interrupted`.
    Fail(io::Error),
}

/// A fault-injection hook that intercepts each system call made through an [`Io`].
///
/// A hook stands for one disk. If it refuses to create, write or extend a file for lack of space,
/// the logs that use it unlink their expired files, and it is asked again.
pub trait IoHook: Send + Sync {
    /// Decides whether `call` proceeds, is shortened or fails.
    fn before(&self, call: &IoCall<'_>) -> IoVerdict;
}

impl Io {
    /// Returns the volumes whose writes can use the space of a file in `dir`.
    pub fn volumes(&self, dir: &Path) -> impl Iterator<Item = Volume> {
        Volume::of_dir(dir).into_iter().chain(self.hook.as_deref().map(volume_of))
    }
}

/// Returns the number of bytes that the hook allows a call to transfer.
pub(super) fn limit(hook: &dyn IoHook, call: &IoCall<'_>) -> io::Result<usize> {
    let takes_space = matches!(
        call,
        IoCall::Open { create: true, .. } | IoCall::Write { .. } | IoCall::SetLen { .. }
    );
    let ask = || match hook.before(call) {
        IoVerdict::Proceed => Ok(usize::MAX),
        IoVerdict::Limit(count) => Ok(count),
        IoVerdict::Fail(error) => Err(error),
    };
    retry_if_full(|| takes_space.then(|| volume_of(hook)), ask)
}

fn volume_of(hook: &dyn IoHook) -> Volume {
    Volume::Simulated(std::ptr::from_ref(hook).addr())
}
