//! Resolves which log directory a partition belongs to, and admits one writer per partition.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use alluvium_platform::lock::Lock;
use alluvium_sparse_index::DirClaim;
use parking_lot::Mutex;

use super::PartitionDir;
use crate::dir_lock::{DirLock, LOCK_FILE, LockHolder};
use crate::error::{IoOp, SegmentError};
use crate::files;
use crate::names::PartitionDirName;

impl PartitionDir {
    /// Returns the absolute path under which a partition is listed in its log directory.
    ///
    /// The parent of the result is canonical and is the directory to lock. Unlike
    /// [`fs::canonicalize`], this keeps a partition that is a symlink to another disk in the log
    /// directory that lists it. A symlink from elsewhere into a log directory is followed. `.` is
    /// resolved through `$PWD`, which remembers the symlink that the shell entered.
    ///
    /// # Errors
    ///
    /// Fails like [`fs::canonicalize`].
    pub fn listed_path(path: &Path) -> io::Result<PathBuf> {
        // The target costs a system call per component, and a listed partition does not need it.
        fs::metadata(path)?;
        let shell_dir = (path == Path::new(".")).then(|| env::var_os("PWD")).flatten();
        let shell_dir =
            shell_dir.filter(|dir| fs::canonicalize(dir).ok() == fs::canonicalize(path).ok());
        let mut hop = resolve_parent(shell_dir.as_ref().map_or(path, Path::new))?;
        let mut named_like_partition = None;
        for _ in 0..MAX_SYMLINKS {
            if hop.with_file_name(LOCK_FILE).exists() || hop.parent().is_some_and(files::is_managed)
            {
                return Ok(hop);
            }
            let Ok(link) = fs::read_link(&hop) else { break };
            let next = resolve_parent(&hop.with_file_name(link))?;
            if hop.file_name().and_then(|name| PartitionDirName::parse(name.to_str()?)).is_some() {
                named_like_partition.get_or_insert(hop);
            }
            hop = next;
        }
        named_like_partition.map_or_else(|| fs::canonicalize(path), Ok)
    }
}

/// The exclusive right to write to a partition directory.
#[derive(Debug)]
pub(super) struct Claim {
    /// Excludes the other processes that share the log directory. Released first.
    lock: Option<Lock>,
    /// Holds the canonical path, so that two symlinks to one directory conflict.
    target: Mutex<DirClaim>,
}

impl Claim {
    /// Claims the partition at `path` and returns its path within the locked log directory.
    pub(super) fn acquire(path: &Path, lock: &DirLock) -> Result<(Self, PathBuf), SegmentError> {
        let (listed, target) = locate(path, lock.dir())
            .map_err(|source| SegmentError::file(IoOp::Open, path, source))?;
        if listed.parent() != Some(lock.dir()) {
            return Err(SegmentError::OutsideLock {
                path: path.into(),
                lock_dir: lock.dir().into(),
            });
        }
        // A symlink must not lead into the log directory of another running broker.
        if let Some(other) = target.parent().filter(|parent| *parent != lock.dir())
            && let Ok(Some(LockHolder::Process(_) | LockHolder::Unknown)) = DirLock::holder(other)
        {
            return Err(SegmentError::busy(target));
        }
        let busy = |holder| SegmentError::Busy { path: path.into(), holder: Some(holder) };
        let target = DirClaim::acquire(target).ok_or_else(|| busy(LockHolder::ThisProcess))?;
        let mut claim = Self { target: Mutex::new(target), lock: None };
        if lock.is_by_partition() {
            let locked = fs::File::open(&listed).and_then(Lock::directory);
            let locked = locked.map_err(|source| SegmentError::file(IoOp::Open, path, source))?;
            claim.lock = Some(locked.map_err(|holder| busy(LockHolder::of(holder)))?);
        }
        Ok((claim, listed))
    }

    /// Follows a rename of the directory. Renaming a symlink leaves its target claimed.
    pub(super) fn renamed(&self, from: &Path, to: &Path) {
        self.target.lock().renamed(from, to);
    }
}

/// Returns the partition's listed path, in `log_dir` if it has one there, and its canonical path.
fn locate(path: &Path, log_dir: &Path) -> io::Result<(PathBuf, PathBuf)> {
    let is_direct = path.parent() == Some(log_dir) && path.file_name().is_some();
    let entry = if is_direct { path.components().collect() } else { resolve_parent(path)? };
    if entry.parent() == Some(log_dir) {
        let is_link = fs::symlink_metadata(&entry)?.is_symlink();
        let target = if is_link { fs::canonicalize(&entry)? } else { entry.clone() };
        return Ok((entry, target));
    }
    let target = fs::canonicalize(path)?;
    let is_inside = target.parent() == Some(log_dir);
    Ok((if is_inside { target.clone() } else { PartitionDir::listed_path(path)? }, target))
}

/// Canonicalizes every component except the last.
fn resolve_parent(path: &Path) -> io::Result<PathBuf> {
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => Ok(fs::canonicalize(Path::new(".").join(parent))?.join(name)),
        _ => fs::canonicalize(path),
    }
}

/// Linux's limit on the length of a symlink chain.
const MAX_SYMLINKS: usize = 40;
