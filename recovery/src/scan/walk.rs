//! Classifies the entries of a [`BatchWalker`] for recovery.

use alluvium_record_format::{
    Batch, BatchHeader, CorruptClass, CorruptKind, Corruption, Offset, Position,
};
use alluvium_segment::{BatchWalker, EntryHead, Resync, WalkStep};

use super::{FoundBatch, FoundEntry, LogFile};
use crate::{BatchContent, FileError, ProducerBatch};

/// The size limit for a producer's control batch. A transaction marker takes 78 bytes.
const MAX_CONTROL_BYTES: u32 = 64 << 10;

/// The result of one step of a [`Walk`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A complete batch. A content walk has verified its CRC.
    Batch(FoundBatch),
    /// A complete batch with a bad CRC or an invalid control record. The walk can continue.
    Bad(FoundBatch, Corruption),
    /// Bytes that do not form a complete batch. The walk cannot continue.
    Damage(Corruption),
    /// The end of the file.
    End,
}

/// Walks a log file batch by batch.
#[derive(Debug)]
pub(crate) struct Walk<'f> {
    file: &'f LogFile,
    walker: BatchWalker,
    verifies: bool,
}

impl<'f> Walk<'f> {
    /// Starts a walk that verifies every CRC.
    pub(crate) fn content(file: &'f LogFile, start: u32) -> Self {
        Self::new(file, file.walker(), start, true)
    }

    /// Starts a walk that reads only headers and transaction markers.
    pub(crate) fn headers(file: &'f LogFile, start: u32) -> Self {
        Self::new(file, file.walker().headers_only(), start, false)
    }

    const fn new(file: &'f LogFile, mut walker: BatchWalker, start: u32, verifies: bool) -> Self {
        walker.seek(Position::new(start));
        Self { file, walker, verifies }
    }

    /// Restarts the walk at `start`, keeping the read buffer.
    pub(crate) const fn jump(&mut self, start: u32) {
        self.walker.seek(Position::new(start));
    }

    pub(super) const fn file(&self) -> &'f LogFile {
        self.file
    }

    /// Returns `len` bytes at `at`, or fewer at the end of the file.
    pub(super) fn bytes(&mut self, at: u32, len: usize) -> Result<&[u8], FileError> {
        self.walker.bytes(Position::new(at), len).map_err(|e| self.file.error(e))
    }

    #[cfg(test)]
    pub(super) const fn buffer_bytes(&self) -> usize {
        self.walker.buffer_bytes()
    }

    /// Returns the position after the last complete batch.
    pub(crate) const fn position(&self) -> u32 {
        self.walker.position().get()
    }

    /// Advances past a batch that a worker has already verified.
    pub(super) fn skip(&mut self, batch: &FoundBatch) {
        debug_assert!(batch.position.get() == self.position(), "the batch begins here");
        // The walker needs each prefix to validate the magic of later batches.
        match &batch.entry {
            FoundEntry::Batch { header, .. } => self.walker.skip(header),
            FoundEntry::Legacy { .. } => {
                self.jump(self.position().saturating_add(batch.size_bytes));
            }
        }
    }

    /// Reads the next batch.
    pub(crate) fn step(&mut self) -> Result<Step, FileError> {
        let head = match self.walker.step().map_err(|e| self.file.error(e))? {
            WalkStep::Entry(head) => head,
            WalkStep::Corrupt(corruption) => return Ok(Step::Damage(corruption)),
            WalkStep::End => return Ok(Step::End),
        };
        let (position, size_bytes) = (head.position, head.size_bytes);
        let mut content = Ok(BatchContent::Data);
        if self.verifies
            && let Err(corruption) = self.walker.check_crc(&head).map_err(|e| self.file.error(e))?
        {
            if corruption.class() == CorruptClass::Incomplete {
                return Ok(Step::Damage(corruption));
            }
            content = Err(corruption);
        } else if let Some(header) = &head.header {
            content = self.content_of(position, size_bytes, header)?;
        }
        let found = found_batch(&head, content);
        Ok(content.map_or_else(|corruption| Step::Bad(found, corruption), |_| Step::Batch(found)))
    }

    /// Describes a batch whose CRC another walker has verified.
    pub(super) fn describe(&mut self, head: &EntryHead) -> Result<FoundBatch, FileError> {
        let content = match &head.header {
            Some(header) => self.content_of(head.position, head.size_bytes, header)?,
            None => Ok(BatchContent::Data),
        };
        Ok(found_batch(head, content))
    }

    /// Classifies a batch as data or a transaction marker.
    fn content_of(
        &mut self,
        at: Position,
        size_bytes: u32,
        header: &BatchHeader,
    ) -> Result<Result<BatchContent, Corruption>, FileError> {
        if !header.attributes().is_control() || header.producer_id().is_none() {
            return Ok(Ok(BatchContent::Data));
        }
        if size_bytes > MAX_CONTROL_BYTES {
            return Ok(Err(CorruptKind::ControlRecord.at(at)));
        }
        let bytes = self.bytes(at.get(), to_usize(size_bytes))?;
        let batch = Batch::parse(bytes, at).and_then(|batch| ProducerBatch::read(&batch));
        Ok(batch.map(|batch| batch.map_or(BatchContent::Data, |batch| batch.content)))
    }
}

const fn found_batch(head: &EntryHead, content: Result<BatchContent, Corruption>) -> FoundBatch {
    let entry = match head.header {
        Some(header) => FoundEntry::Batch { header, content },
        None => FoundEntry::Legacy { offset: head.last_offset, timestamp: head.max_timestamp },
    };
    FoundBatch { position: head.position, size_bytes: head.size_bytes, entry }
}

/// Returns whether an entry with a valid CRC starts at or after `from`.
///
/// An undecided search returns `true`, so that the caller keeps the bytes.
pub(crate) fn has_valid_batch(file: &LogFile, from: u32, base: Offset) -> Result<bool, FileError> {
    let mut walk = Walk::content(file, from);
    loop {
        match walk.step()? {
            Step::Batch(_) => return Ok(true),
            Step::Bad(..) => {}
            Step::Damage(_) | Step::End => break,
        }
    }
    // A length field may be corrupt, so try every position.
    let found = walk.walker.resync(Position::new(from), Some(base)).map_err(|e| file.error(e))?;
    Ok(matches!(found, Resync::Entry(_) | Resync::Undecided))
}

pub(super) fn to_usize(bytes: u32) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
