//! Read-ahead and drop-behind for sequential log readers.

use std::fs::File;
use std::ops::Range;
use std::sync::{Arc, Weak};

use alluvium_platform::blocking;
use alluvium_platform::cache::read_may_block;
use alluvium_segment::page_cache;
use tracing::debug;

use crate::file_slice::FileSlice;

/// The number of consecutive in-order slices after which a reader counts as sequential.
const IN_ORDER: u32 = 2;

/// The read-ahead distance.
const AHEAD_BYTES: u64 = 4 * 1024 * 1024;

/// Detects sequential fetches from one log and asks the kernel to prefetch uncached pages.
///
/// It only issues hints, so it never affects correctness. Keep one per connection and partition.
///
/// # Examples
///
/// ```
/// use alluvium_zerocopy_net::{FileSlice, ReadAhead};
///
/// # let file = std::sync::Arc::new(tempfile::tempfile()?);
/// # file.set_len(4096)?;
/// let mut read_ahead = ReadAhead::new();
/// for position in [0, 1024, 2048] {
///     read_ahead.note(&FileSlice::new(file.clone(), position, 1024));
/// }
/// assert!(read_ahead.is_in_order());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
pub struct ReadAhead {
    file: Weak<File>,
    /// The previous slice. The next may overlap it, because a fetch often ends inside a batch that
    /// the consumer then requests again.
    last: Range<u64>,
    in_order: u32,
    /// The position up to which pages have been checked and, if uncached, prefetched.
    checked_until: u64,
    /// The range that this reader prefetched into the cache.
    prefetched: Range<u64>,
    drops_behind: bool,
}

impl ReadAhead {
    /// Creates the state for a new reader, with drop-behind disabled.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Enables drop-behind, which evicts prefetched pages once the reader has passed them.
    ///
    /// This keeps a consumer that catches up on a large log from evicting other readers' pages.
    #[must_use]
    pub const fn dropping_behind(mut self) -> Self {
        self.drops_behind = true;
        self
    }

    /// Records that `slice` is about to be sent. Empty slices are ignored.
    ///
    /// Cost: a few system calls per 2 MiB. They do not wait for file data, but may wait for file
    /// system metadata, so the hints go through [`blocking::run`].
    pub fn note(&mut self, slice: &FileSlice) {
        if slice.is_empty() {
            return;
        }
        let is_same = self.file.as_ptr() == Arc::as_ptr(slice.file());
        let follows = if is_same {
            self.last.start < slice.position() && slice.position() <= self.last.end
        } else {
            slice.position() == 0
        };
        self.in_order = if follows { self.in_order.saturating_add(1) } else { 0 };
        if !is_same || !follows {
            self.evict_prefetched(u64::MAX);
            self.file = Arc::downgrade(slice.file());
            self.checked_until = slice.position();
            self.prefetched = 0..0;
        }
        self.last = slice.position()..slice.position().saturating_add(slice.len());
        if self.in_order >= IN_ORDER {
            self.prefetch(slice);
            self.evict_prefetched(slice.position());
        }
    }

    /// Returns whether the recent slices were sequential.
    #[must_use]
    pub const fn is_in_order(&self) -> bool {
        self.in_order >= IN_ORDER
    }

    /// Prefetches past the slice once half of the read-ahead distance has been consumed.
    fn prefetch(&mut self, slice: &FileSlice) {
        if self.checked_until > self.last.end.saturating_add(AHEAD_BYTES / 2) {
            return;
        }
        let file_end = slice.file().metadata().map_or(0, |metadata| metadata.len());
        let end = self.last.end.saturating_add(AHEAD_BYTES).min(file_end);
        let bytes = self.checked_until.max(slice.position())..end;
        self.checked_until = end.max(self.checked_until);
        if bytes.is_empty() || is_cached(slice.file(), &bytes) {
            return;
        }
        let asked = blocking::run(|| {
            page_cache::is_sequential(slice.file())
                .and_then(|()| page_cache::will_need(slice.file(), &bytes))
        });
        if let Err(error) = asked {
            debug!(%error, "posix_fadvise failed");
        }
        let from =
            if self.prefetched.end == bytes.start { self.prefetched.start } else { bytes.start };
        self.prefetched = from..bytes.end;
    }

    /// Evicts the prefetched pages before `position`.
    fn evict_prefetched(&mut self, position: u64) {
        let behind = self.prefetched.start..self.prefetched.end.min(position);
        // Evict in batches, because a call per slice costs more than it saves.
        let is_due = position == u64::MAX || behind.end >= behind.start + AHEAD_BYTES / 4;
        if !self.drops_behind || behind.is_empty() || !is_due {
            return;
        }
        if let Some(file) = self.file.upgrade()
            && let Err(error) = blocking::run(|| page_cache::drop_pages(&file, &behind))
        {
            debug!(%error, "posix_fadvise failed");
        }
        self.prefetched.start = behind.end;
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.evict_prefetched(u64::MAX);
    }
}

/// Returns whether a byte range is cached.
///
/// The query needs ownership or write access, and a seccomp filter can forbid it. The first and the
/// last byte then decide.
pub(crate) fn is_cached(file: &File, bytes: &Range<u64>) -> bool {
    page_cache::is_resident(file, bytes.clone()).unwrap_or_else(|_denied| {
        !read_may_block(file, bytes.start) && !read_may_block(file, bytes.end - 1)
    })
}
