//! Recovers a single segment: verifies its batches, truncates it and rebuilds its indexes.

use std::ops::ControlFlow;

use alluvium_record_format::{CorruptKind, Corruption, Entry, Offset, Position, Timestamp};
use alluvium_sparse_index::{BatchInfo, BuiltIndexes, IndexBuilder, Refusal, TimeEntry};

use crate::active::has_blocks_ahead;
use crate::error::{IoOp, SegmentError};
use crate::names::FileKind;
use crate::segment::Segment;

/// The result of [`Segment::scan`].
#[derive(Clone, Debug)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Scan {
    /// The file size, including any preallocated tail.
    pub file_bytes: u64,
    /// The size of the valid prefix, which recovery keeps.
    pub valid_bytes: u32,
    /// The number of batches in the valid prefix.
    pub batch_count: u64,
    /// The offset after the valid prefix, or the base offset if it is empty.
    pub next_offset: Offset,
    /// The largest timestamp, and the last offset of the first batch that has it.
    pub max_timestamp: Option<TimeEntry>,
    /// The reason that the scan stopped early, if it did.
    pub stop: Option<ScanStop>,
    /// The indexes of the valid prefix.
    pub indexes: BuiltIndexes,
}

/// The reason that a scan stopped at [`Scan::valid_bytes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum ScanStop {
    /// The batch is corrupt or torn.
    Damaged(Corruption),
    /// The batch's last offset overflows, so the segment must be split.
    OffsetOverflow(Offset),
    /// The batch ends at or below an earlier offset, so appending after it would reuse offsets.
    /// Kafka checks only indexed batches, and empties the segment.
    OutOfOrder {
        /// The last offset of the batch.
        found: Offset,
        /// The last offset before it.
        last: Offset,
    },
    /// The visitor refused the batch.
    Refused,
}

impl Scan {
    /// Returns the number of bytes that recovery truncates.
    #[must_use]
    pub fn truncated_bytes(&self) -> u64 {
        self.file_bytes.saturating_sub(u64::from(self.valid_bytes))
    }
}

