//! Detects and loads cold file ranges, whose pages are not in the page cache.

use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use alluvium_platform::cache::{page_bytes, stat, try_read_cached};
use alluvium_segment::page_cache;

use crate::buffers::Staged;
use crate::file_slice::FileSlice;
use crate::read_ahead::is_cached;
use crate::response::len_u64;

/// The number of bytes checked, and loaded if necessary, at a time.
const WINDOW_BYTES: u64 = 1024 * 1024;

/// The first [`WINDOW_BYTES`] of a slice.
#[derive(Clone, Debug)]
pub(crate) struct Window(FileSlice);

impl Window {
    pub(crate) fn at_start_of(slice: &FileSlice) -> Self {
        let len = slice.len().min(WINDOW_BYTES);
        Self(FileSlice::new(slice.file().clone(), slice.position(), len))
    }

    /// Returns the position after the window.
    pub(crate) const fn end(&self) -> u64 {
        self.0.position().saturating_add(self.0.len())
    }

    const fn bytes(&self) -> Range<u64> {
        self.0.position()..self.end()
    }

    /// Returns whether the window is fully cached.
    pub(crate) fn is_resident(&self) -> bool {
        if let Some(stat) = stat(self.0.file(), self.0.position(), self.0.len()) {
            let pages = self.end().div_ceil(page_bytes()) - self.0.position() / page_bytes();
            return stat.cached >= pages && (stat.dirty >= pages || !self.is_loading());
        }
        is_cached(self.0.file(), &self.bytes())
    }

    /// Returns whether read-ahead is still loading the last page. `cachestat` counts it as cached.
    fn is_loading(&self) -> bool {
        matches!(try_read_cached(self.0.file(), &mut [0], self.end() - 1), Some(Err(_)))
    }

    /// Reads the window into the page cache, blocking on the disk.
    pub(crate) fn warm(&self) {
        // Errors are ignored here. The send encounters them again and reports them.
        let _best_effort = page_cache::will_need(self.0.file(), &self.bytes());
        let mut position = self.0.position();
        while position < self.end() {
            let read = Staged::fill(|buffer| self.0.file().read_at(buffer, position));
            match read {
                Ok(Some(staged)) => {
                    position = position.saturating_add(len_u64(staged.bytes().len()));
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(None) | Err(_) => return,
            }
        }
    }
}
