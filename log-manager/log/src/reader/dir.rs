//! Fetches batches from a partition directory that another process may be changing.

pub(super) mod files;
pub(super) mod index;
mod outcomes;
mod segments;
mod sync;

use std::ops::Range;
use std::path::Path;

use alluvium_node::{DirKind, PartitionPath};
use alluvium_record_format::{BatchHeader, Entry, Offset, Timestamp};
use alluvium_segment::Io;
pub use outcomes::TxnOutcomes;
use segments::Segments;
use sync::TailSync;

use super::corruption::corrupt_until;
use super::error::ReadError;
use super::markers::{Batches, Markers};
use super::options::{ReadOptions, after};
use super::source::{Chunk, FetchRequest, RecordSource};
use crate::gaps::Ledger;
use crate::read::MissingOffsets;
use crate::{Copies, Isolation};

/// For a larger fetch, reading the ledger is cheaper than looking for a gap.
const MAX_WALK_BYTES: usize = 64 << 10;

/// Applies the isolation level to the batches in a directory.
pub(super) struct DirSource {
    segments: Segments,
    markers: Markers,
    /// Whether the reader must stop at the high watermark of a log that may have replicas.
    has_bound: bool,
    sync: Option<TailSync>,
    /// The offset below which compaction had removed the values of all tombstones when the reader
    /// began at the log start or at a time.
    fresh_below: Offset,
    /// Whether the last fetch can lack an offset, and thus a tombstone.
    may_have_skipped: bool,
}

impl std::fmt::Debug for DirSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirSource").field("path", &self.segments.path()).finish_non_exhaustive()
    }
}

impl Batches for Segments {
    /// Skips the accepted corruption, and notes a lost tail. Either can have held a marker.
    fn fetch(&mut self, mut offset: Offset, max: u32, chunk: &mut Chunk) -> Result<(), ReadError> {
        while let Err(error) = Self::fetch(self, offset, max, chunk) {
            let mut fetch = |offset, chunk: &mut Chunk| Self::fetch(self, offset, 1, chunk);
            let end = error.corruption().and_then(|fault| corrupt_until(&mut fetch, offset, fault));
            let Some(end) = end else { return Err(error) };
            if !self.is_accepted(offset..end)? {
                return Err(error.resuming_at(end));
            }
            offset = end;
        }
        chunk.loss = if chunk.bytes.is_empty() { self.missing_tail(offset)? } else { None };
        Ok(())
    }

    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        Self::header_at(self, offset)
    }

    fn missing_at(&self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        Self::missing_at(self, offset)
    }

    fn lost(&self) -> Result<Vec<Range<Offset>>, ReadError> {
        Ok(Ledger::read(&Io::new(), self.path())?.lost().into())
    }
}

impl DirSource {
    pub(super) fn open(path: &Path, options: &ReadOptions) -> Result<Self, ReadError> {
        if DirKind::of(path)? != DirKind::Partition {
            return Err(ReadError::NotAPartition { path: path.into() });
        }
        let segments = Segments::open(PartitionPath::resolve(path)?, options.uncached)?;
        let is_bounded = options.isolation != Isolation::LogEnd;
        let sync = (options.synced && is_bounded).then(TailSync::default);
        let has_bound = is_bounded && Copies::of_partition(segments.path())? != Some(Copies::Sole);
        let fresh_below = Offset::default();
        Ok(Self {
            segments,
            markers: Markers::default(),
            has_bound,
            sync,
            fresh_below,
            may_have_skipped: false,
        })
    }

    /// Notes that the reader holds no earlier record.
    fn begin_fresh(&mut self) -> Result<(), ReadError> {
        self.fresh_below = Ledger::read(&Io::new(), self.segments.path())?.compacted_below;
        Ok(())
    }

    fn bound(&self) -> Option<Offset> {
        self.segments.exact_high_watermark().filter(|_| self.has_bound)
    }

