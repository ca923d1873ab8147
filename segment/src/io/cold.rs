//! Reads that treat uncached data differently.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;

use alluvium_platform::blocking;
use alluvium_platform::cache::{Advice, advise, load_unlocked, try_read_cached, try_read_resident};

use super::{len_u64, read_at};
use crate::page_cache::is_resident;

/// Bounds the read-ahead that an index entry, which may be wrong, can cause.
const MAX_EXTENT_BYTES: u32 = 1 << 20;

thread_local! {
    static MISSES: Cell<u64> = const { Cell::new(0) };
}

/// Returns how often this thread has found its data uncached. Only a thread with a
/// [blocking handler](blocking::has_handler) counts every read.
pub(crate) fn misses() -> u64 {
    MISSES.get()
}

/// Reads cached data directly. Otherwise starts reading `extent` bytes at `position`, and waits
/// through [`blocking::run`].
pub(super) fn read_cached_or(
    file: &File,
    buffer: &mut [u8],
    position: u64,
    extent: u32,
) -> io::Result<usize> {
    let bytes = position..position.saturating_add(len_u64(buffer.len()));
    // Only a runtime thread must not wait for the device's queue.
    let try_read = if blocking::has_handler() { try_read_resident } else { try_read_cached };
    let read = try_read(file, buffer, position);
    if matches!(read, Some(Err(_))) {
        MISSES.set(misses().wrapping_add(1));
    }
    match read {
        // Linux 5.9 and 5.10 can return 0 before the end of the file.
        Some(Ok(count @ 1..)) => Ok(count),
        None if !blocking::has_handler() || is_resident(file, bytes.clone()).unwrap_or(false) => {
            read_at(file, buffer, position)
        }
        _ => blocking::run(|| {
            if let Some(len) = NonZeroU64::new(extent.min(MAX_EXTENT_BYTES).into()) {
                drop(advise(file, position, Some(len), Advice::WillNeed));
            }
            load_unlocked(file, bytes);
            read_at(file, buffer, position)
        }),
    }
}
