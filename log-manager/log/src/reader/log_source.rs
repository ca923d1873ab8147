//! Fetches batches from an open log.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use alluvium_record_format::{BatchHeader, Corruption, Entry, Offset, ProducerId, Timestamp};
use alluvium_segment::{BatchWalker, FileKind, SegmentFileName, SegmentSlice};
use alluvium_sparse_index::AbortedTxn;

use super::error::ReadError;
use super::markers::{Batches, Markers};
use super::options::after;
use super::outcomes::corrected;
use super::record::BatchMeta;
use super::source::{Chunk, FetchRequest, RecordSource};
use crate::log::{Gap, Sign, TableRead};
use crate::read::MissingOffsets;
use crate::{Fetched, Isolation, Log, LogError, OffsetQuery};

/// The local segments of an open [`Log`], as a [`RecordSource`].
#[derive(Clone)]
pub struct LogSource {
    log: Log,
    outcomes: Option<Outcomes>,
    markers: Option<Box<Markers>>,
    read: TableRead,
}

impl std::fmt::Debug for LogSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogSource").field("log", &self.log).finish_non_exhaustive()
    }
}

/// What is known about the transactions between the reader and the next loss.
#[derive(Clone, Debug)]
struct Outcomes {
    /// The offsets that this applies to.
    offsets: Range<Offset>,
    /// The loss at their end, and each producer's last marker before it.
    loss: Option<(MissingOffsets, HashMap<ProducerId, Offset>)>,
}

impl LogSource {
    /// Creates a source that keeps `log` open.
    #[must_use]
    pub fn new(log: Log) -> Self {
        Self { log, outcomes: None, markers: None, read: TableRead::default() }
    }

    /// Returns the loss that a committed read at `offset` cannot reach, because a transaction is
    /// open. Its marker may be in that loss, and no replica can supply it.
    fn loss_past_open_transaction(
        &self,
        offset: Offset,
    ) -> Result<Option<MissingOffsets>, ReadError> {
        let stable = self.log.last_stable_offset();
        if !(self.log.copies().is_sole() && stable <= offset && stable < self.log.high_watermark())
        {
            return Ok(None);
        }
        let lost =
            self.log.gaps(offset..Offset::MAX, Sign::Unread)?.into_iter().find_map(
                |gap| match gap {
                    Gap::Corrupt(offsets) => Some(MissingOffsets::new(self.log.name(), offsets)),
                    gap => gap.lost(),
                },
            );
        let Some(lost) = lost else { return Ok(None) };
        let first = Local(&self.log).header_at(stable)?.filter(|it| it.last_offset() >= offset);
        Ok(Some(
            first
                .map_or_else(|| lost.clone(), |it| lost.undecided(stable..after(it.last_offset()))),
        ))
    }

    /// Hides the aborted batches of `chunk`. The entries that this process has `listed` are
    /// trusted, and the markers confirm the others.
    fn hide_aborted(&mut self, listed: &[AbortedTxn], chunk: &mut Chunk) -> Result<(), ReadError> {
        let (mut headers, mut index) = (Vec::new(), 0);
        while let Ok(entry) = chunk.entry(index)
            && (index > 0 || entry.last_offset() < self.log.indexed_from())
        {
            index += entry.bytes().len();
            if let Entry::Batch(batch) = entry {
                headers
                    .extend(Some(*batch.header()).filter(|it| it.attributes().is_transactional()));
            }
        }
        let markers = (!headers.is_empty()).then(|| self.markers.get_or_insert_default());
        // The reader reports a loss when a transaction depends on it.
        let corrected = markers.map(|it| corrected(&self.log, it, &headers, listed, true));
        match corrected.transpose()?.flatten() {
            Some(derived) => chunk.aborted.extend(derived),
            None => listed.iter().for_each(|txn| {
                chunk.aborted.insert(txn.producer_id, txn.first_offset..=Offset::MAX);
            }),
        }
        Ok(())
    }
}

/// Reads the local segments of a log.
pub(super) struct Local<'a>(pub(super) &'a Log);

