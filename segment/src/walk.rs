//! Buffered sequential reading of the entries in a log file.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_record_format::{
    BatchHeader, CorruptClass, CorruptKind, Corruption, Entry, Position, Prefix, Walker,
    crc32c_append,
};

use crate::error::{IoOp, SegmentError};
use crate::io::Io;

/// Iterates over the complete entries in a range of a log file.
///
/// Entry boundaries come from record-format's `Walker`, so a file and a buffer with the same bytes
/// give the same result. Checksums are verified only with [`BatchWalker::verifying`]. The exception
/// is a batch over 8 MiB, which is verified in chunks before it is buffered, so that a corrupt
/// length cannot cause a large allocation.
///
/// Cost: one `pread` per 256 KiB and a copy of each entry that spans two blocks. The buffer grows
/// to the largest entry, and there is no allocation per entry.
///
/// Source: `FileLogInputStream` in Kafka, which accepts an unknown magic.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::*;
/// # use alluvium_segment::*;
/// # let log_dir = tempfile::tempdir()?;
/// # let (lock, path) = (DirLock::acquire(log_dir.path())?, log_dir.path().join("orders-0"));
/// # std::fs::create_dir(&path)?;
/// # let dir = PartitionDir::open(&path, &lock, &FilePool::new(8))?;
/// # let (base, now) = (Offset::new(0), Timestamp::new(1_700_000_000_000));
/// # let mut active = ActiveSegment::create(&dir, base, SegmentConfig::new(), Birth::at(now))?;
/// # let mut batch = BatchBuilder::new(BatchSettings::new(base));
/// # batch.append(&SimpleRecord::new().timestamp(now).value(b"hello"))?;
/// # active.append(batch.finish()?)?;
/// let mut walker = BatchWalker::open(&path.join("00000000000000000000.log"))?.verifying();
/// while let Some(entry) = walker.next_entry()? {
///     println!("batch ending at offset {}", entry.last_offset());
/// }
/// assert_eq!(walker.position(), walker.end());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "FileLogInputStream")]
pub struct BatchWalker {
    source: Source,
    walker: Walker,
    end: u32,
    buffer: Vec<u8>,
    /// The file position of the start of the buffer.
    buffer_at: u32,
    /// Bytes of the buffer that hold file content.
    filled: usize,
    verify: bool,
    tail: Option<Corruption>,
    failed: bool,
}

/// The file being read.
#[derive(Debug)]
struct Source {
    io: Io,
    file: Arc<File>,
    path: PathBuf,
    /// Whether reads bypass the page cache.
    uncached: bool,
}

impl BatchWalker {
    /// Opens a walker over a whole file, which may have any name.
    ///
    /// # Errors
    ///
    /// Returns `Io` or `Gone` if the file cannot be opened, and `TooLarge` if it is 2 GiB or more.
    pub fn open(path: &Path) -> Result<Self, SegmentError> {
        let io = Io::new();
        let file = io.open(path, false).map_err(|e| SegmentError::file(IoOp::Open, path, e))?;
        let len = file.metadata().map_err(|e| SegmentError::file(IoOp::Stat, path, e))?.len();
        let end = file_size(path, len)?;
        Ok(Self::new(io, Arc::new(file), path.into(), (0, end)))
    }

    /// Creates a walker over a byte range, which must start at an entry boundary.
    pub(crate) fn new(io: Io, file: Arc<File>, path: PathBuf, range: (u32, u32)) -> Self {
        let (start, end) = range;
        Self {
            source: Source { io, file, path, uncached: false },
            walker: Walker::new(Position::new(start), Position::new(end)),
            end,
            buffer: Vec::new(),
            buffer_at: start,
            filled: 0,
            verify: false,
            tail: None,
            failed: false,
        }
    }

    /// Verifies each entry's checksum before returning it.
    #[must_use]
    pub fn verifying(self) -> Self {
        Self { verify: true, ..self }
    }

    /// Reads without populating the page cache. Pages that are already cached stay cached.
    ///
    /// See [`read_uncached`](crate::page_cache::read_uncached).
    #[must_use]
    pub fn uncached(mut self) -> Self {
        self.source.uncached = true;
        self
    }

