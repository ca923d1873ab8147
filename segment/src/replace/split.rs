//! Splits a segment whose offsets overflow the 32-bit relative offset.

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
pub fn split_overflowed(
    segment: &Segment,
    config: SegmentConfig,
) -> Result<Vec<Arc<Segment>>, SegmentError> {
    let config = config.preallocate_bytes(None);
    let age = segment.modified()?;
    let mut walker = segment.walk(Position::new(0))?;
    let mut split =
        Split { source: segment, config, done: Vec::new(), last_offset: None, part: None };
    while let Some(entry) = walker.next_entry()? {
        split.take(&entry)?;
    }
    if let Some(damage) = walker.tail() {
        return Err(SegmentError::corrupt(walker.path(), damage));
    }
    split.seal()?;
    for new in &split.done {
        new.flush()?;
        new.set_modified(age)?;
    }
    segment.dir().sync_names()?;
    Ok(split.done)
}

struct Split<'a> {
    source: &'a Segment,
    config: SegmentConfig,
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

impl Split<'_> {
    fn take(&mut self, entry: &Entry<'_>) -> Result<(), SegmentError> {
        let (first, last) = ends(entry);
        if let Some(before) = self.last_offset.filter(|before| last <= *before) {
            return Err(SegmentError::OutOfOrder { last: before, found: last });
        }
        self.last_offset = Some(last);
        let fits = |part: &Part| last.relative_to(part.base).is_some();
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
