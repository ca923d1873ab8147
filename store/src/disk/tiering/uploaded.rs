//! A remote segment, as its key index reads it.

use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use alluvium_key_index::{ReadAt, SegmentStamp};

pub(crate) struct Uploaded {
    pub(crate) base: u64,
    /// The last offset, inclusive.
    pub(crate) last: u64,
    pub(crate) size_bytes: u32,
    /// Includes the ID of the upload.
    pub(crate) stamp: SegmentStamp,
    pub(crate) batches: Arc<dyn ReadAt + Send + Sync>,
}

struct Prefetched<'a> {
    segment: &'a Uploaded,
    start: u64,
    bytes: Vec<u8>,
}

impl Uploaded {
    /// Reads `range` with one request, and returns a reader that serves it from memory.
    pub(crate) fn prefetch(&self, range: Range<u32>) -> io::Result<impl ReadAt + '_> {
        let (start, mut bytes) = (range.start.into(), vec![0; range.len()]);
        if !bytes.is_empty() {
            self.batches.fill_at(&mut bytes, start)?;
        }
        Ok(Prefetched { segment: self, start, bytes })
    }
}

impl ReadAt for Prefetched<'_> {
    fn fill_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        match position.checked_sub(self.start) {
            Some(position) => self.bytes.fill_at(buffer, position),
            None => self.segment.batches.fill_at(buffer, position),
        }
    }
}

impl fmt::Debug for Uploaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Uploaded").field("stamp", &self.stamp).finish_non_exhaustive()
    }
}
