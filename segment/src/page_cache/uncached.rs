//! I/O that does not populate the page cache: `RWF_DONTCACHE` (Linux 6.14), with a fallback.

use std::fs::File;
use std::io;

use alluvium_platform::cache::{try_read_uncached, try_write_uncached};
use rustix::io::{pread, pwrite, retry_on_intr};

use super::{drop_pages, is_resident, residency};

/// Reads into `buffer` at `position` without populating the page cache.
///
/// Returns the number of bytes read, which is 0 at the end of the file.
///
/// Without `RWF_DONTCACHE`, the pages that were not cached before are evicted after the read. If
/// the kernel does not reveal which those are, nothing is evicted.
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
    let before = match is_resident(file, bytes.clone()) {
        Ok(false) => residency(file, bytes).ok(),
        _ => None,
    };
    let read = retry_on_intr(|| pread(file, &mut *buffer, position))?;
    let Some(before) = before else { return Ok(read) };
    let (mut from, page_bytes) = (position / before.page_bytes, before.page_bytes);
    let end = from + before.page_count;
    for cached in before.resident.into_iter().chain(std::iter::once(end..end)) {
        if from < cached.start {
            drop_pages(file, &(from * page_bytes..cached.start * page_bytes))?;
        }
        from = cached.end;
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