impl Segment {
    /// Verifies each batch, including its CRC, and passes it to `visitor`. Stops at the first batch
    /// that is corrupt or that the visitor rejects.
    ///
    /// Reads the file once, in 256 KiB blocks, and changes nothing.
    ///
    /// Source: `LogSegment.recover` in Kafka; `docs/format/segment.md#walk`.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing or unreadable. Corruption is reported in [`Scan::stop`].
    pub fn scan(
        &self,
        visitor: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Result<Scan, SegmentError> {
        let path = self.path(FileKind::Log);
        let stat = self.log_file()?.metadata();
        let file_bytes = stat.map_err(|e| SegmentError::file(IoOp::Stat, &path, e))?.len();
        let mut walker = self.walk(Position::new(0))?.verifying();
        let mut scanned = Scanned::new(self);
        let stop = loop {
            match walker.next_entry() {
                Ok(Some(entry)) => {
                    if let Err(stop) = scanned.take(&entry, visitor) {
                        break Some(stop);
                    }
                }
                Ok(None) => break walker.tail().map(ScanStop::Damaged),
                Err(SegmentError::Corrupt { source, .. }) => break Some(ScanStop::Damaged(source)),
                Err(error) => return Err(error),
            }
        };
        Ok(scanned.finish(file_bytes, stop))
    }

    fn truncate_to_scan(&self, scan: &Scan) -> Result<(), SegmentError> {
        self.dir().lock()?;
        self.while_sealed(|| {
            self.dir().remove_resume_point()?;
            let file = self.log_for_write()?;
            let path = || self.path(FileKind::Log);
            let len = u64::from(scan.valid_bytes);
            let truncation = self.begin_truncation();
            self.publish_size(scan.valid_bytes);
            self.set_written_end(Offset::MAX);
            self.log().truncations().record(scan.valid_bytes);
            // After a power loss, even a sealed segment can have preallocated blocks.
            if scan.file_bytes != len || file.metadata().is_ok_and(|it| has_blocks_ahead(&it)) {
                let cut = self.dir().io().set_len(&file, &path, len);
                cut.map_err(|source| SegmentError::file(IoOp::SetLen, &path(), source))?;
            }
            self.log().mark_unsynced(Position::new(scan.valid_bytes));
            self.replace_indexes(&scan.indexes)?;
            self.set_largest(scan.max_timestamp);
            drop(truncation);
            Ok(())
        })?;
        // The entry of a truncated abort marker would hide the records that reuse its offsets.
        self.truncate_aborted(scan.next_offset)
            .or_else(|it| if it.is_corruption() { Ok(()) } else { Err(it) })
    }

    /// Runs [`Segment::scan`], then truncates the segment to its valid prefix and rewrites the
    /// offset and time indexes. Changes nothing after [`ScanStop::OffsetOverflow`].
    ///
    /// Valid batches after the prefix are discarded. Use `alluvium_recovery::load` to quarantine
    /// them.
    ///
    /// # Errors
    ///
    /// Fails if the directory is read-only, the segment has a writer, or I/O fails.
    pub fn recover(
        &self,
        visitor: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Result<Scan, SegmentError> {
        let scan = self.scan(visitor)?;
        if !matches!(scan.stop, Some(ScanStop::OffsetOverflow(_))) {
            self.truncate_to_scan(&scan)?;
        }
        Ok(scan)
    }
}

/// The state of a scan in progress.
struct Scanned {
    base: Offset,
    end: Position,
    batch_count: u64,
    next_offset: Offset,
    max_timestamp: Option<TimeEntry>,
    builder: IndexBuilder,
}

impl Scanned {
    fn new(segment: &Segment) -> Self {
        let base = segment.base_offset();
        Self {
            base,
            end: Position::new(0),
            batch_count: 0,
            next_offset: base,
            max_timestamp: None,
            builder: IndexBuilder::new(base, segment.config().index_interval_bytes),
        }
    }

    /// Accepts a batch, or returns the reason to stop before it.
    fn take(
        &mut self,
        entry: &Entry<'_>,
        visitor: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Result<(), ScanStop> {
        let info = entry_info(entry, self.end);
        let found = info.last_offset;
        if found < self.base {
            return Err(ScanStop::Damaged(CorruptKind::out_of_range(found.get()).at(self.end)));
        }
        if found.relative_to(self.base).is_none() {
            return Err(ScanStop::OffsetOverflow(found));
        }
        if found < self.next_offset {
            let last = Offset::new(self.next_offset.get().saturating_sub(1));
            return Err(ScanStop::OutOfOrder { found, last });
        }
        if visitor(entry).is_break() {
            return Err(ScanStop::Refused);
        }
        if let Err(refusal) = self.builder.push(info) {
            return Err(match refusal {
                Refusal::OutOfOrder { last, found, .. } => ScanStop::OutOfOrder { found, last },
                _ => ScanStop::OffsetOverflow(found),
            });
        }
        if let Some(timestamp) = info.max_timestamp
            && timestamp > self.max_timestamp.map_or(Timestamp::new(-1), |entry| entry.timestamp)
        {
            self.max_timestamp = Some(TimeEntry::new(timestamp, info.last_offset));
        }
        self.end = self.end.saturating_add_len(entry.bytes().len());
        self.batch_count += 1;
        self.next_offset = Offset::new(info.last_offset.get().saturating_add(1));
        Ok(())
    }

    fn finish(self, file_bytes: u64, stop: Option<ScanStop>) -> Scan {
        Scan {
            file_bytes,
            valid_bytes: self.end.get(),
            batch_count: self.batch_count,
            next_offset: self.next_offset,
            max_timestamp: self.max_timestamp,
            stop,
            // Offsets ascend, so the builder cannot refuse the final entry.
            indexes: self.builder.finish().unwrap_or_default(),
        }
    }
}

/// Returns the fields that the index builder needs.
pub(crate) fn entry_info(entry: &Entry<'_>, at: Position) -> BatchInfo {
    let max_timestamp = match entry {
        Entry::Batch(batch) => batch.header().max_timestamp(),
        Entry::Legacy(entry) => entry.timestamp(),
        _ => None,
    };
    let size_bytes = u32::try_from(entry.bytes().len()).unwrap_or(u32::MAX);
    BatchInfo::new(entry.last_offset(), at, size_bytes, max_timestamp)
}
