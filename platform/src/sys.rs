//! Safe wrappers for the system calls and instructions that `rustix` lacks.

#[cfg(all(target_os = "linux", feature = "probe"))]
pub(crate) mod probe;
#[cfg(target_os = "linux")]
pub(crate) mod tls;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::ptr;

use rustix::mm::{MapFlags, MsyncFlags, ProtFlags, mmap, munmap};

use crate::seccomp::OptionalCall;

/// The page counts that `cachestat` returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[non_exhaustive]
pub struct CacheStat {
    /// Pages in the cache.
    pub cached: u64,
    /// Pages waiting for writeback.
    pub dirty: u64,
    /// Pages under writeback.
    pub writeback: u64,
    /// Pages evicted from the cache.
    pub evicted: u64,
    /// Evicted pages whose reuse would indicate memory pressure.
    pub recently_evicted: u64,
}

/// Starts loading the first KiB of `bytes` into the CPU cache. Does nothing except on x86-64.
#[inline]
pub fn prefetch(bytes: &[u8]) {
    // The hardware continues from there.
    #[cfg(target_arch = "x86_64")]
    for line in bytes.chunks(64).take(16) {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 CPU has SSE, and a prefetch has no visible effect.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(line.as_ptr().cast()) };
    }
    let _ = bytes;
}

/// The byte range passed to `cachestat`. A length of 0 extends to the end of the file.
#[repr(C)]
#[cfg(target_os = "linux")]
struct CacheStatRange {
    position: u64,
    len: u64,
}

/// The system call number of `cachestat` (Linux 6.5) on architectures with unified numbering.
#[cfg(target_os = "linux")]
const CACHESTAT: Option<libc::c_long> =
    if cfg!(any(target_arch = "x86_64", target_arch = "aarch64", target_arch = "riscv64")) {
        Some(451)
    } else {
        None
    };

/// Counts the pages of a range that are in memory.
///
/// # Errors
///
/// `Unsupported` (`ENOSYS`) before Linux 6.5, `EOPNOTSUPP` on hugetlbfs, `PermissionDenied` for a
/// file that the caller neither owns nor may write to.
#[cfg(target_os = "linux")]
pub(crate) fn cachestat(file: &File, position: u64, len: u64) -> io::Result<CacheStat> {
    let number = CACHESTAT.filter(|_| OptionalCall::Cachestat.is_allowed());
    let number = number.ok_or(io::ErrorKind::Unsupported)?;
    let range = CacheStatRange { position, len };
    let mut stat = CacheStat::default();
    let no_flags: libc::c_uint = 0;
    // SAFETY: the descriptor is open while `file` is borrowed; the kernel reads `range` and writes
    // `stat`, which have its layout, live until the call returns, and may hold any bits.
    let status = unsafe {
        libc::syscall(number, file.as_raw_fd(), &raw const range, &raw mut stat, no_flags)
    };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(stat) }
}

/// Sets the lowest bit of one byte in `resident` for each cached page, starting at `position`.
///
/// `position` must be page-aligned.
///
/// # Errors
///
/// Returns the error from `mmap` or `mincore`, or `Unsupported` under a seccomp filter, unless the
/// host has [allowed](OptionalCall::allow) the call.
pub fn mincore(file: &File, position: u64, resident: &mut [u8]) -> io::Result<()> {
    OptionalCall::Mincore.check()?;
    let len = resident.len().checked_mul(rustix::param::page_size());
    let len = len.filter(|len| *len > 0).ok_or(io::ErrorKind::InvalidInput)?;
    with_mapping(file, position, len, |map| resident_pages(map, resident))
}

/// Returns whether `memory`, usually part of a file mapping, is known to be readable without a disk
/// wait.
#[must_use]
pub fn is_memory_resident<T>(memory: &[T]) -> bool {
    let page = rustix::param::page_size();
    let start = memory.as_ptr().cast::<libc::c_void>().cast_mut();
    let skipped = start.addr() % page;
    let len = skipped + size_of_val(memory);
    let mut resident = vec![0_u8; len.div_ceil(page)];
    let start = start.wrapping_byte_sub(skipped);
    let is_known =
        OptionalCall::Mincore.is_allowed() && resident_pages(start, &mut resident).is_ok();
    memory.is_empty() || (is_known && resident.iter().all(|page| page & 1 == 1))
}