    /// Returns the next entry, or `None` at the end of the range or at an incomplete entry.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` for an invalid length, an unknown magic, magic 0 or 1 after magic 2, or a
    /// checksum mismatch when verifying. The walk then ends with [`BatchWalker::position`] at that
    /// entry. After an `Io` error, the call can be retried.
    pub fn next_entry(&mut self) -> Result<Option<Entry<'_>>, SegmentError> {
        let Some((len, after)) = self.load()? else { return Ok(None) };
        let at = self.walker.position();
        let start = self.next();
        let entry = Entry::parse(&self.buffer[start..start + len], at);
        let verify = self.verify;
        match entry
            .and_then(|entry| if verify { entry.verify_crc() } else { Ok(()) }.map(|()| entry))
        {
            Ok(entry) => {
                self.walker = after;
                Ok(Some(entry))
            }
            Err(damage) => {
                self.failed = true;
                Err(SegmentError::corrupt(&*self.source.path, damage))
            }
        }
    }

    /// Returns the position after the last entry returned.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.walker.position()
    }

    /// Returns the end of the range.
    #[must_use]
    pub const fn end(&self) -> Position {
        Position::new(self.end)
    }

    /// Returns the error for the incomplete entry that ended the walk, if any.
    ///
    /// A remainder of 17 bytes or fewer is reported as incomplete without being parsed.
    #[must_use]
    pub const fn tail(&self) -> Option<Corruption> {
        self.tail
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.source.path
    }

    /// Returns the buffer index of the next entry.
    fn next(&self) -> usize {
        to_usize(self.walker.position().get() - self.buffer_at)
    }

    /// Buffers the next complete entry, if any. Returns its length and the walker state after it.
    fn load(&mut self) -> Result<Option<(usize, Walker)>, SegmentError> {
        let at = self.walker.position();
        let left = to_usize(self.end.saturating_sub(at.get()));
        if self.failed || self.tail.is_some() || left == 0 {
            return Ok(None);
        }
        if left <= Prefix::LEN {
            return Ok(self.end_inside(Prefix::LEN + 1, left));
        }
        if !self.fill(Prefix::LEN)? {
            return Ok(self.end_inside(Prefix::LEN, self.filled - self.next()));
        }
        let mut after = self.walker.clone();
        let (need, magic) = match after.step(&self.buffer[self.next()..self.filled]) {
            Ok(Some(prefix)) => (size_of_entry(prefix), prefix.magic()),
            Ok(None) => return Ok(None),
            Err(damage) if damage.class() == CorruptClass::Incomplete => {
                self.tail = Some(damage);
                return Ok(None);
            }
            Err(damage) => return Err(self.fail(damage)),
        };
        if need > LARGE_BYTES && need > self.filled - self.next() {
            let read = |buffer: &mut [u8], from| self.source.read(buffer, from);
            let checked = check_large(&read, at, need, magic)?;
            checked.map_err(|damage| self.fail(damage))?;
        }
        if !self.fill(need)? {
            return Ok(self.end_inside(need, self.filled - self.next()));
        }
        Ok(Some((need, after)))
    }

    fn fail(&mut self, damage: Corruption) -> SegmentError {
        self.failed = true;
        SegmentError::corrupt(&*self.source.path, damage)
    }

    /// Ends the walk at an entry that needs `need` bytes but has only `have`.
    fn end_inside<T>(&mut self, need: usize, have: usize) -> Option<T> {
        self.tail = Some(CorruptKind::truncated(need, have).at(self.walker.position()));
        None
    }

    /// Buffers `need` bytes of the next entry. Returns false if the file ends first.
    fn fill(&mut self, need: usize) -> Result<bool, SegmentError> {
        let next = self.next();
        let have = self.filled - next;
        if have >= need {
            return Ok(true);
        }
        self.buffer.copy_within(next..self.filled, 0);
        self.buffer_at = self.walker.position().get();
        self.filled = have;
        let left = to_usize(self.end.saturating_sub(self.buffer_at));
        let want = need.max(BLOCK_BYTES).min(left);
        if self.buffer.len() < want {
            self.buffer.resize(want, 0);
        }
        let from = u64::from(self.buffer_at) + have as u64;
        self.filled += self.source.read(&mut self.buffer[have..want], from)?;
        Ok(self.filled >= need)
    }
}

