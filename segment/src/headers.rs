//! Scans the batch headers of a log file, skipping the records.

use std::cell::Cell;
use std::fs::File;
use std::path::PathBuf;

use alluvium_record_format::{
    BatchHeader, CorruptKind, Corruption, Offset, Position, Prefix, Timestamp, Walker,
};

use crate::error::{IoOp, SegmentError};
use crate::io::Io;
use crate::walk::{EntryHead, admit_message, to_usize};

/// The position and header fields of a log entry.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct BatchAt {
    /// The position of the entry in the file.
    pub position: Position,
    /// The size in bytes, including the header.
    pub size_bytes: u32,
    /// The base offset. Equal to `last_offset` for magic 0 and 1.
    pub base_offset: Offset,
    /// The last offset, as stored in the header.
    pub last_offset: Offset,
    /// The largest timestamp.
    pub max_timestamp: Option<Timestamp>,
    /// The format version: 0, 1 or 2.
    pub magic: i8,
    /// The whole header; `None` for magic 0 and 1.
    pub header: Option<BatchHeader>,
}

impl BatchAt {
    /// Returns the position after the entry.
    #[must_use]
    pub const fn end(&self) -> Position {
        Position::new(self.position.get().saturating_add(self.size_bytes))
    }

    /// Returns the offset after the entry, saturating at `i64::MAX`.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        Offset::new(self.last_offset.get().saturating_add(1))
    }

    /// Reports a last offset that wrapped around. The CRC does not cover the base offset.
    pub(crate) fn offset_overflow(&self) -> Option<Corruption> {
        let base = self.base_offset.get();
        let last = base.checked_add(self.header?.last_offset_delta().into());
        last.is_none().then(|| CorruptKind::out_of_range(base).at(self.position))
    }

    /// Parses the entry at position `at` from its leading bytes.
    pub(crate) fn of(head: &[u8], at: Position) -> Result<Self, Corruption> {
        let prefix = Prefix::parse(head, at)?;
        let (offset, magic) = (prefix.offset(), prefix.magic());
        let size_bytes = u32::try_from(prefix.size_bytes()).unwrap_or(u32::MAX);
        if magic == 2 {
            let header = BatchHeader::parse(head, at)?;
            return Ok(Self {
                position: at,
                size_bytes,
                base_offset: offset,
                last_offset: header.last_offset(),
                max_timestamp: header.max_timestamp(),
                magic,
                header: Some(*header),
            });
        }
        Ok(Self {
            position: at,
            size_bytes,
            base_offset: offset,
            last_offset: offset,
            max_timestamp: legacy_timestamp(magic, head),
            magic,
            header: None,
        })
    }
}

impl From<EntryHead> for BatchAt {
    fn from(head: EntryHead) -> Self {
        let EntryHead { position, size_bytes, base_offset, last_offset, max_timestamp, .. } = head;
        let (magic, header) = (head.prefix.magic(), head.header);
        Self { position, size_bytes, base_offset, last_offset, max_timestamp, magic, header }
    }
}

/// Iterates over the batch headers in a range of a log file.
///
/// One `pread` covers the headers of many small batches; a batch larger than the block costs one
/// `pread` of its header.
pub(crate) struct HeaderScan<'a> {
    io: &'a Io,
    file: &'a File,
    path: &'a dyn Fn() -> PathBuf,
    walker: Walker,
    end: u32,
    scratch: Scratch,
    /// The file position of the start of `scratch`.
    buffer_at: u32,
    filled: usize,
    block: usize,
    /// The bytes from the start that the caller is likely to read.
    extent: u32,
}

/// The result of advancing a [`HeaderScan`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A complete entry.
    Batch(BatchAt),
    /// The end of the range.
    End,
    /// An incomplete or invalid entry.
    Damage(Corruption),
}

impl<'a> HeaderScan<'a> {
    /// Creates a scan of `range`, which starts at an entry. The first `pread` reads `first_bytes`.
    pub(crate) fn new(
        io: &'a Io,
        file: &'a File,
        path: &'a dyn Fn() -> PathBuf,
        range: (u32, u32),
        first_bytes: usize,
    ) -> Self {
        let (start, end) = range;
        Self {
            io,
            file,
            path,
            walker: Walker::new(Position::new(start), Position::new(end)),
            end,
            scratch: Scratch::take(),
            buffer_at: start,
            filled: 0,
            block: first_bytes.clamp(BatchHeader::LEN, SCRATCH_BYTES),
            extent: 0,
        }
    }