/// Calls `mincore` for as many pages as `resident` has bytes. The call must be allowed.
fn resident_pages(start: *mut libc::c_void, resident: &mut [u8]) -> io::Result<()> {
    let len = resident.len() * rustix::param::page_size();
    // SAFETY: the kernel does not access the range, and `resident` has a byte for each page of it.
    let status = unsafe { libc::mincore(start, len, resident.as_mut_ptr().cast()) };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Returns whether the calling thread may have a seccomp filter.
pub(crate) fn is_filtered() -> bool {
    #[cfg(target_os = "linux")]
    // SAFETY: this request has no arguments and changes nothing.
    match unsafe { libc::prctl(libc::PR_GET_SECCOMP) } {
        // A kernel without seccomp returns `EINVAL`. Any other error comes from a filter.
        ..0 => io::Error::last_os_error().raw_os_error() != Some(libc::EINVAL),
        mode => mode > 0,
    }
    #[cfg(not(target_os = "linux"))]
    false
}

/// Returns the bytes that this thread has read from storage, or 0 if they are not counted.
#[cfg(target_os = "linux")]
pub(crate) fn thread_read_bytes() -> u64 {
    // SAFETY: `rusage` consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` is valid for a write.
    unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
    u64::try_from(usage.ru_inblock).unwrap_or(0) * 512
}

/// Writes back the modified pages of a range that starts at a page boundary. All shared mappings
/// of a file use the same pages, so a temporary one covers them.
pub(crate) fn msync(file: &File, bytes: std::ops::Range<u64>) -> io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    let len = usize::try_from(bytes.end - bytes.start).map_err(io::Error::other)?;
    with_mapping(file, bytes.start, len, |map| {
        // SAFETY: `map` is a mapping of `len` bytes.
        let synced = unsafe { rustix::mm::msync(map, len, MsyncFlags::SYNC) };
        synced.map_err(|errno| crate::shortage::failed_sync(errno.into()))
    })
}

/// Reads the pages of a range that starts at a page boundary, by faulting them into a temporary
/// mapping. Fails before Linux 5.14, and where an access would raise `SIGBUS`.
#[cfg(target_os = "linux")]
pub(crate) fn fault_in(file: &File, bytes: std::ops::Range<u64>) -> io::Result<()> {
    use rustix::mm::{Advice, madvise};

    let len = usize::try_from(bytes.end.saturating_sub(bytes.start)).map_err(io::Error::other)?;
    with_mapping(file, bytes.start, len, |map| {
        // By default, a fault reads single pages, and also those before it.
        [Advice::Sequential, Advice::LinuxPopulateRead].into_iter().try_for_each(|advice| {
            // SAFETY: `map` is a mapping of `len` bytes, and neither advice changes its content.
            Ok(unsafe { madvise(map, len, advice) }?)
        })
    })
}

/// Starts writeback of `len` bytes, or of the rest of the file if `len` is 0. Without a wait flag,
/// the call leaves writeback errors for the next sync to report.
#[cfg(target_os = "linux")]
pub(crate) fn sync_file_range(
    file: &File,
    (position, len): (u64, u64),
    wait_flags: libc::c_uint,
) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WRITE | wait_flags;
    // SAFETY: the descriptor is open while `file` is borrowed, and the call takes no pointers.
    let status = unsafe {
        libc::sync_file_range(file.as_raw_fd(), position.cast_signed(), len.cast_signed(), flags)
    };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Passes the address of a temporary shared mapping to `call`.
fn with_mapping(
    file: &File,
    position: u64,
    len: usize,
    call: impl FnOnce(*mut libc::c_void) -> io::Result<()>,
) -> io::Result<()> {
    // SAFETY: this creates a new mapping at an address that the kernel chooses. It is never
    // dereferenced, so concurrent changes to the file are harmless.
    let map =
        unsafe { mmap(ptr::null_mut(), len, ProtFlags::READ, MapFlags::SHARED, file, position) }?;
    let result = call(map);
    // SAFETY: this is the mapping created above, and it is not used afterwards.
    unsafe { munmap(map, len) }?;
    result
}

/// Sets a socket option whose value is a byte string.
///
/// # Errors
///
/// Returns the error from `setsockopt`.
#[cfg(target_os = "linux")]
pub(crate) fn set_socket_option(
    socket: std::os::fd::BorrowedFd<'_>,
    level: libc::c_int,
    option: libc::c_int,
    value: &[u8],
) -> io::Result<()> {
    let len = libc::socklen_t::try_from(value.len()).map_err(io::Error::other)?;
    // SAFETY: the descriptor is open while `socket` lives, and `value` has `len` bytes, which the
    // kernel reads before the call returns.
    let status =
        unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, value.as_ptr().cast(), len) };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Returns a lock that prevents a write lock on the whole file. `command` is `F_GETLK` or
/// `F_OFD_GETLK`.
pub(crate) fn conflicting_lock(
    file: &File,
    command: libc::c_int,
) -> io::Result<Option<libc::flock>> {
    let lock = lock_command(file, command, libc::F_WRLCK.into(), 0)?;
    Ok((i64::from(lock.l_type) != i64::from(libc::F_UNLCK)).then_some(lock))
}

/// Sets an open file description lock of type `kind` on the first `len` bytes, without blocking.
#[cfg(target_os = "linux")]
pub(crate) fn set_description_lock(file: &File, kind: libc::c_int, len: i64) -> io::Result<()> {
    lock_command(file, libc::F_OFD_SETLK, kind.into(), len).map(drop)
}

/// Runs an `fcntl` command whose argument is a `flock`. A `len` of 0 selects the whole file.
#[expect(clippy::useless_conversion, reason = "`off_t` has 32 bits on some targets")]
fn lock_command(file: &File, command: libc::c_int, kind: i64, len: i64) -> io::Result<libc::flock> {
    // SAFETY: `flock` holds only integers. All zeros selects the whole file.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = kind.try_into().map_err(io::Error::other)?;
    lock.l_len = len.try_into().unwrap_or(0);
    // SAFETY: the descriptor is open while `file` is borrowed, and `lock` outlives the call. Every
    // caller passes a command that takes a `flock`.
    if unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(lock)
}
