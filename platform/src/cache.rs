//! Page cache queries, hints and uncached I/O.

mod loader;
pub(crate) mod resident;

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;

pub use self::loader::Loader;
pub use self::resident::{is_cached, try_read_resident};
use crate::return_on_linux;
pub use crate::sys::{CacheStat, is_memory_resident, mincore, prefetch};

/// Returns the page size in bytes.
#[must_use]
pub fn page_bytes() -> u64 {
    u64::try_from(rustix::param::page_size()).unwrap_or(u64::MAX)
}

/// Returns the page counts of a byte range, or `None` if the caller must use [`mincore`].
///
/// `cachestat` is missing before Linux 6.5, and seccomp profiles often reject it. On overlayfs and
/// with FUSE passthrough it inspects an inode that holds no pages.
#[must_use]
pub fn stat(file: &File, position: u64, len: u64) -> Option<CacheStat> {
    return_on_linux!({
        use crate::file_system::FileSystem;
        let is_stacked = || matches!(FileSystem::of(file), FileSystem::Overlay | FileSystem::Fuse);
        let stat = crate::sys::cachestat(file, position, len).ok();
        stat.filter(|stat| stat.cached > 0 || !is_stacked())
    });
    None
}

/// Checks that [`mincore`] reports the real state of this file.
///
/// Linux reports every page as cached unless the caller owns the file or may write to it. This
/// function detects that by querying a page far past the end of the file.
///
/// # Errors
///
/// Returns `PermissionDenied` if the state is hidden, or the error from `fstat` or [`mincore`].
pub fn check_mincore(file: &File) -> io::Result<()> {
    const GIB: u64 = 1 << 30;
    let mut resident = [0];
    mincore(file, (file.metadata()?.len() / GIB + 2) * GIB, &mut resident)?;
    if resident[0] & 1 == 0 { Ok(()) } else { Err(rustix::io::Errno::PERM.into()) }
}

/// Reads without waiting for the disk (`RWF_NOWAIT`). Returns `None` if that is unsupported.
///
/// The read fails with `WouldBlock` if the first page is uncached or still being loaded. Such a
/// miss submits read-ahead, so a runtime thread calls [`try_read_resident`] instead.
#[must_use]
pub fn try_read_cached(file: &File, buffer: &mut [u8], position: u64) -> Option<io::Result<usize>> {
    return_on_linux!({
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        match preadv2(file, &mut [io::IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => None,
            // Linux 5.9 and 5.10 can return 0 before the end of the file. Source: `readv(2)`.
            Ok(0)
                if !buffer.is_empty() && !file.metadata().is_ok_and(|it| it.len() <= position) =>
            {
                Some(Err(Errno::AGAIN.into()))
            }
            result => Some(result.map_err(io::Error::from)),
        }
    });
    None
}

/// Loads a range that is about to be read, if a cold read would block the file's writer.
///
/// XFS holds the inode's lock while `read` or `sendfile` waits for the disk. A write then waits for
/// that lock, and later reads wait for the write. This call waits without the lock. It does nothing
/// on other file systems or before Linux 5.14, and leaves any error for the read to report.
pub fn load_unlocked(file: &File, bytes: Range<u64>) {
    return_on_linux!({
        if crate::file::is_on_xfs(file) {
            drop(crate::sys::fault_in(file, bytes.start - bytes.start % page_bytes()..bytes.end));
        }
    });
}

/// An expected access pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Advice {
    /// Start reading the range.
    WillNeed,
    /// Evict the range.
    DontNeed,
    /// Increase read-ahead.
    Sequential,
    /// Disable read-ahead.
    Random,
}

/// Passes a hint for `len` bytes, or for the rest of the file. The fallback does nothing.
///
/// # Errors
///
/// Returns the error from `posix_fadvise`.
pub fn advise(
    file: &File,
    position: u64,
    len: Option<NonZeroU64>,
    advice: Advice,
) -> io::Result<()> {
    if advice == Advice::DontNeed {
        resident::forget(file);
    }
    return_on_linux!({
        let advice = match advice {
            Advice::WillNeed => rustix::fs::Advice::WillNeed,
            Advice::DontNeed => rustix::fs::Advice::DontNeed,
            Advice::Sequential => rustix::fs::Advice::Sequential,
            Advice::Random => rustix::fs::Advice::Random,
        };
        Ok(rustix::fs::fadvise(file, position, len, advice)?)
    });
    Ok(())
}

/// Reads with `RWF_DONTCACHE` (Linux 6.14). Returns `None` if the flag is unsupported.
#[must_use]
pub fn try_read_uncached(
    file: &File,
    buffer: &mut [u8],
    position: u64,
) -> Option<io::Result<usize>> {
    return_on_linux!(with_dont_cache(|flags| {
        rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], position, flags)
    }));
    None
}

/// Writes with `RWF_DONTCACHE` (Linux 6.14). Returns `None` if the flag is unsupported.
#[must_use]
pub fn try_write_uncached(file: &File, bytes: &[u8], position: u64) -> Option<io::Result<usize>> {
    return_on_linux!(with_dont_cache(|flags| {
        rustix::io::pwritev2(file, &[io::IoSlice::new(bytes)], position, flags)
    }));
    None
}

/// Runs `call` with `RWF_DONTCACHE`, unless the kernel or any file system has rejected the flag.
#[cfg(target_os = "linux")]
fn with_dont_cache(
    mut call: impl FnMut(rustix::io::ReadWriteFlags) -> rustix::io::Result<usize>,
) -> Option<io::Result<usize>> {
    use std::sync::atomic::{AtomicBool, Ordering};

    use rustix::io::{Errno, ReadWriteFlags, retry_on_intr};

    /// Evicts the pages that the call loads, and keeps those already cached.
    const DONT_CACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);
    static REJECTED: AtomicBool = AtomicBool::new(false);

    if REJECTED.load(Ordering::Relaxed) {
        return None;
    }
    match retry_on_intr(|| call(DONT_CACHE)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
            REJECTED.store(true, Ordering::Relaxed);
            None
        }
        result => Some(result.map_err(io::Error::from)),
    }
}