    /// Makes the first read start loading everything up to position `end`, if it finds no cache.
    pub(crate) const fn loading_until(mut self, end: u32) -> Self {
        self.extent = end.saturating_sub(self.buffer_at);
        self
    }

    /// Returns the next entry. `End` and `Damage` repeat on later calls.
    pub(crate) fn step(&mut self) -> Result<Step, SegmentError> {
        self.step_to(|_| true)
    }

    /// Returns the next entry, skipping v2 batches that do not satisfy `wanted`.
    pub(crate) fn step_to(
        &mut self,
        wanted: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Step, SegmentError> {
        loop {
            let at = self.walker.position();
            let left = to_usize(self.end.saturating_sub(at.get()));
            if left == 0 {
                return Ok(Step::End);
            }
            if left <= Prefix::LEN {
                let kind = CorruptKind::truncated(Prefix::LEN + 1, left);
                return Ok(Step::Damage(kind.at(at)));
            }
            self.load(BatchHeader::LEN.min(left))?;
            let head = &self.scratch.bytes[to_usize(at.get() - self.buffer_at)..self.filled];
            let prefix = match self.walker.step(head) {
                Ok(Some(prefix)) => prefix,
                Ok(None) => return Ok(Step::End),
                Err(damage) => {
                    if self.admit_message(damage)? {
                        continue;
                    }
                    return Ok(Step::Damage(damage));
                }
            };
            // A large batch is usually followed by another, so read only the next header.
            let large = prefix.size_bytes() > LARGE_BATCH;
            self.block = if large { BatchHeader::LEN } else { SCRATCH_BYTES };
            let passed_over = prefix.magic() == 2
                && BatchHeader::parse(head, at).is_ok_and(|header| !wanted(header));
            if !passed_over {
                return Ok(match BatchAt::of(head, at) {
                    Ok(batch) => Step::Batch(batch),
                    Err(damage) => Step::Damage(damage),
                });
            }
        }
    }

    fn admit_message(&mut self, error: Corruption) -> Result<bool, SegmentError> {
        admit_message(&mut self.walker, self.end, error, |buffer, at| {
            let read = self.io.read_full(self.file, self.path, buffer, at.into());
            read.map_err(|source| SegmentError::io(IoOp::Read, (self.path)(), at, source))
        })
    }

    /// Buffers at least `need` bytes of the next entry, unless the file ends first.
    fn load(&mut self, need: usize) -> Result<(), SegmentError> {
        let next = self.walker.position().get();
        if to_usize(next - self.buffer_at) + need <= self.filled {
            return Ok(());
        }
        let left = to_usize(self.end - next);
        let want = self.block.max(need).min(left);
        let buffer = &mut self.scratch.bytes[..want];
        let range = (next.into(), std::mem::take(&mut self.extent));
        let read = self.io.read_head(self.file, self.path, buffer, range);
        self.filled =
            read.map_err(|source| SegmentError::io(IoOp::Read, (self.path)(), next, source))?;
        self.buffer_at = next;
        Ok(())
    }
}

/// Returns the timestamp of a magic 1 message, which follows its CRC, magic and attributes.
fn legacy_timestamp(magic: i8, bytes: &[u8]) -> Option<Timestamp> {
    if magic == 0 {
        return None;
    }
    let raw = i64::from_be_bytes(*bytes.get(18..)?.first_chunk()?);
    (raw != -1).then_some(Timestamp::new(raw))
}

/// A reusable per-thread buffer of [`SCRATCH_BYTES`].
struct Scratch {
    bytes: Vec<u8>,
}

impl Scratch {
    fn take() -> Self {
        let mut bytes = SPARE.try_with(Cell::take).unwrap_or_default();
        bytes.resize(SCRATCH_BYTES, 0);
        Self { bytes }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Fails only while the thread is exiting.
        let _ = SPARE.try_with(|spare| spare.set(std::mem::take(&mut self.bytes)));
    }
}

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The read size for small batches: twice Kafka's default index interval, plus a header.
pub(crate) const SCRATCH_BYTES: usize = 8192 + BatchHeader::LEN;

/// The batch size above which only headers are read: half a block.
pub(crate) const LARGE_BATCH: u64 = 4096;