    /// Truncates the chunk to its visible batches and lists the aborted ones.
    fn isolate(&mut self, isolation: Isolation, chunk: &mut Chunk) -> Result<(), ReadError> {
        let bound = self.bound().unwrap_or(Offset::MAX);
        let mut index = 0;
        while let Ok(entry) = chunk.entry(index)
            && entry.last_offset() < bound
        {
            let len = entry.bytes().len();
            if let (Isolation::TxnCommitted, Entry::Batch(batch)) = (isolation, entry)
                && let header = *batch.header()
                && header.attributes().is_transactional()
                && !(header.attributes().is_control() || header.is_empty())
                && let Some(producer) = header.producer_id()
            {
                let last = header.last_offset();
                match self.markers.is_aborted(&mut self.segments, producer, last..bound) {
                    Ok(Some(true)) => chunk.aborted.insert(producer, header.base_offset()..=last),
                    Ok(Some(false)) => {}
                    Err(ReadError::Missing(lost)) if index == 0 => {
                        let batch = header.base_offset()..after(last);
                        return Err(ReadError::Missing(lost.undecided(batch)));
                    }
                    Err(error) if index == 0 => return Err(error),
                    Ok(None) | Err(_) => break,
                }
            }
            index += len;
        }
        chunk.bytes.truncate(index);
        Ok(())
    }
}

impl RecordSource for DirSource {
    fn start_offset(&mut self) -> Result<Offset, ReadError> {
        let lost = self.segments.missing_start()?.map(|missing| missing.offsets.start);
        Ok(lost.unwrap_or_else(|| self.segments.start_offset()))
    }

    fn remote_offsets(&mut self) -> Result<Range<Offset>, ReadError> {
        self.segments.remote_offsets()
    }

    fn end_offset(&mut self, _isolation: Isolation) -> Result<Offset, ReadError> {
        self.segments.read_checkpoints()?;
        let end = self.segments.end_offset()?;
        Ok(self.bound().map_or(end, |bound| bound.min(end)))
    }

    fn fetch(&mut self, request: FetchRequest, chunk: &mut Chunk) -> Result<(), ReadError> {
        self.segments.fetch(request.offset, request.max_bytes, chunk)?;
        self.segments.check(request.offset, chunk)?;
        self.may_have_skipped =
            chunk.bytes.len() > MAX_WALK_BYTES || !chunk.is_dense_from(request.offset);
        if chunk.bytes.is_empty() && chunk.loss.is_none() {
            chunk.loss = self.segments.missing_tail(request.offset)?;
        }
        if self.bound().is_some() && !chunk.bytes.is_empty() {
            // The owner can have opened the log again.
            self.segments.read_checkpoints()?;
        }
        if self.bound().is_some() || request.isolation == Isolation::TxnCommitted {
            self.markers.revalidate(&mut self.segments, request.offset)?;
            self.isolate(request.isolation, chunk)?;
        }
        // An idle poll must stay cheap.
        if chunk.bytes.is_empty() {
            return Ok(());
        }
        self.segments.check_start(request.offset)?;
        // The sync follows the read, so that it covers every byte read.
        if let Some(sync) = &mut self.sync
            && let Some(end) = chunk.end_offset()
        {
            // A transaction is durable only with its marker.
            sync.sync_below(&self.segments, end.max(self.markers.scanned_end()))?;
        }
        Ok(())
    }

    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        self.segments.header_at(offset)
    }

    fn offset_before(&mut self, time: Timestamp) -> Result<Offset, ReadError> {
        self.begin_fresh()?;
        self.segments.offset_before(time)
    }

    fn check_deletes(&mut self, offset: Offset) -> Result<(), ReadError> {
        if offset <= self.segments.start_offset() {
            return self.begin_fresh();
        }
        if !self.may_have_skipped {
            return Ok(());
        }
        let below = Ledger::read(&Io::new(), self.segments.path())?.expired.tombstones_below;
        if below > offset.max(self.fresh_below) {
            return Err(ReadError::MissedDeletes { offset, below });
        }
        Ok(())
    }

    fn compacted_below(&mut self) -> Result<Offset, ReadError> {
        self.segments.compacted_below()
    }

    fn missing_at(&mut self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        self.segments.missing_at(offset)
    }

    fn is_accepted(&mut self, offsets: Range<Offset>) -> Result<bool, ReadError> {
        self.segments.is_accepted(offsets)
    }
}
