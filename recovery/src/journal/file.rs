//! One file of the journal, which is filled with zeros first so that no write changes metadata.
#![expect(clippy::arithmetic_side_effects, reason = "a file has at most 32 MiB")]
#![expect(clippy::indexing_slicing, reason = "`aligned` sizes the buffer first")]
#![expect(clippy::missing_errors_doc, reason = "each returns the error of its write")]
#![expect(clippy::as_conversions, reason = "a `usize` fits in a `u64`")]

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use alluvium_segment::Io;

use crate::scan::SECTOR_BYTES;
use crate::{FileAction, FileError};

/// The alignment of a direct write, in memory and in the file.
const BLOCK_BYTES: usize = 4096;
/// The most bytes in one write.
const CHUNK_BYTES: usize = 1 << 20;

/// Writes the laps of one file. Only for `alluvium-log`, which decides when a lap is released.
#[derive(Debug)]
pub struct JournalFile {
    io: Io,
    path: PathBuf,
    file: File,
    is_direct: bool,
    len: usize,
    /// The number of bytes in the current lap.
    used: usize,
    /// Starts, after its alignment padding, with the used part of the last block.
    buffer: Vec<u8>,
    first_block: Vec<u8>,
}

impl JournalFile {
    /// Creates a file of `len` zeros. The caller fsyncs the directory.
    pub fn create(io: &Io, path: PathBuf, len: usize) -> Result<Self, FileError> {
        let failed = |error| FileError::io(&path, FileAction::Open, error);
        let buffered = io.open_or_create(&path).map_err(failed)?;
        let direct = io.open_direct(&path).map_err(failed)?;
        let (is_direct, file) = (direct.is_some(), direct.unwrap_or(buffered));
        let (io, buffer, first_block) = (io.clone(), Vec::new(), vec![0; BLOCK_BYTES]);
        let mut created = Self { io, path, file, is_direct, len: 0, used: 0, buffer, first_block };
        created.grow(len)?;
        Ok(created)
    }

    /// Returns the size of the file.
    #[must_use]
    pub const fn size_bytes(&self) -> usize {
        self.len
    }

    /// Extends a file that holds no lap with durable zeros.
    pub fn grow(&mut self, len: usize) -> Result<(), FileError> {
        while self.len < len {
            let count = (len - self.len).min(CHUNK_BYTES);
            self.aligned(0, count).fill(0);
            self.write(count, self.len)?;
            self.len += count;
        }
        Ok(())
    }

    /// Durably appends to the lap. The last block is written again, with the same leading bytes.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            let kept = self.used % BLOCK_BYTES;
            let end = kept + chunk.len();
            let blocks = self.aligned(kept, end.next_multiple_of(BLOCK_BYTES));
            blocks[kept..end].copy_from_slice(chunk);
            blocks[end..].fill(0);
            self.write(end.next_multiple_of(BLOCK_BYTES), self.used - kept)?;
            if self.used < BLOCK_BYTES {
                self.first_block = self.aligned(0, BLOCK_BYTES).to_vec();
            }
            self.aligned(end, end).copy_within(end - end % BLOCK_BYTES.., 0);
            self.used += chunk.len();
        }
        Ok(())
    }

    /// Durably erases the header, which ends the lap. Returns `false` if the file is deleted.
    pub fn release(&mut self) -> Result<bool, FileError> {
        if self.len == 0 {
            return Ok(false);
        }
        self.used = 0;
        self.aligned(0, BLOCK_BYTES).fill(0);
        // Only one sector changes. A torn write must not leave the header without its entries.
        let (start, sector) = (padding(&self.buffer), SECTOR_BYTES as usize);
        self.buffer[start..][sector..BLOCK_BYTES].copy_from_slice(&self.first_block[sector..]);
        self.write(BLOCK_BYTES, 0).map(|()| true)
    }

    /// Records that the caller has deleted the file.
    pub const fn mark_deleted(&mut self) {
        self.len = 0;
    }

    /// Returns `len` aligned bytes of the buffer. The first `kept` ones are unchanged.
    fn aligned(&mut self, kept: usize, len: usize) -> &mut [u8] {
        let start = padding(&self.buffer);
        if self.buffer.len() < start + len {
            let mut larger = vec![0; len.next_power_of_two() + BLOCK_BYTES];
            let (old, new) = (self.buffer.get(start..start + kept), padding(&larger));
            larger[new..new + kept].copy_from_slice(old.unwrap_or_default());
            self.buffer = larger;
        }
        let start = padding(&self.buffer);
        &mut self.buffer[start..start + len]
    }

    /// Durably writes the first `len` aligned bytes of the buffer.
    fn write(&mut self, len: usize, position: usize) -> Result<(), FileError> {
        let (io, path) = (&self.io, &self.path);
        let (bytes, position) = (&self.buffer[padding(&self.buffer)..][..len], position as u64);
        let failed = |action| move |error: io::Error| FileError::io(path, action, error);
        if self.is_direct {
            match io.write_direct(&self.file, path, bytes, position) {
                // The file system accepts the flag, but needs a larger alignment.
                Err(error) if error.kind() == ErrorKind::InvalidInput => {}
                written => return written.map_err(failed(FileAction::Write)),
            }
            self.file = io.open(path, true).map_err(failed(FileAction::Open))?;
            self.is_direct = false;
        }
        let named = || path.clone();
        io.write_all(&self.file, &named, bytes, position).map_err(failed(FileAction::Write))?;
        io.sync(&self.file, &named).map_err(failed(FileAction::Sync))
    }
}

/// Returns the number of bytes before the first aligned address.
fn padding(buffer: &[u8]) -> usize {
    buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES
}
