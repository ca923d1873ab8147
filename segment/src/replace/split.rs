//! Splits a segment that is too large, or whose offsets overflow the 32-bit relative offset.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_record_format::{Entry, Offset, Position};

use super::remove_cleaned;
use crate::config::SegmentConfig;
use crate::error::{IoOp, SegmentError};
use crate::names::{FileKind, SegmentFileName, Suffix};
use crate::partition_dir::PartitionDir;
use crate::segment::Segment;

/// Copies a segment that spans more than `i32::MAX` offsets into sealed, flushed `.cleaned`
/// segments. Install them with a [`Replacement`](super::Replacement).
///
/// Each is named after its first batch, so the first base offset may change.
///
/// Source: `LocalLog.splitOverflowedSegment` in Kafka; `docs/format/segment.md#split`.
///
/// # Errors
///
/// Fails if a batch is incomplete or out of order, the directory is read-only, or I/O fails.
/// Returns `Refused` if the segment has a writer, whose next batches the copy would lack.
pub fn split_overflowed(
    segment: &Segment,
    config: SegmentConfig,
) -> Result<Vec<Arc<Segment>>, SegmentError> {
    let mut split = Split::new(segment, config, u64::MAX);
    split.copy()?;
    split.flush().map(|()| split.done)
}

/// Copies a sealed segment into sealed, flushed `.cleaned` segments that each hold at most
/// `max_bytes`, or one batch. Install them with a [`Replacement`](super::Replacement).
///
/// The first keeps the base offset, and each gets its part of the transaction index.
///
/// # Errors
///
/// Fails like [`split_overflowed`], and then tries to delete its output.
pub fn split_by_size(
    segment: &Segment,
    config: SegmentConfig,
    max_bytes: u32,
) -> Result<Vec<Arc<Segment>>, SegmentError> {
    let mut split = Split::new(segment, config, max_bytes.into());
    let copied = split.begin(segment.base_offset()).and_then(|()| {
        split.copy()?;
        for txn in segment.aborted()? {
            let part = split.done.iter().rfind(|it| it.base_offset() <= txn.last_offset);
            part.map_or(Ok(()), |it| it.append_aborted(txn))?;
        }
        split.flush()
    });
    if copied.is_err() {
        // The next startup deletes any that remain.
        split.bases.iter().for_each(|base| drop(remove_cleaned(segment.dir(), *base)));
    }
    copied.map(|()| split.done)
}

struct Split<'a> {
    source: &'a Segment,
    config: SegmentConfig,
    max_bytes: u64,
    /// The base offset of each part that was begun.
    bases: Vec<Offset>,
    done: Vec<Arc<Segment>>,
    last_offset: Option<Offset>,
    /// The part being written.
    part: Option<Part>,
}

/// An output log file and its write buffer.
struct Part {
    base: Offset,
    path: PathBuf,
    file: File,
    written: u64,
    pending: Vec<u8>,
}

impl<'a> Split<'a> {
    fn new(source: &'a Segment, config: SegmentConfig, max_bytes: u64) -> Self {
        let (config, bases, done) = (config.preallocate_bytes(None), Vec::new(), Vec::new());
        Self { source, config, max_bytes, bases, done, last_offset: None, part: None }
    }

    fn copy(&mut self) -> Result<(), SegmentError> {
        if self.source.has_writer() {
            let path = self.source.path(FileKind::Log);
            return Err(SegmentError::refused(path, "it has a writer; seal it first"));
        }
        let mut walker = self.source.walk(Position::new(0))?;
        while let Some(entry) = walker.next_entry()? {
            self.take(&entry)?;
        }
        if let Some(damage) = walker.tail() {
            return Err(SegmentError::corrupt(walker.path(), damage));
        }
        self.seal()
    }

    fn flush(&self) -> Result<(), SegmentError> {
        let age = self.source.modified()?;
        for new in &self.done {
            new.flush()?;
            new.set_modified(age)?;
        }
        self.source.dir().sync_names()
    }

    fn take(&mut self, entry: &Entry<'_>) -> Result<(), SegmentError> {
        let (first, last) = ends(entry);
        if let Some(before) = self.last_offset.filter(|before| last <= *before) {
            return Err(SegmentError::OutOfOrder { last: before, found: last });
        }
        self.last_offset = Some(last);
        let fits = |part: &Part| {
            let size = part.written + part.pending.len() as u64;
            last.relative_to(part.base).is_some()
                && (size == 0 || size + entry.bytes().len() as u64 <= self.max_bytes)
        };
        if !self.part.as_ref().is_some_and(fits) {
            self.seal()?;
            self.begin(first)?;
        }
        let Some(part) = &mut self.part else { return Ok(()) };
        if !part.pending.is_empty() && part.pending.len() + entry.bytes().len() > CHUNK_BYTES {
            part.write(self.source.dir())?;
        }
        part.pending.extend_from_slice(entry.bytes());
        Ok(())
    }

    fn begin(&mut self, base: Offset) -> Result<(), SegmentError> {
        let dir = self.source.dir();
        remove_cleaned(dir, base)?;
        self.bases.push(base);
        let name = SegmentFileName::new(base, FileKind::Log).with_suffix(Suffix::Cleaned);
        let path = dir.file_path(name);
        let source = self.source.log_file()?;
        let made = dir.io().create_new(&path).and_then(|file| {
            crate::ownership::copy(&source.metadata()?, &file)?;
            Ok(file)
        });
        let file = made.map_err(|e| SegmentError::file(IoOp::Create, &path, e))?;
        dir.names_changed();
        self.part = Some(Part { base, path, file, written: 0, pending: Vec::new() });
        Ok(())
    }

    /// Finishes the current part and builds its indexes.
    fn seal(&mut self) -> Result<(), SegmentError> {
        if let Some(mut part) = self.part.take() {
            let dir = self.source.dir();
            part.write(dir)?;
            let segment = Segment::open_suffixed(dir, part.base, Suffix::Cleaned, self.config)?;
            segment.rebuild_indexes()?;
            self.done.push(segment);
        }
        Ok(())
    }
}

impl Part {
    fn write(&mut self, dir: &PartitionDir) -> Result<(), SegmentError> {
        let path = || self.path.clone();
        dir.io()
            .write_all(&self.file, &path, &self.pending, self.written)
            .map_err(|e| SegmentError::file(IoOp::Write, &self.path, e))?;
        self.written += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }
}

/// Returns the first and last offset. A legacy wrapper yields its last offset for both.
fn ends(entry: &Entry<'_>) -> (Offset, Offset) {
    match entry {
        Entry::Batch(batch) => (batch.header().base_offset(), batch.header().last_offset()),
        _ => (entry.last_offset(), entry.last_offset()),
    }
}

/// The size of the write buffer. A larger batch is written whole.
const CHUNK_BYTES: usize = 1024 * 1024;