impl Source {
    fn read(&self, buffer: &mut [u8], from: u64) -> Result<usize, SegmentError> {
        let path = || self.path.clone();
        let read = if self.uncached {
            self.io.read_full_uncached(&self.file, &path, buffer, from)
        } else {
            self.io.read_full(&self.file, &path, buffer, from)
        };
        read.map_err(|source| {
            let at = u32::try_from(from).unwrap_or(u32::MAX);
            SegmentError::io(IoOp::Read, &*self.path, at, source)
        })
    }
}

/// A positioned read that returns the number of bytes read.
pub(crate) trait ReadAt: Fn(&mut [u8], u64) -> Result<usize, SegmentError> {}

impl<F: Fn(&mut [u8], u64) -> Result<usize, SegmentError>> ReadAt for F {}

/// Verifies the checksum of the `need`-byte entry at `at` without buffering all of it.
///
/// Messages with magic 0 or 1 are checked only against a size limit. The caller detects a file that
/// ends early.
pub(crate) fn check_large(
    read: &dyn ReadAt,
    at: Position,
    need: usize,
    magic: i8,
) -> Result<Result<(), Corruption>, SegmentError> {
    if magic != 2 {
        let kind = CorruptKind::too_large(need, MAX_LEGACY_BYTES);
        return Ok(if need > MAX_LEGACY_BYTES { Err(kind.at(at)) } else { Ok(()) });
    }
    let mut buffer = vec![0; BLOCK_BYTES];
    let mut stored = 0;
    let mut computed = 0;
    let mut done = 0;
    while done < need {
        let len = buffer.len().min(need - done);
        let from = u64::from(at.get()) + done as u64;
        let count = read(&mut buffer[..len], from)?;
        if count < len {
            return Ok(Ok(()));
        }
        let covered = if done == 0 {
            match BatchHeader::parse(&buffer, at) {
                Ok(header) => stored = header.crc(),
                Err(damage) => return Ok(Err(damage)),
            }
            CRC_START
        } else {
            0
        };
        computed = crc32c_append(computed, &buffer[covered..count]);
        done += count;
    }
    let kind = CorruptKind::crc(stored, computed);
    let damage = kind.at(at.saturating_add_len(Prefix::LEN));
    Ok(if stored == computed { Ok(()) } else { Err(damage) })
}

/// Returns the total size of an entry.
fn size_of_entry(prefix: &Prefix) -> usize {
    usize::try_from(prefix.size_bytes()).unwrap_or(usize::MAX)
}

/// Converts a file length to a segment size, enforcing the maximum.
pub(crate) fn file_size(path: &Path, len: u64) -> Result<u32, SegmentError> {
    match u32::try_from(len) {
        Ok(size) if size <= MAX_SEGMENT_BYTES => Ok(size),
        _ => {
            let max = u64::from(MAX_SEGMENT_BYTES);
            Err(SegmentError::TooLarge { path: path.into(), found: len, max })
        }
    }
}

pub(crate) fn to_usize(bytes: u32) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The largest log file: positions in indexes are signed 32-bit numbers.
pub(crate) const MAX_SEGMENT_BYTES: u32 = i32::MAX.unsigned_abs();

/// Bytes per `pread`.
const BLOCK_BYTES: usize = 256 * 1024;

/// The size above which an entry is verified before it is buffered.
pub(crate) const LARGE_BYTES: usize = 8 * 1024 * 1024;

/// The size limit for magic 0 and 1 messages, whose checksum is not computed in chunks.
const MAX_LEGACY_BYTES: usize = 128 * 1024 * 1024;

/// The first byte that the checksum covers: the attributes.
const CRC_START: usize = 21;
