//! File locks that survive the closing of other descriptors for the same file.
//!
//! Linux has open file description (OFD) locks, which conflict with the POSIX record locks of a
//! JVM. The kernel reports no pid for them, so the holder encodes its pid in the length of the
//! locked range. The fallback takes a record lock on a file and an `flock` on a directory.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

use crate::file_system::FileSystem;
use crate::{return_on_linux, sys};

/// The holder of a conflicting lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// Its pid, unless it is on another host or in another pid namespace.
    pub pid: Option<u32>,
}

/// A held lock, released on drop even if a forked child still has the descriptor.
#[derive(Debug)]
pub struct Lock {
    file: File,
    /// The process that took the lock. A forked child that drops its copy must not release it.
    pid: u32,
}

impl Lock {
    /// Locks a file that is open for writing, or returns the holder. Does not block.
    ///
    /// In the fallback, closing any descriptor for the file releases the lock.
    ///
    /// # Errors
    ///
    /// Returns the error from `fcntl`.
    pub fn file(file: File) -> io::Result<Result<Self, Holder>> {
        Ok(lock_file(&file, Kind::Write)?.map(|()| Self::held(file)))
    }

    /// Like [`file`](Self::file), but admits other shared locks. The file can be read-only.
    ///
    /// # Errors
    ///
    /// Returns the error from `fcntl`.
    pub fn shared_file(file: File) -> io::Result<Result<Self, Holder>> {
        Ok(lock_file(&file, Kind::Read)?.map(|()| Self::held(file)))
    }

    /// Makes a [shared](Self::shared_file) lock exclusive, or keeps it and returns another holder.
    ///
    /// # Errors
    ///
    /// Returns the error from `fcntl`.
    pub fn upgrade(&self) -> io::Result<Result<(), Holder>> {
        lock_file(&self.file, Kind::Write)
    }

    /// Locks an open directory against [`directory`](Self::directory). Returns the holder of that
    /// lock, unless it shares the lock on `file`. Does not block.
    ///
    /// # Errors
    ///
    /// Returns the error from `fcntl`.
    pub fn shared_directory(dir: File, file: &Self) -> io::Result<Result<Self, Holder>> {
        let locked = set_description_lock(&dir, Kind::Read);
        let this = Self::held(dir);
        if locked.is_none() {
            let shared = flock(&this.file, FlockOperation::NonBlockingLockShared);
            return Ok(if shared == Err(Errno::WOULDBLOCK) { Err(UNKNOWN) } else { Ok(this) });
        }
        let mut stranger = None;
        // Another process can release both locks between the two queries.
        for _ in 0..PROBE_RETRIES {
            stranger = directory_holder(&this.file);
            if stranger.is_none() || other_holder(&file.file)?.is_some() {
                return Ok(Ok(this));
            }
        }
        Ok(Err(stranger.unwrap_or(UNKNOWN)))
    }

    /// Locks an open directory, or returns the holder. Does not block.
    ///
    /// Succeeds without a lock if the file system cannot lock directories. Two concurrent callers
    /// may both fail.
    ///
    /// # Errors
    ///
    /// Returns the error from `fcntl`.
    pub fn directory(dir: File) -> io::Result<Result<Self, Holder>> {
        // A directory cannot be opened for writing, so take a read lock and look for another one.
        let locked = set_description_lock(&dir, Kind::Read);
        let this = Self::held(dir);
        let holder = match locked {
            Some(Ok(())) => description_holder(&this.file).transpose()?.flatten(),
            Some(Err(_)) => None,
            None => flock_directory(&this.file).then_some(UNKNOWN),
        };
        Ok(holder.map_or(Ok(this), Err))
    }

    fn held(file: File) -> Self {
        Self { file, pid: std::process::id() }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If unlocking fails, closing the last descriptor still releases the lock.
        if self.pid == std::process::id() && set_description_lock(&self.file, Kind::None).is_none()
        {
            flock(&self.file, FlockOperation::Unlock).unwrap_or_default();
        }
    }
}

/// Returns the holder of a lock on `file`, other than a record lock of this process.
///
/// # Errors
///
/// Returns the error from `fcntl`.
pub fn file_holder(file: &File) -> io::Result<Option<Holder>> {
    Ok(sys::conflicting_lock(file, libc::F_GETLK)?.map(|lock| holder_of(&lock)))
}

/// Returns the holder of a [`Lock::directory`], or `None` if the file system cannot tell.
#[must_use]
pub fn directory_holder(dir: &File) -> Option<Holder> {
    if let Some(holder) = description_holder(dir) {
        return holder.ok().flatten();
    }
    let is_held = flock(dir, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK);
    flock(dir, FlockOperation::Unlock).unwrap_or_default();
    is_held.then_some(UNKNOWN)
}

/// Returns whether another process holds [`Lock::directory`] on `path`, or an exclusive lock on
/// the file `path`. Returns `false` if that is unknown.
///
/// The fallback always does, because closing the file would release this process's own lock.
#[must_use]
pub fn is_locked_by_other_process(path: &std::path::Path) -> bool {
    return_on_linux!({
        let is_dir = path.is_dir();
        let file = (is_dir || path.is_file()).then(|| File::open(path).ok()).flatten();
        let lock = file.and_then(|it| sys::conflicting_lock(&it, libc::F_OFD_GETLK).ok()?);
        lock.filter(|it| is_dir || i32::from(it.l_type) == libc::F_WRLCK)
            .is_some_and(|it| holder_of(&it).pid != Some(std::process::id()))
    });
    let _ = path;
    false
}

