//! Reads that treat uncached data differently.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;

use alluvium_platform::blocking;
use alluvium_platform::cache::{Advice, advise, has_all_pages, try_read_cached};

use super::{len_u64, read_at};
use crate::page_cache::is_resident_by_mincore;

/// Bounds the read-ahead that an index entry, which may be wrong, can cause.
const MAX_EXTENT_BYTES: u32 = 1 << 20;

/// Reads cached data directly. Otherwise starts reading `extent` bytes at `position`, and waits
/// through [`blocking::run`].
pub(super) fn read_cached_or(
    file: &File,
    buffer: &mut [u8],
    position: u64,
    extent: u32,
) -> io::Result<usize> {
    read_cached(file, buffer, position).unwrap_or_else(|| {
        blocking::run(|| {
            if let Some(len) = NonZeroU64::new(extent.min(MAX_EXTENT_BYTES).into()) {
                drop(advise(file, position, Some(len), Advice::WillNeed));
            }
            read_at(file, buffer, position)
        })
    })
}

/// Reads the data, or returns `None` if that may wait for the disk.
fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> Option<io::Result<usize>> {
    let len = len_u64(buffer.len());
    // A miss of `try_read_cached` can wait for the device's queue, so a runtime thread asks first.
    let has_pages = if blocking::has_handler() { has_all_pages(file, position, len) } else { None };
    if has_pages == Some(false) {
        return None;
    }
    let is_resident =
        || is_resident_by_mincore(file, &(position..position.saturating_add(len))).unwrap_or(false);
    match try_read_cached(file, buffer, position) {
        // Linux 5.9 and 5.10 can return 0 before the end of the file.
        Some(Ok(count @ 1..)) => Some(Ok(count)),
        None if !blocking::has_handler() || has_pages.unwrap_or_else(is_resident) => {
            Some(read_at(file, buffer, position))
        }
        _ => None,
    }
}