/// The aborted transactions that the index lists for a chunk.
type Listed = Vec<AbortedTxn>;

impl Local<'_> {
    fn read(
        &self,
        offset: Offset,
        max: u32,
        isolation: Isolation,
    ) -> Result<(Fetched, Listed), ReadError> {
        // The reader checks the batches and gaps itself, because it also sees those inside a chunk.
        self.0.read_as_indexed(offset, max, isolation).map_err(|error| match error {
            LogError::OffsetOutOfRange { .. } => {
                ReadError::OutOfRange { offset, start: self.0.local_log_start_offset() }
            }
            error => error.into(),
        })
    }

    /// Returns a walker over the first `len` bytes of a slice.
    pub(super) fn walk(&self, slice: &SegmentSlice, len: u64) -> BatchWalker {
        let (dir, name) = (self.0.dir(), SegmentFileName::new(slice.segment_base(), FileKind::Log));
        let (file, path) = (Arc::clone(slice.file()), dir.path().join(name.to_string()));
        let end = u64::from(slice.position().get()) + len;
        let mut walker = BatchWalker::from_file(dir.io().clone(), file, &path, 0..end);
        walker.seek(slice.position());
        walker.headers_only()
    }

    /// Fills `chunk`, which stays empty if the file ends before the slice.
    fn read_slice(
        &self,
        slice: &SegmentSlice,
        uncached: bool,
        chunk: &mut Chunk,
    ) -> Result<Result<(), Corruption>, ReadError> {
        let (dir, name) = (self.0.dir(), SegmentFileName::new(slice.segment_base(), FileKind::Log));
        // A tail fetches from one file many times, and a path costs several allocations.
        if chunk.path.file_name().and_then(|it| SegmentFileName::parse(it.to_str()?)) != Some(name)
        {
            chunk.path = dir.file_path(name);
        }
        chunk.position = slice.position();
        let io = if uncached { &dir.io().clone().uncached() } else { dir.io() };
        let read = slice.read_batches(io, &chunk.path, &mut chunk.bytes)?;
        Ok(read
            .and_then(|()| if chunk.bytes.is_empty() { Ok(()) } else { chunk.entry(0).map(drop) }))
    }

    fn try_fetch(&self, request: FetchRequest, chunk: &mut Chunk) -> Result<Listed, ReadError> {
        let (fetched, listed) = self.read(request.offset, request.max_bytes, request.isolation)?;
        let Some(slice) = fetched.slice else {
            chunk.bytes.clear();
            return self
                .check_lengths(request.offset..fetched.position.offset, None)
                .map(|()| listed);
        };
        self.check_lengths(request.offset..slice.base_offset(), Some(&slice))?;
        let read = self.read_slice(&slice, request.uncached, chunk)?;
        if read.is_ok() && chunk.bytes.is_empty() && !slice.is_empty() {
            self.check_lengths(request.offset..after(slice.base_offset()), None)?;
        }
        if slice.is_truncated() {
            // Later appends can have reused the positions, also above the isolation level's bound.
            return self.try_fetch(request, chunk);
        }
        read.map_err(ReadError::corrupt(&chunk.path))?;
        let end = u64::from(slice.position().get()) + u64::from(slice.len());
        if let Some(next) = self.0.base_after(slice.segment_base(), end) {
            let len = chunk.bytes.len();
            chunk.end_before(next).map_err(ReadError::corrupt(&chunk.path))?;
            if chunk.bytes.len() < len {
                self.0.hosting().check_segments(request.offset..next)?;
            }
        }
        Ok(listed)
    }

    /// Fails if a fetch has `skipped` offsets because their segment is shortened or corrupt.
    /// A gap that counts as lost is left to the reader, which may skip it or stop before it.
    fn check_lengths(
        &self,
        skipped: Range<Offset>,
        found: Option<&SegmentSlice>,
    ) -> Result<(), ReadError> {
        let Some((path, fault)) = self.0.hidden_batch(skipped.clone(), found)? else {
            return Ok(());
        };
        if self.missing_at(skipped.start)?.is_some() {
            return Ok(());
        }
        Err(ReadError::corrupt(&path)(fault))
    }

    fn is_accepted(&self, offsets: Range<Offset>) -> Result<bool, ReadError> {
        Ok(matches!(self.0.gaps(offsets, Sign::Unreadable)?[..], [Gap::Accepted(_)]))
    }

    fn fetch_visible(&self, request: FetchRequest, chunk: &mut Chunk) -> Result<Listed, ReadError> {
        let fetch = |request, chunk: &mut Chunk| match self.try_fetch(request, chunk) {
            // A concurrent truncation can invalidate the slice before it is read.
            Err(ReadError::Corrupt { .. }) => self.try_fetch(request, chunk),
            fetched => fetched,
        };
        fetch(request, chunk).or_else(|error| match self.0.lost_tail_end(request.offset) {
            Some(offset) if self.is_accepted(request.offset..offset)? => {
                fetch(FetchRequest { offset, ..request }, chunk)
            }
            _ => Err(error),
        })
    }
}