/// Marks a file as used by this process, until this descriptor and its mappings are closed.
///
/// The mark is a shared OFD lock. The fallback, and a file system without locks, set none.
/// On overlayfs, a mapping needs a [`KeptMark`].
pub fn mark_in_use(file: &File) {
    drop(set_description_lock(file, Kind::Read));
}

/// A descriptor that keeps the [mark](mark_in_use) of a mapped file on overlayfs, where a mapping
/// refers only to the file in the upper layer.
#[derive(Debug)]
pub struct KeptMark {
    _file: File,
}

/// The number of descriptors that this process may still spend on a [`KeptMark`].
static SPARE_MARKS: AtomicUsize = AtomicUsize::new(64);

impl KeptMark {
    /// Duplicates a marked descriptor. Returns `None` on other file systems, if no descriptor is
    /// free, or if the process already keeps 64 marks.
    #[must_use]
    pub fn new(file: &File) -> Option<Self> {
        let file = (FileSystem::of(file) == FileSystem::Overlay).then(|| file.try_clone())?.ok()?;
        SPARE_MARKS
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(1))
            .ok()?;
        Some(Self { _file: file })
    }
}

impl Drop for KeptMark {
    fn drop(&mut self) {
        SPARE_MARKS.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether another process is known to have called [`mark_in_use`] for the file.
#[must_use]
pub fn is_marked_by_other_process(file: &File) -> bool {
    matches!(description_holder(file), Some(Ok(Some(it))) if it.pid != Some(std::process::id()))
}

/// Returns whether a lock on this directory excludes every process that can open it.
/// A network file system keeps such a lock on one host.
#[must_use]
pub fn has_directory_locks(dir: &File) -> bool {
    !matches!(FileSystem::of(dir), FileSystem::Fuse | FileSystem::Network)
}

fn lock_file(file: &File, kind: Kind) -> io::Result<Result<(), Holder>> {
    let fallback = match kind {
        Kind::Read => FlockOperation::NonBlockingLockShared,
        _ => FlockOperation::NonBlockingLockExclusive,
    };
    match set_description_lock(file, kind).unwrap_or_else(|| Ok(fcntl_lock(file, fallback)?)) {
        Err(error) if is_conflict(&error) => {
            Ok(Err(other_holder(file).ok().flatten().unwrap_or(UNKNOWN)))
        }
        locked => locked.map(Ok),
    }
}

fn other_holder(file: &File) -> io::Result<Option<Holder>> {
    description_holder(file).unwrap_or_else(|| file_holder(file))
}

const UNKNOWN: Holder = Holder { pid: None };

/// The number of bits in a Linux pid.
const PID_BITS: u32 = 22;

/// The number of times that the fallback tries to lock a directory that is only being probed.
const PROBE_RETRIES: u32 = 1000;

#[derive(Clone, Copy)]
enum Kind {
    Read,
    Write,
    None,
}

/// Takes an exclusive `flock`. Returns whether another holder prevents that.
fn flock_directory(dir: &File) -> bool {
    for _ in 0..PROBE_RETRIES {
        if flock(dir, FlockOperation::NonBlockingLockExclusive) != Err(Errno::WOULDBLOCK) {
            return false;
        }
        // `directory_holder` briefly takes a shared lock.
        if directory_holder(dir).is_some() {
            break;
        }
        std::thread::yield_now();
    }
    true
}

/// Sets or releases an OFD lock. Returns `None` if they are not supported.
fn set_description_lock(file: &File, kind: Kind) -> Option<io::Result<()>> {
    return_on_linux!({
        let kind = match kind {
            Kind::Read => libc::F_RDLCK,
            Kind::Write => libc::F_WRLCK,
            Kind::None => libc::F_UNLCK,
        };
        // A length of 0 covers the whole file.
        let len = namespace_tag().filter(|_| kind != libc::F_UNLCK);
        let len = len.map_or(0, |tag| tag << PID_BITS | i64::from(std::process::id()));
        supported(sys::set_description_lock(file, kind, len))
    });
    None
}

/// Returns the holder of a lock on another description. Returns `None` without OFD locks.
fn description_holder(file: &File) -> Option<io::Result<Option<Holder>>> {
    return_on_linux!({
        let lock = sys::conflicting_lock(file, libc::F_OFD_GETLK);
        supported(lock.map(|lock| lock.map(|lock| holder_of(&lock))))
    });
    None
}

#[cfg(target_os = "linux")]
fn supported<T>(result: io::Result<T>) -> Option<io::Result<T>> {
    let is_unsupported = |error: &io::Error| Errno::from_io_error(error) == Some(Errno::INVAL);
    if result.as_ref().is_err_and(is_unsupported) { None } else { Some(result) }
}

#[expect(clippy::useless_conversion, reason = "`off_t` has 32 bits on some targets")]
fn holder_of(lock: &libc::flock) -> Holder {
    let len = i64::from(lock.l_len);
    let pid = match lock.l_pid {
        -1 if namespace_tag() == Some(len >> PID_BITS) => len % (1 << PID_BITS),
        pid => pid.into(),
    };
    Holder { pid: u32::try_from(pid).ok().filter(|pid| *pid > 0) }
}

/// Returns a 33-bit number that identifies the pid namespace of this process.
fn namespace_tag() -> Option<i64> {
    use std::os::unix::fs::MetadataExt;
    let inode = std::fs::metadata("/proc/self/ns/pid").ok()?.ino();
    Some(1 << 32 | i64::from(u32::try_from(inode).ok()?))
}

fn is_conflict(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::AGAIN | Errno::ACCESS))
}
