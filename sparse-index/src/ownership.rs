//! Creates files and directories that the owner of the log directory can use.
//!
//! Repair tools often run as root on a disk that belongs to the broker's user, and Kafka fails to
//! start if it cannot write a file there. Every Alluvium crate creates its files through this
//! module, which applies the first rule that matches:
//!
//! | New file or directory | Owner and group | Mode |
//! |---|---|---|
//! | `X.tmp`, if the file `X` exists | as `X` | as `X` |
//! | `X.cleaned` or `X.swap`, if the file `X` exists | as `X` | as `X`, plus `u+rw` |
//! | Created by root in another user's directory | as the directory | umask, plus `u+rwX` |
//! | Created by root in its group-writable directory | as the directory | umask, plus `ug+rwX` |
//! | Any other | system default | system default |
//!
//! The fourth rule covers volumes shared through a group, such as Kubernetes' `fsGroup`. It does
//! not apply to sticky directories such as `/tmp`.
//!
//! Ownership is changed through the descriptor of the new file, never through a path or a symlink.
//! A change that the process is not permitted to make, or that the file system does not support,
//! is skipped. ACLs and extended attributes are not copied.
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

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use alluvium_platform::file::{OpenMode, open_without_atime};
use alluvium_platform::reclaim::retry_at;
use rustix::fs::{Mode, OFlags};

/// Creates a file and opens it for reading and writing.
///
/// # Errors
///
/// Returns `AlreadyExists` if the name is taken, even by a dangling symlink. If the ownership
/// cannot be set, for example because the owner's quota is exhausted, the file is removed.
pub fn create_new(path: &Path) -> io::Result<File> {
    retry_at(path, || {
        let file = open_without_atime(path, OpenMode::CreateNew, 0)?;
        adopt_file(path, &file).inspect_err(|_| drop(fs::remove_file(path)))?;
        Ok(file)
    })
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
    // A trailing slash would make the kernel follow a symlink despite `O_NOFOLLOW`.
    let path = path.components().as_path();
    retry_at(path, || {
        fs::create_dir(path)?;
        adopt_dir(path).inspect_err(|_| drop(fs::remove_dir(path)))
    })
}

/// Creates a directory and its missing ancestors. Existing directories are left unchanged.
///
/// # Errors
///
/// Fails like [`fs::create_dir_all`].
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    missing.into_iter().rev().try_for_each(|dir| match create_dir(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        created => created,
    })
}

/// Gives a newly created file the owner, group and permission bits of the file it derives from.
///
/// # Errors
///
/// Returns the operating system's error, unless the change is merely not permitted or supported.
pub fn copy(from: &Metadata, to: &File) -> io::Result<()> {
    apply(to, from, |_| from.mode() & PERMISSIONS)
}

fn adopt_file(path: &Path, file: &File) -> io::Result<()> {
    if let Some(suffix @ ("tmp" | "cleaned" | "swap")) = path.extension().and_then(|s| s.to_str())
        && let Ok(replaced) = fs::symlink_metadata(path.with_extension(""))
        && replaced.is_file()
    {
        // Segment files are reopened by name while they are being written.
        let required = if suffix == "tmp" { 0 } else { OWNER & READ_WRITE };
        return apply(file, &replaced, |_| replaced.mode() & PERMISSIONS | required);
    }
    let Some((parent, access)) = foreign_parent(path)? else { return Ok(()) };
    apply(file, &parent, |mode| mode | access & READ_WRITE)
}

fn adopt_dir(path: &Path) -> io::Result<()> {
    let Some((parent, access)) = foreign_parent(path)? else { return Ok(()) };
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let dir = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    apply(&dir, &parent, |mode| mode | access)
}

/// Returns the parent directory and the permission bits its user needs, if this process is root
/// and the directory is another user's.
fn foreign_parent(path: &Path) -> io::Result<Option<(Metadata, u32)>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = fs::metadata(parent.unwrap_or(Path::new(".")))?;
    if parent.uid() != 0 {
        return Ok(Some((parent, OWNER)));
    }
    let is_shared = parent.mode() & (GROUP | STICKY) == GROUP;
    Ok(is_shared.then_some((parent, OWNER | GROUP)))
}

/// Sets the owner and group to those of `like` and maps the mode, skipping what already matches.
fn apply(file: &File, like: &Metadata, mode: impl FnOnce(u32) -> u32) -> io::Result<()> {
    let current = file.metadata()?;
    // The group is set separately because an unprivileged process may change it, but not the owner.
    if current.gid() != like.gid() {
        if_permitted(fchown(file, None, Some(like.gid())))?;
    }
    let current_mode = current.mode() & MODE;
    let mode = mode(current_mode);
    if mode != current_mode {
        if_permitted(file.set_permissions(Permissions::from_mode(mode)))?;
    }
    if current.uid() != like.uid() {
        if_permitted(fchown(file, Some(like.uid()), None))?;
    }
    Ok(())
}

/// Ignores a missing privilege (NFS `root_squash`, dropped capabilities), an id outside the user
/// namespace, and a file system without ownership.
fn if_permitted(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const READ_WRITE: u32 = 0o666;
const PERMISSIONS: u32 = 0o777;
const STICKY: u32 = 0o1000;
const MODE: u32 = 0o7777;