impl Batches for Local<'_> {
    fn fetch(&mut self, offset: Offset, max: u32, chunk: &mut Chunk) -> Result<(), ReadError> {
        let isolation = Isolation::LogEnd;
        self.fetch_visible(
            FetchRequest { offset, max_bytes: max, isolation, uncached: false },
            chunk,
        )
        .map(drop)
    }

    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        let slice = match self.read(offset, 1, Isolation::LogEnd) {
            Err(ReadError::OutOfRange { .. }) => None,
            fetched => fetched?.0.slice,
        };
        let Some(slice) = slice else { return Ok(None) };
        let (mut walker, at) = (self.walk(&slice, BatchHeader::LEN as u64), slice.position());
        Ok(BatchHeader::parse(walker.bytes(at, BatchHeader::LEN)?, at).ok().copied())
    }

    fn missing_at(&self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        Ok(self.0.gaps(offset..after(offset), Sign::Skipped)?.into_iter().find_map(Gap::lost))
    }

    fn lost(&self) -> Result<Vec<Range<Offset>>, ReadError> {
        Ok(self.0.hosting().accepted_losses())
    }
}

impl RecordSource for LogSource {
    fn start_offset(&mut self) -> Result<Offset, ReadError> {
        let lost = self.log.hosting().missing_start().map(|missing| missing.offsets.start);
        Ok(lost.unwrap_or_else(|| self.log.local_log_start_offset()))
    }

    fn remote_offsets(&mut self) -> Result<Range<Offset>, ReadError> {
        // Loaded first, so that a concurrent trim cannot pass for remote records.
        let end = self.log.local_log_start_offset();
        Ok(if self.log.config().remote_storage() {
            self.log.log_start_offset()..end
        } else {
            end..end
        })
    }

    fn end_offset(&mut self, isolation: Isolation) -> Result<Offset, ReadError> {
        Ok(self.log.serving().visible_end_offset(isolation))
    }

