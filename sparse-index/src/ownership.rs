//! Creates files and directories that the log directory's owner can use, and other users cannot.
//!
//! Repair tools often run as root on a disk that belongs to the broker's user, and Kafka fails to
//! start if it cannot write a file there. Every Alluvium crate creates its files through this
//! module, which applies the first rule that matches:
//!
//! | New file or directory | Owner and group | Mode |
//! |---|---|---|
//! | A copy, made with [`FileAccess::of`] | as the source | as the source, plus `u+rwX` |
//! | `X.tmp`, if the file `X` exists | as `X` | as `X` |
//! | `X.cleaned` or `X.swap`, if the file `X` exists | as `X` | as `X`, plus `u+rw` |
//! | Created by root in another user's directory | as the directory | default, plus `u+rwX` |
//! | Created by root in its group-writable directory | as the directory | default, plus `ug+rwX` |
//! | Any other | system default | default |
//!
//! No rule gives other users a permission. The default mode is `ug+rwX` less the umask, which makes
//! 0640 and 0750 under umask 022. It gives a file's group no more access than the file's directory
//! does, so restricting the directory of a copy restricts all of its files.
//!
//! The fifth rule covers volumes shared through a group, such as Kubernetes' `fsGroup`. It does
//! not apply to sticky directories such as `/tmp`.
//!
//! Ownership is changed through the descriptor of the new file, never through a path or a symlink.
//! A change that the process is not permitted to make, or that the file system does not support,
//! is skipped. A file that cannot get the intended group gets no group permissions.
//! ACLs and extended attributes are not copied.
//!
//! Reads through the returned descriptors [keep the access time](open_without_atime).
//!
//! # Examples
//!
//! ```
//! use std::os::unix::fs::MetadataExt;
//!
//! use alluvium_sparse_index::ownership;
//!
//! let log_dir = tempfile::tempdir()?;
//! let partition = log_dir.path().join("orders-0");
//! ownership::create_dir(&partition)?;
//! let file = ownership::create_new(&partition.join("partition.metadata"))?;
//! assert_eq!(file.metadata()?.uid(), log_dir.path().metadata()?.uid());
//! # Ok::<(), std::io::Error>(())
//! ```

mod access;

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::Path;

use alluvium_platform::file::{OpenMode, open_without_atime};
use alluvium_platform::sync::sync_dir;

pub use self::access::{FileAccess, parent};

/// Creates a file and opens it for reading and writing.
///
/// # Errors
///
/// Returns `AlreadyExists` if the name is taken, even by a dangling symlink. If the ownership
/// cannot be set, for example because the owner's quota is exhausted, the file is removed.
pub fn create_new(path: &Path) -> io::Result<File> {
    if let Some(suffix @ ("tmp" | "cleaned" | "swap")) = path.extension().and_then(|s| s.to_str())
        && let Ok(replaced) = fs::symlink_metadata(path.with_extension(""))
        && replaced.is_file()
    {
        let access = FileAccess::of(&replaced);
        // Segment files are reopened by name while they are being written.
        return if suffix == "tmp" {
            access.create_replacement(path)
        } else {
            access.create_file(path)
        };
    }
    FileAccess::DEFAULT.create_file(path)
}

/// Opens a file for reading and writing, creating it if it is missing.
///
/// An existing file keeps its content and ownership.
///
/// # Errors
///
/// Returns `NotFound` for a dangling symlink, and otherwise the operating system's error.
pub fn open_or_create(path: &Path) -> io::Result<File> {
    let open = || open_without_atime(path, OpenMode::ReadWrite, 0);
    match open() {
        Err(error) if error.kind() == ErrorKind::NotFound => match create_new(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => open(),
            created => created,
        },
        opened => opened,
    }
}

/// Creates a directory.
///
/// # Errors
///
/// Fails like [`fs::create_dir`]. If the ownership cannot be set, the directory is removed.
pub fn create_dir(path: &Path) -> io::Result<()> {
    FileAccess::DEFAULT.create_dir(path)
}

/// Durably creates a directory and its missing ancestors. Existing directories are left unchanged.
///
/// # Errors
///
/// Fails like [`fs::create_dir_all`].
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    missing.into_iter().rev().try_for_each(|dir| match create_dir(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists || !dir.is_dir() => Err(error),
        // A power failure would otherwise take the directory, with every synced file in it.
        _ => sync_dir(&File::open(parent(dir))?),
    })
}

/// Gives a new file the owner, group and [mode](FileAccess::mode) of the file it derives from.
///
/// # Errors
///
/// Returns the operating system's error, unless the change is merely not permitted or supported.
pub fn copy(from: &Metadata, to: &File) -> io::Result<()> {
    FileAccess::of(from).assign(to)
}
