//! Compares cached bytes with the disk through `O_DIRECT`, which needs no eviction.

use std::fs::File;
use std::io;

use crate::return_on_linux;

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnDisk {
    Equal,
    Different,
    Unknown,
}

/// Compares `cached` with the disk's bytes at `position`, which must be page-aligned.
///
/// `buffer` must be two pages longer than `cached`.
pub(super) fn compare(
    file: &File,
    position: u64,
    cached: &[u8],
    buffer: &mut [u8],
) -> io::Result<OnDisk> {
    return_on_linux!({
        use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

        use crate::sys::thread_read_bytes;

        let page = rustix::param::page_size();
        let aligned = buffer.as_ptr().align_offset(page);
        let stored = &mut buffer[aligned..][..cached.len().next_multiple_of(page)];
        let flags = fcntl_getfl(file)?;
        if fcntl_setfl(file, flags | OFlags::DIRECT).is_err() {
            return Ok(OnDisk::Unknown);
        }
        let before = thread_read_bytes();
        let read = rustix::io::pread(file, &mut *stored, position);
        // Some file systems accept the flag and still read from the cache.
        let is_from_disk = thread_read_bytes().saturating_sub(before) >= cached.len() as u64;
        fcntl_setfl(file, flags)?;
        Ok(match read {
            Ok(len) if len < cached.len() => OnDisk::Unknown,
            Ok(_) if stored[..cached.len()] != *cached => OnDisk::Different,
            Ok(_) if is_from_disk => OnDisk::Equal,
            _ => OnDisk::Unknown,
        })
    });
    Ok(OnDisk::Unknown)
}
