//! Asks the kernel whether reading a non-empty file range would wait for the disk.
//!
//! The page cache queries need ownership or write access, and a seccomp filter can forbid them. An
//! `RWF_NOWAIT` read then serves as a probe. A miss submits a disk read, which sleeps if the
//! device's queue is full, so only the next window to send is probed.

use std::fs::File;
use std::ops::Range;

use alluvium_platform::blocking;
use alluvium_platform::cache::{page_bytes, stat, try_read_cached, try_read_resident};
use alluvium_segment::page_cache;

/// Returns whether a range can be read without waiting, or `None` if the kernel does not tell.
pub(crate) fn is_cached(file: &File, bytes: &Range<u64>) -> Option<bool> {
    if let Some(stat) = stat(file, bytes.start, bytes.end - bytes.start) {
        // `cachestat` also counts the pages that are still being read, and ignores the inode lock.
        let is_loaded = || has_byte(file, bytes.end - 1) != Some(false);
        return Some(stat.cached >= pages(bytes) && is_loaded());
    }
    let by_ends = || Some(has_byte(file, bytes.start)? && has_byte(file, bytes.end - 1)?);
    page_cache::is_resident(file, bytes.clone()).ok().or_else(by_ends)
}

/// Returns whether one cheap query or probe shows that part of a range is uncached.
pub(crate) fn looks_cold(file: &File, bytes: &Range<u64>) -> bool {
    has_pages_by_count(file, bytes).or_else(|| has_byte(file, bytes.end - 1)) == Some(false)
}

/// Returns whether a query shows that every page is cached or being read. Submits no read.
pub(crate) fn has_pages(file: &File, bytes: Range<u64>) -> bool {
    page_cache::is_resident(file, bytes).unwrap_or(false)
}

/// Like [`has_pages`], but only with the cheap `cachestat`.
pub(crate) fn has_pages_by_count(file: &File, bytes: &Range<u64>) -> Option<bool> {
    stat(file, bytes.start, bytes.end - bytes.start).map(|it| it.cached >= pages(bytes))
}

/// Runs `read` on data that was found cached, through [`blocking::run`] if it would wait now.
///
/// On XFS, even a cached read takes the inode lock, which a stalled writer holds.
pub(crate) fn read_checked<T>(file: &File, position: u64, read: impl FnOnce() -> T) -> T {
    let waits = blocking::has_handler()
        && try_read_resident(file, &mut [0], position).is_some_and(|read| read.is_err());
    if waits { blocking::run(read) } else { read() }
}

fn has_byte(file: &File, position: u64) -> Option<bool> {
    try_read_cached(file, &mut [0], position).map(|read| read.is_ok())
}

fn pages(bytes: &Range<u64>) -> u64 {
    bytes.end.div_ceil(page_bytes()) - bytes.start / page_bytes()
}
