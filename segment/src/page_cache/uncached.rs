//! I/O that does not populate the page cache: `RWF_DONTCACHE` (Linux 6.14), with a fallback.

use std::fs::File;
use std::io;

use alluvium_platform::cache::{try_read_uncached, try_write_uncached};
use rustix::io::{pread, pwrite, retry_on_intr};

use super::{drop_pages, is_resident};

/// Reads into `buffer` at `position` without populating the page cache.
///
/// Returns the number of bytes read, which is 0 at the end of the file.
///
/// Without `RWF_DONTCACHE`, the range is evicted after the read unless it was fully cached before.
/// This may evict pages that another reader uses.
///
/// # Errors
///
/// Returns the operating system's error. Interrupted calls are retried.
pub fn read_uncached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    if let Some(read) = try_read_uncached(file, buffer, position) {
        return read;
    }
    let len = u64::try_from(buffer.len()).unwrap_or(u64::MAX);
    let bytes = position..position.saturating_add(len);
    let stays = is_resident(file, bytes.clone()).unwrap_or(false);
    let read = retry_on_intr(|| pread(file, &mut *buffer, position))?;
    if !stays {
        drop_pages(file, &bytes)?;
    }
    Ok(read)
}

/// Writes `bytes` at `position` and starts writeback, after which the pages are evicted.
///
/// Returns the number of bytes written. Without `RWF_DONTCACHE` this is a plain write; sync the
/// file and call [`drop_pages`] for the same effect.
///
/// # Errors
///
/// Returns the operating system's error. Interrupted calls are retried.
pub fn write_uncached(file: &File, bytes: &[u8], position: u64) -> io::Result<usize> {
    try_write_uncached(file, bytes, position)
        .unwrap_or_else(|| Ok(retry_on_intr(|| pwrite(file, bytes, position))?))
}
