//! A read buffer that slides over a log file.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use super::to_usize;
use crate::error::{IoOp, SegmentError};
use crate::io::Io;
use crate::truncations::Truncations;

/// The read size. A block stays in the CPU cache between the read and the CRC.
pub(super) const BLOCK_BYTES: usize = 256 << 10;

const CACHE_LINE_BYTES: usize = 64;

/// The byte range of a file that is being read.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) io: Io,
    pub(super) file: Arc<File>,
    pub(super) path: PathBuf,
    /// The file position that all other positions are relative to.
    pub(super) origin: u64,
    pub(super) end: u32,
    pub(super) uncached: bool,
    /// The segment's truncations, and their number when the walk started.
    pub(super) truncations: Option<(Arc<Truncations>, u32)>,
}

impl Source {
    /// Fills `buffer` from `position`, unless the file ends first. Returns the bytes read.
    pub(super) fn read(&self, buffer: &mut [u8], position: u32) -> Result<usize, SegmentError> {
        let path = || self.path.clone();
        let from = self.origin.saturating_add(position.into());
        let read = if self.uncached {
            self.io.read_full_uncached(&self.file, &path, buffer, from)
        } else {
            self.io.read_full(&self.file, &path, buffer, from)
        };
        let end = position.saturating_add(u32::try_from(buffer.len()).unwrap_or(u32::MAX));
        if self.truncations.as_ref().is_some_and(|(all, seen)| all.affect(*seen, end)) {
            return Err(SegmentError::Truncated { path: path() });
        }
        read.map_err(|source| SegmentError::io(IoOp::Read, &*self.path, position, source))
    }

    /// Returns a position from which the range has only zeros, at least `from`.
    pub(super) fn end_of_data(&self, from: u32) -> u32 {
        let range = self.origin + u64::from(from)..self.origin + u64::from(self.end);
        let end = alluvium_platform::file::end_of_data(&self.file, range);
        u32::try_from(end - self.origin).unwrap_or(self.end)
    }

    /// Returns the number of bytes from `position` to the end of the range.
    #[inline]
    pub(super) fn left(&self, position: u32) -> usize {
        to_usize(self.end.saturating_sub(position))
    }
}

/// A buffered positional reader, optimized for ascending positions.
#[derive(Debug, Default)]
pub(super) struct Window {
    buffer: Vec<u8>,
    /// The index of the first buffered byte.
    head: usize,
    /// The position of the first buffered byte.
    start: u32,
    filled: usize,
}

impl Window {
    pub(super) const fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Returns `len` bytes at `position`, or fewer at the end. Reads at least `block` on a miss.
    #[inline]
    pub(super) fn bytes(
        &mut self,
        source: &Source,
        position: u32,
        len: usize,
        block: usize,
    ) -> Result<&[u8], SegmentError> {
        let len = len.min(source.left(position));
        let index = position.checked_sub(self.start).map_or(usize::MAX, to_usize);
        if index.saturating_add(len) <= self.filled {
            return Ok(&self.buffer[self.head + index..][..len]);
        }
        let kept = self.filled.saturating_sub(index);
        self.slide(source, position, kept, len.max(kept + block))?;
        Ok(&self.buffer[self.head..][..len.min(self.filled)])
    }

    /// Computes a checksum of `len` bytes block by block. Returns `None` if the file ends first.
    #[inline]
    pub(super) fn checksum(
        &mut self,
        source: &Source,
        (mut position, mut len): (u32, usize),
        append: impl Fn(u32, &[u8]) -> u32,
    ) -> Result<Option<u32>, SegmentError> {
        let mut crc = 0;
        while len > 0 {
            let part = self.bytes(source, position, len.min(BLOCK_BYTES), BLOCK_BYTES)?;
            if part.is_empty() {
                return Ok(None);
            }
            crc = append(crc, part);
            len -= part.len();
            position += u32::try_from(part.len()).unwrap_or(0);
        }
        Ok(Some(crc))
    }

    /// Moves the buffer to `position`, where its last `kept` bytes start, and fills it to `len`.
    fn slide(
        &mut self,
        source: &Source,
        position: u32,
        kept: usize,
        len: usize,
    ) -> Result<(), SegmentError> {
        let len = len.min(source.left(position));
        let slack = if len < BLOCK_BYTES { 0 } else { CACHE_LINE_BYTES - 1 };
        if self.buffer.is_empty() {
            // Every `resync` starts a window, and `resize` fills byte by byte in debug builds.
            self.buffer = vec![0; len + slack];
        } else if self.buffer.len() < len + slack {
            self.buffer.resize(len + slack, 0);
        }
        // The kernel copies slowly to an address that is just past that of the source in its page.
        let wanted = usize::try_from(source.origin).unwrap_or(0).wrapping_add(to_usize(position));
        let head = wanted.wrapping_sub(self.buffer.as_ptr().addr()) & slack;
        let end = self.head + self.filled;
        self.buffer.copy_within(end - kept..end, head);
        (self.head, self.start, self.filled) = (head, position, kept);
        let from = position + u32::try_from(kept).unwrap_or(0);
        self.filled += source.read(&mut self.buffer[head + kept..head + len], from)?;
        Ok(())
    }
}
