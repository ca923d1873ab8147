//! I/O that does not populate the page cache: `RWF_DONTCACHE` (Linux 6.14), with a fallback.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::{Errno, ReadWriteFlags, preadv2, pwritev2};

use super::{drop_pages, is_resident};

/// `RWF_DONTCACHE`: evicts the pages that the call loads, and keeps those already cached.
const DONT_CACHE: ReadWriteFlags = ReadWriteFlags::from_bits_retain(0x80);

/// Set once the kernel or any file system rejects the flag.
static REFUSED: AtomicBool = AtomicBool::new(false);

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
    while !REFUSED.load(Ordering::Relaxed) {
        match preadv2(file, &mut [IoSliceMut::new(buffer)], position, DONT_CACHE) {
            Err(Errno::INTR) => {}
            Err(errno) if is_refusal(errno) => REFUSED.store(true, Ordering::Relaxed),
            read => return Ok(read?),
        }
    }
    let len = u64::try_from(buffer.len()).unwrap_or(u64::MAX);
    let bytes = position..position.saturating_add(len);
    let stays = is_resident(file, bytes.clone()).unwrap_or(false);
    let read = loop {
        match preadv2(file, &mut [IoSliceMut::new(buffer)], position, ReadWriteFlags::empty()) {
            Err(Errno::INTR) => {}
            read => break read?,
        }
    };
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
/// Returns the error from `pwritev2`. Interrupted calls are retried.
pub fn write_uncached(file: &File, bytes: &[u8], position: u64) -> io::Result<usize> {
    loop {
        let refused = REFUSED.load(Ordering::Relaxed);
        let flags = if refused { ReadWriteFlags::empty() } else { DONT_CACHE };
        match pwritev2(file, &[IoSlice::new(bytes)], position, flags) {
            Err(Errno::INTR) => {}
            Err(errno) if !refused && is_refusal(errno) => REFUSED.store(true, Ordering::Relaxed),
            written => return Ok(written?),
        }
    }
}

fn is_refusal(errno: Errno) -> bool {
    matches!(errno, Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL)
}
