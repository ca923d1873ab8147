//! Narrows and splits a segment's byte range with its indexes.

use std::ops::Range;
use std::path::PathBuf;

use alluvium_log::hosting::{last_match, skip_older};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::WalkStep;
use alluvium_sparse_index::{OffsetEntry, OffsetIndex, TimeIndex};

use super::RecordFilter;
use crate::{LogFile, Partition, RepairError, Scanner};

/// The bytes that a worker thread scans at a time.
const PIECE_BYTES: usize = 8 << 20;

/// Returns the bytes of `file` that can hold matches.
pub(super) fn narrow(file: &LogFile, filter: &RecordFilter) -> Result<Range<u64>, RepairError> {
    let older = filter.since.zip(index_of(file, "timeindex")).and_then(|(since, (path, base))| {
        last_match(&path, |slot: &[u8; 12]| {
            TimeIndex::new(base, slot).entry(0).filter(|entry| entry.timestamp < since)
        })
    });
    let Range { start: from, end: to } = filter.offsets;
    let from = older.map_or(from, |(entry, _)| entry.offset.max(from));
    let from = filter.since.and_then(|it| file.skip_older(it)).map_or(from, |it| it.max(from));
    let start = floor(file, |entry| entry.offset <= from);
    let mut walk = Scanner::new(file, floor(file, |entry| entry.offset < to).max(start));
    let mut was_past = false;
    // No checksum covers a base offset, so a single high one does not end the range.
    while let Some(head) = walk.next_head()? {
        if was_past && head.base_offset >= to {
            return Ok(start..head.position.get().into());
        }
        was_past = head.base_offset >= to;
    }
    Ok(start..file.size_bytes())
}

/// Splits a range at batch boundaries. A segment without an offset index stays whole.
pub(super) fn split(file: &LogFile, bytes: Range<u64>) -> Vec<Range<u64>> {
    let (mut pieces, mut start) = (Vec::new(), bytes.start);
    for target in (bytes.start..bytes.end.min(u32::MAX.into())).step_by(PIECE_BYTES).skip(1) {
        let end = floor(file, |entry| u64::from(entry.position.get()) <= target);
        if end > start {
            pieces.push(start..end);
            start = end;
        }
    }
    pieces.push(start..bytes.end);
    pieces
}

/// Returns the position of the last matching index entry, or 0 if the segment contradicts it.
fn floor(file: &LogFile, matches: impl Fn(&OffsetEntry) -> bool) -> u64 {
    let Some((path, base)) = index_of(file, "index") else { return 0 };
    let parse = |slot: &[u8; 8]| OffsetIndex::new(base, slot).entry(0).filter(&matches);
    let Some((entry, _)) = last_match(&path, parse) else { return 0 };
    let mut walker = file.walker(u64::MAX).headers_only();
    walker.seek(entry.position);
    match walker.step() {
        Ok(WalkStep::Entry(head)) if (base..=entry.offset).contains(&head.base_offset) => {
            entry.position.get().into()
        }
        _ => 0,
    }
}

/// Returns the path and base offset of an index. The indexes next to a copy, such as a `.log.bak`
/// file, may describe different data.
fn index_of(file: &LogFile, extension: &str) -> Option<(PathBuf, Offset)> {
    let path = file.path().with_extension(extension);
    (file.path().extension()? == "log" && path.is_file()).then_some((path, file.base_offset()?))
}

impl LogFile {
    /// Returns an offset below which every batch is older than `time`, if a
    /// [`TimeSkip`](alluvium_sparse_index::TimeSkip) gives one.
    #[must_use]
    pub fn skip_older(&self, time: Timestamp) -> Option<Offset> {
        index_of(self, "timeindex").and(index_of(self, "index"))?;
        skip_older(self.walker(u64::MAX), self.base_offset()?, time)
    }

    /// Returns the base offset in the file name, or 0 if there is none or a batch contradicts it.
    pub fn start_offset(&self) -> Result<Offset, RepairError> {
        let first = Scanner::new(self, 0).next_head()?.map_or(Offset::MAX, |head| head.base_offset);
        Ok(self.base_offset().filter(|base| *base <= first).unwrap_or_default())
    }

    /// Returns the offset after the last batch, reading from the last offset index entry.
    pub fn end_offset(&self) -> Result<Offset, RepairError> {
        let mut end = None;
        let mut walk = self.scan_tail();
        while let Some(head) = walk.next_head()? {
            end = end.max(head.last_offset.checked_add(1).or(Some(Offset::MAX)));
        }
        Ok(end.or_else(|| self.base_offset()).unwrap_or_default())
    }

    /// Returns a scanner at the last indexed batch, or at the start without a valid offset index.
    #[must_use]
    pub fn scan_tail(&self) -> Scanner {
        Scanner::new(self, floor(self, |_| true))
    }
}

impl Partition {
    /// Returns the [`LogFile::end_offset`] of the last segment, or 0 if there is none.
    pub fn end_offset(&self) -> Result<Offset, RepairError> {
        let Some((files, log)) = self.logs().next_back() else { return Ok(Offset::default()) };
        Ok(LogFile::open(&log.path)?.end_offset()?.max(files.base))
    }
}
