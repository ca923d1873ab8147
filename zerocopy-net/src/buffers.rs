//! A process-wide buffer pool for the copying path. Idle connections hold no buffer.

use std::fmt;
use std::mem;
use std::ops::Range;
use std::sync::Mutex;

use crate::lock;
use crate::metrics::Counters;
use crate::response::len_u64;

/// The buffer size: large enough to need few system calls, small enough for the CPU cache.
const BUFFER_BYTES: usize = 128 * 1024;

/// The maximum number of idle buffers in the pool.
const MAX_IDLE: usize = 16;

static UNUSED: Mutex<Vec<Box<[u8]>>> = Mutex::new(Vec::new());

/// Why file data is in a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Copying {
    /// `sendfile` cannot be used.
    Fallback,
    /// Small slices share one write, which is cheaper than `sendfile`.
    Coalesced,
}

/// A pooled buffer and its unsent range.
pub(crate) struct Staged {
    buffer: Box<[u8]>,
    range: Range<usize>,
    why: Copying,
    /// The bytes from files that are not counted yet. They count as the first in the range.
    file_bytes: usize,
}

impl Staged {
    /// Takes an empty buffer from the pool.
    pub(crate) fn new(why: Copying) -> Self {
        let taken = lock(&UNUSED).pop();
        let buffer = taken.unwrap_or_else(|| vec![0; BUFFER_BYTES].into_boxed_slice());
        Self { buffer, range: 0..0, why, file_bytes: 0 }
    }

    /// Appends the file data that `read` writes to the free space, and returns its length.
    pub(crate) fn read<E>(
        &mut self,
        read: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<usize, E> {
        let count = read(&mut self.buffer[self.range.end..])?;
        self.range.end += count;
        self.file_bytes += count;
        Ok(count)
    }

    /// Appends in-memory bytes, and returns whether they fit.
    pub(crate) fn try_push(&mut self, bytes: &[u8]) -> bool {
        let Some(room) = self.buffer[self.range.end..].get_mut(..bytes.len()) else { return false };
        room.copy_from_slice(bytes);
        self.range.end += bytes.len();
        true
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.range.end == BUFFER_BYTES
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.range.clone()]
    }

    /// Consumes and counts `count` sent bytes.
    pub(crate) fn advance(&mut self, count: usize, counters: &Counters) {
        self.range.start = self.range.start.saturating_add(count).min(self.range.end);
        let from_files = count.min(self.file_bytes);
        self.file_bytes -= from_files;
        let counter = match self.why {
            Copying::Fallback => &counters.copied,
            Copying::Coalesced => &counters.coalesced,
        };
        counter.increment(len_u64(from_files));
        counters.inline.increment(len_u64(count - from_files));
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let mut unused = lock(&UNUSED);
        if unused.len() < MAX_IDLE {
            unused.push(mem::take(&mut self.buffer));
        }
    }
}

impl fmt::Debug for Staged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Staged").field("range", &self.range).finish_non_exhaustive()
    }
}
