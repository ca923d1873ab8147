//! One file of the journal, which is filled with zeros first so that no write changes metadata.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::Io;

use crate::values::error::Result;

/// The alignment of a direct write, in memory and in the file.
const BLOCK_BYTES: usize = 4096;
/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// The most bytes in one write.
const CHUNK_BYTES: usize = 1 << 20;

/// Writes the laps of one file.
#[derive(Debug)]
pub(super) struct JournalFile {
    io: Io,
    path: PathBuf,
    file: File,
    is_direct: bool,
    len: usize,
    /// The number of bytes in the current lap.
    used: usize,
    /// The number of bytes that any lap has used since the file was last all zeros.
    written: usize,
    /// Starts, after its alignment padding, with the used part of the last block.
    buffer: Vec<u8>,
    /// The content of the file's first block, which a release writes again.
    first_block: Vec<u8>,
}

impl JournalFile {
    /// Creates a file of `len` zeros. The caller fsyncs the directory.
    pub(super) fn create(io: &Io, path: PathBuf, len: usize) -> Result<Self, FileError> {
        let failed = |error| FileError::io(&path, FileAction::Open, error);
        let buffered = io.open_or_create(&path).map_err(failed)?;
        let direct = io.open_direct(&path).map_err(failed)?;
        let (is_direct, file) = (direct.is_some(), direct.unwrap_or(buffered));
        let (io, buffer, first_block) = (io.clone(), Vec::new(), vec![0; BLOCK_BYTES]);
        let mut created =
            Self { io, path, file, is_direct, len: 0, used: 0, written: 0, buffer, first_block };
        created.grow(len)?;
        Ok(created)
    }

    /// Returns the size of the file.
    pub(super) const fn size_bytes(&self) -> usize {
        self.len
    }

    /// Extends a file that holds no lap with durable zeros.
    pub(super) fn grow(&mut self, len: usize) -> Result<(), FileError> {
        while self.len < len {
            let count = (len - self.len).min(CHUNK_BYTES);
            self.aligned(0, count).fill(0);
            self.write(count, self.len)?;
            self.len += count;
        }
        Ok(())
    }

    /// Durably appends to the lap. The last block is written again, with the same leading bytes.
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            let kept = self.used % BLOCK_BYTES;
            let end = kept + chunk.len();
            self.written = self.written.max(self.used + chunk.len());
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
    pub(super) fn release(&mut self) -> Result<bool, FileError> {
        if self.len == 0 {
            return Ok(false);
        }
        self.used = 0;
        self.aligned(0, BLOCK_BYTES).fill(0);
        // Only one sector changes. A torn write must not leave the header without its entries.
        let (start, sector) = (padding(&self.buffer), SECTOR_BYTES);
        self.buffer[start..][sector..BLOCK_BYTES].copy_from_slice(&self.first_block[sector..]);
        self.write(BLOCK_BYTES, 0).map(|()| true)
    }

    /// Overwrites the entries of the released laps with zeros.
    pub(super) fn clear(&mut self) -> Result<(), FileError> {
        debug_assert_eq!(self.used, 0, "the file holds a lap");
        let end = self.written.next_multiple_of(BLOCK_BYTES).min(self.len);
        for position in (0..end).step_by(CHUNK_BYTES) {
            let count = (end - position).min(CHUNK_BYTES);
            self.aligned(0, count).fill(0);
            self.write(count, position)?;
        }
        self.first_block.fill(0);
        self.written = 0;
        Ok(())
    }

    /// Records that the caller has deleted the file.
    pub(super) const fn mark_deleted(&mut self) {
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

#[cfg(test)]
mod tests {
    use std::fs;

    use alluvium_recovery::journal::{Entry, Lap, header};

    use super::*;

    #[test]
    fn a_torn_release_leaves_the_whole_lap_or_none() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let mut file = JournalFile::create(&Io::new(), path.clone(), 16 << 10).unwrap();
        for (first, count) in [(100, 9), (109, 3)] {
            let mut write = header(first).to_vec();
            for sequence in (first..).take(count) {
                Entry::new_log("log-0", &[7; 700]).encode(sequence, 0, &mut write);
                file.append(&write).unwrap();
                write.clear();
            }
            let before = fs::read(&path).unwrap();
            assert!(file.release().unwrap());
            let after = fs::read(&path).unwrap();
            for written in 0..=u8::MAX {
                let mut torn = before.clone();
                for at in (0..8).filter(|sector| written & (1 << sector) != 0).map(|it| it * 512) {
                    torn[at..at + 512].copy_from_slice(&after[at..at + 512]);
                }
                let lap = Lap::parse(&torn).unwrap().map(|lap| (lap.entries.len(), lap.is_corrupt));
                assert_eq!(lap, (written & 1 == 0).then_some((count, false)), "{written:08b}");
            }
        }
    }
}
