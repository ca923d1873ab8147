//! The error type of file operations.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use crate::Damage;

/// An error reading or writing a checkpoint, snapshot or metadata file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The content is corrupt. Rebuild the file; a retry cannot succeed.
    #[error("{} is corrupt", path.display())]
    #[non_exhaustive]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The corruption.
        source: Damage,
    },
    /// A system call failed. The content may be valid.
    #[error("cannot {action} {}{}", path.display(), remedy(*action, source))]
    #[non_exhaustive]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation that failed.
        action: FileAction,
        /// The cause.
        source: io::Error,
    },
    /// A power failure has left acknowledged records only in a store's commit journal.
    #[error("{problem}; open the store or run `alluvium recover {}` first", path.display())]
    #[non_exhaustive]
    Unreplayed {
        /// The store's directory.
        path: PathBuf,
        /// What the segments lack.
        problem: String,
    },
}

impl FileError {
    pub(crate) fn corrupt(path: &Path, source: Damage) -> Self {
        Self::Corrupt { path: path.to_path_buf(), source }
    }

    /// Creates an I/O error for `path`.
    #[must_use]
    pub fn io(path: &Path, action: FileAction, source: io::Error) -> Self {
        Self::Io { path: path.to_path_buf(), action, source }
    }

    /// Returns the affected path.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Corrupt { path, .. } | Self::Io { path, .. } | Self::Unreplayed { path, .. } => {
                path
            }
        }
    }

    /// Returns the corruption, or `None` for any other error.
    #[must_use]
    pub const fn damage(&self) -> Option<&Damage> {
        match self {
            Self::Corrupt { source, .. } => Some(source),
            Self::Io { .. } | Self::Unreplayed { .. } => None,
        }
    }

    /// Returns whether the file does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Returns whether the disk or quota is full.
    #[must_use]
    pub fn is_storage_full(&self) -> bool {
        alluvium_platform::shortage::is_storage_full(self)
    }
}

/// Returns the next step after a failed call, if one is known.
///
/// After a failed sync, ext4 can refuse to repeat a lost write until the next mount.
fn remedy(action: FileAction, source: &io::Error) -> &'static str {
    const EIO: i32 = 5;
    match (action, source.raw_os_error()) {
        (FileAction::Write, Some(EIO)) => {
            " (check the device, then unmount the file system and mount it again)"
        }
        _ => "",
    }
}

/// A file system operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileAction {
    /// Open or create a file.
    Open,
    /// Read a file.
    Read,
    /// List a directory.
    List,
    /// Write a file.
    Write,
    /// Truncate a file.
    Truncate,
    /// Fsync a file or directory.
    Sync,
    /// Rename a file.
    Rename,
    /// Remove a file.
    Remove,
}

impl fmt::Display for FileAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
            Self::Truncate => "truncate",
            Self::Sync => "sync",
            Self::Rename => "rename",
            Self::Remove => "remove",
        })
    }
}

#[test]
fn only_a_device_error_advises_a_remount() {
    let text = |errno| {
        FileError::io(Path::new("a"), FileAction::Write, io::Error::from_raw_os_error(errno))
            .to_string()
    };
    assert!(text(5).contains("mount it again"));
    assert_eq!(text(28), "cannot write a");
}