    fn fetch(&mut self, request: FetchRequest, chunk: &mut Chunk) -> Result<(), ReadError> {
        let visible = self.log.serving().visible_end_offset(request.isolation);
        let is_continued = !chunk.bytes.is_empty();
        let listed = Local(&self.log).fetch_visible(request, chunk)?;
        chunk.gapless_from = self.log.gapless_from();
        if let Some(gapless_from) = chunk.gapless_from {
            let skipped = chunk.skipped(request.offset).unwrap_or(request.offset..visible);
            let touched = skipped.start..after(skipped.end);
            // A gap between two chunks of one file needs no more checks than one inside a chunk.
            chunk.follows_in_file = is_continued
                && !chunk.bytes.is_empty()
                && chunk.position.get() > 0
                && skipped.end <= gapless_from;
            if !(skipped.is_empty() || chunk.follows_in_file) {
                self.log.hosting().check_segments(skipped)?;
            } else if request.offset < gapless_from
                && self.log.shortened_in(touched.clone()).is_some()
            {
                // The reader would take a batch that is missing inside the chunk for compacted.
                self.log.hosting().check_segments(touched.clone())?;
            }
            chunk.loss = self.log.hosting().known_loss(touched);
        }
        if request.isolation == Isolation::TxnCommitted {
            self.hide_aborted(&listed, chunk)?;
            if chunk.bytes.is_empty() && chunk.loss.is_none() {
                chunk.loss = self.loss_past_open_transaction(request.offset)?;
            }
        }
        Ok(())
    }

    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        Local(&self.log).header_at(offset)
    }

    fn offset_before(&mut self, time: Timestamp) -> Result<Offset, ReadError> {
        self.read = self.log.serving().fresh_read();
        let (start, end) = (self.log.local_log_start_offset(), self.log.log_end_offset());
        if time.get() <= 0 {
            return Ok(start);
        }
        let look_up = |query: OffsetQuery| self.log.offset_for(query.skip_missing());
        match look_up(OffsetQuery::AtOrAfter(time)) {
            Ok(Some(found)) => return Ok(found.offset),
            Ok(None) => {}
            Err(error) => return corrupt_segment(error).map(|base| base.max(start)),
        }
        // As in Kafka, the lookup ends at a segment without timestamps.
        let newest = match look_up(OffsetQuery::MaxTimestamp) {
            Ok(newest) => newest,
            Err(error) => return corrupt_segment(error).map(|_| start),
        };
        Ok(if newest.is_some_and(|newest| newest.timestamp < Some(time)) { end } else { start })
    }

    fn missing_at(&mut self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        Local(&self.log).missing_at(offset)
    }

    fn is_accepted(&mut self, offsets: Range<Offset>) -> Result<bool, ReadError> {
        Local(&self.log).is_accepted(offsets)
    }

    fn check_deletes(&mut self, offset: Offset) -> Result<(), ReadError> {
        self.log.serving().check_deletes(&mut self.read, offset)
    }

    fn compacted_below(&mut self) -> Result<Offset, ReadError> {
        Ok(self.log.compacted_below())
    }

    fn note_damage(&mut self, error: &ReadError) {
        self.log.serving().suspect(error);
    }

    fn stop_at(&mut self, offset: Offset) {
        self.read.stop_at(offset);
    }

    fn truncation_count(&self) -> u64 {
        self.log.truncation_count()
    }

    fn counts_truncations(&self) -> bool {
        true
    }

    fn was_truncated(&mut self, offset: Offset, since: u64) -> Result<bool, ReadError> {
        let gaps = self.log.gaps(offset..after(offset), Sign::Changed { truncations: since })?;
        Ok(matches!(gaps[..], [Gap::Truncated]))
    }

    fn check_outcome(&mut self, batch: &BatchMeta) -> Result<(), ReadError> {
        let offset = batch.last_offset;
        if self.outcomes.as_ref().is_none_or(|known| !known.offsets.contains(&offset)) {
            let missing = self.log.missing_after(offset)?;
            let offsets = offset..missing.as_ref().map_or(Offset::MAX, |it| it.offsets.start);
            let markers = missing.as_ref().map(|_| self.log.last_markers(offsets.clone()));
            self.outcomes = Some(Outcomes { offsets, loss: missing.zip(markers.transpose()?) });
        }
        let Some(Outcomes { loss: Some((missing, markers)), .. }) = &self.outcomes else {
            return Ok(());
        };
        let marker = batch.producer_id.and_then(|producer| markers.get(&producer));
        if marker.is_some_and(|marker| *marker > offset)
            || self.log.hosting().is_gap_accepted(missing.offsets.clone())
        {
            return Ok(());
        }
        Err(ReadError::Missing(missing.undecided(batch.base_offset..after(offset))))
    }
}

/// Returns the base offset of the segment in which a lookup has met corruption, or else the error.
///
/// The reader scans from there, so that it can skip an accepted batch or report where one ends.
fn corrupt_segment(error: LogError) -> Result<Offset, ReadError> {
    let error = ReadError::from(error);
    let name = error.corruption().and_then(|(path, _)| path.file_name()?.to_str());
    name.and_then(SegmentFileName::parse).map(|name| name.offset).ok_or(error)
}
