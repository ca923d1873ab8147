//! Locates batches in segment files that may roll, vanish or be replaced at any time.
//!
//! A file that starts at or below an offset and has a batch at or after it is authoritative for
//! that offset. Any other result is accepted only if the directory listing is the same before and
//! after the search. Otherwise a compaction swap could hide records.

use std::ops::Range;
use std::time::Duration;

use alluvium_node::{LogDir, PartitionPath};
use alluvium_record_format::{
    BatchHeader, CorruptClass, CorruptKind, Corruption, Offset, Position, Prefix, Timestamp,
};
use alluvium_recovery::DurableOffset;
use alluvium_segment::{BatchWalker, EntryHead, Io, Resync, SkippingWalker, Span, WalkStep};

use super::files::{SegmentFile, list};
use super::index::skip_older;
use crate::gaps::{DirGaps, Ledger, StartFile};
use crate::hosting::LogState;
use crate::read::MissingOffsets;
use crate::reader::error::ReadError;
use crate::reader::options::after;
use crate::reader::source::Chunk;

/// The number of searches that concurrent renames may invalidate in a row.
const MAX_ATTEMPTS: u32 = 100;

/// The number of times that a failure is rechecked, in case a concurrent write caused it.
const RECHECKS: u32 = 3;

/// The number of remembered positions, enough for the reader and the marker scan.
const HINTS: usize = 8;

/// A read-only view of a partition's segment files.
#[derive(Debug)]
pub(super) struct Segments {
    partition: PartitionPath,
    uncached: bool,
    files: Vec<SegmentFile>,
    /// The indexes of the swap files in `files`.
    swaps: Vec<usize>,
    state: LogState,
    /// Recently passed batches, which keep a scan linear when the offset index is missing.
    hints: Vec<(SegmentFile, Offset, Position)>,
    /// The file whose tail is known to be preallocated, so that polling does not rescan it.
    preallocated: Option<SegmentFile>,
    gaps: DirGaps,
    /// See [`DirGaps::inventory`].
    inventory: Option<(Ledger, Offset)>,
    /// The offset below which an only copy was synced when the reader opened it.
    synced: Offset,
}

/// A buffer for the batches found, and its size limit.
type Output<'a> = Option<(&'a mut Chunk, u32)>;

/// The result of a search for an offset.
enum Found {
    Batch(Option<BatchHeader>),
    /// The data ends at this offset.
    End(Offset),
}

impl Segments {
    pub(super) fn path(&self) -> &std::path::Path {
        self.partition.path()
    }

    pub(super) fn open(partition: PartitionPath, uncached: bool) -> Result<Self, ReadError> {
        let (files, state) = (list(partition.path())?, LogState::default());
        let (hints, gaps) = (Vec::new(), DirGaps::new(partition.clone(), None));
        let inventory = gaps.inventory()?;
        let mut segments = Self {
            partition,
            uncached,
            files,
            // `relist` fills it.
            swaps: Vec::new(),
            state,
            hints,
            preallocated: None,
            gaps,
            inventory,
            synced: Offset::default(),
        };
        segments.read_checkpoints()?;
        segments.synced = segments.gaps.tail_limit(segments.state.recovery_point)?;
        // A listing can miss a file that is being renamed, which would raise the start offset.
        for _ in 0..MAX_ATTEMPTS {
            if segments.relist(1)? {
                return Ok(segments);
            }
        }
        Err(segments.unstable())
    }

    pub(super) fn read_checkpoints(&mut self) -> Result<(), ReadError> {
        let io = Io::new();
        let checkpoints = LogDir::new(self.partition.log_dir()).checkpoints(&io)?;
        self.state = LogState::read(&io, &self.partition, &checkpoints)?;
        Ok(())
    }

    /// Returns the high watermark if a clean shutdown has stored it. Any other checkpoint lags
    /// acknowledged records.
    pub(super) fn exact_high_watermark(&self) -> Option<Offset> {
        self.state.high_watermark.filter(|_| self.state.clean)
    }

    pub(super) fn start_offset(&self) -> Offset {
        self.files
            .first()
            .map(|file| file.base)
            .unwrap_or_default()
            .max(self.state.log_start_offset)
    }

    /// Fails if an only copy has deleted `offset` since the checkpoints were read.
    pub(super) fn check_start(&mut self, offset: Offset) -> Result<(), ReadError> {
        // The start file changes first, and is cheaper to read than the checkpoints of all logs.
        if self.inventory.is_some()
            && StartFile::read(&Io::new(), self.path())?.and_then(|it| it.log_start) > Some(offset)
        {
            self.read_checkpoints()?;
        }
        let start = self.start_offset();
        if offset < start { Err(ReadError::OutOfRange { offset, start }) } else { Ok(()) }
    }

    /// Returns the offset below which the owner has synced the log, and the files with later ones.
    pub(super) fn unsynced(&self) -> Result<(Offset, &[SegmentFile]), ReadError> {
        // A closed log has no such file.
        let stored = DurableOffset::read(&Io::new(), self.path())?;
        let durable = stored.unwrap_or(self.state.recovery_point);
        Ok((durable, &self.files[self.floor(durable).unwrap_or(0)..]))
    }

    /// Returns the loss before the first segment.
    pub(super) fn missing_start(&self) -> Result<Option<MissingOffsets>, ReadError> {
        let Some(first) = self.files.first().filter(|it| !it.is_swap) else { return Ok(None) };
        Ok(self.gaps.missing_start(first.base)?.filter(|missing| missing.was_flushed))
    }

    pub(super) fn compacted_below(&self) -> Result<Offset, ReadError> {
        Ok(self.gaps.compacted_below(&Ledger::read(&Io::new(), self.path())?)?)
    }

    pub(super) fn remote_offsets(&self) -> Result<Range<Offset>, ReadError> {
        let (start, local) = (self.state.log_start_offset, self.start_offset());
        let is_remote = start < local && self.gaps.is_tiered_below(local)?;
        Ok(if is_remote { start..local } else { local..local })
    }

    /// Returns the loss in the gap that contains `offset`.
    pub(super) fn missing_at(&self, offset: Offset) -> Result<Option<MissingOffsets>, ReadError> {
        if offset < self.start_offset() {
            return Ok(self.missing_start()?.filter(|missing| missing.offsets.contains(&offset)));
        }
        if self.files.last().is_none_or(|last| offset >= last.base) || !self.swaps.is_empty() {
            return Ok(None);
        }
        Ok(self.gaps.loss_at(&self.files, offset)?.filter(|missing| missing.was_flushed))
    }

    /// Returns the synced records that an only copy has lost after `offset`, where its files end.
    pub(super) fn missing_tail(
        &mut self,
        offset: Offset,
    ) -> Result<Option<MissingOffsets>, ReadError> {
        // The owner reports a later loss, and a reader that follows the log must stay cheap.
        if offset >= self.synced {
            return Ok(None);
        }
        let gaps = DirGaps::new(self.partition.clone(), None);
        let mut search = || {
            gaps.missing_tail(|| match self.find(offset, &mut None)? {
                Found::End(end) => Ok::<_, ReadError>(end.max(self.start_offset())),
                Found::Batch(_) => Ok(Offset::MAX),
            })
        };
        // A concurrent truncation can follow the first read of the evidence.
        let lost = if search()?.is_some() { search()? } else { None };
        Ok(lost.filter(|it| offset < it.offsets.end))
    }

    /// Notes in `chunk` the loss that its fetch at `offset` has met in an only copy.
    pub(super) fn check(&mut self, offset: Offset, chunk: &mut Chunk) -> Result<(), ReadError> {
        let Some((ledger, gapless_from)) = &self.inventory else { return Ok(()) };
        chunk.gapless_from = Some(*gapless_from);
        let skipped = chunk.skipped(offset);
        let touched = offset..skipped.as_ref().map_or(Offset::MAX, |it| after(it.end));
        let found = if !self.gaps.matches(ledger, &self.files, touched.clone())? {
            self.gaps.mismatches(touched.clone())?
        } else if let Some(gap) = skipped.filter(|it| it.end > offset.max(*gapless_from)) {
            self.gaps.missing_batches(gap)?
        } else {
            return Ok(());
        };
        chunk.loss = found
            .into_iter()
            .find(|it| it.was_flushed && it.offsets.end > offset && it.offsets.start < touched.end);
        // The owner may have compacted the log.
        self.inventory = self.gaps.inventory()?;
        Ok(())
    }

    pub(super) fn is_accepted(&self, offsets: Range<Offset>) -> Result<bool, ReadError> {
        Ok(Ledger::read(&Io::new(), self.path())?.accepts_corruption(offsets))
    }

    /// Reads batches from `offset`. The first one has a valid CRC.
    pub(super) fn fetch(
        &mut self,
        offset: Offset,
        max_bytes: u32,
        chunk: &mut Chunk,
    ) -> Result<(), ReadError> {
        if offset < self.start_offset() {
            self.read_checkpoints()?;
        }
        let found = self.find(offset, &mut Some((&mut *chunk, max_bytes)))?;
        let start = self.start_offset();
        let is_past_end = matches!(found, Found::End(end) if offset > end.max(start));
        // The offsets of a lost tail are still part of the log.
        if offset < start || (is_past_end && !self.is_in_lost_tail(offset)?) {
            return Err(ReadError::OutOfRange { offset, start });
        }
        if matches!(found, Found::End(_)) {
            chunk.bytes.clear();
        }
        Ok(())
    }

    /// Returns the offset after the last batch, or after the synced records that are lost there.
    pub(super) fn end_offset(&mut self) -> Result<Offset, ReadError> {
        let mut end = self.start_offset();
        if let Found::End(found) = self.find(Offset::MAX, &mut None)? {
            end = end.max(found);
        }
        Ok(self.missing_tail(end)?.map_or(end, |lost| lost.offsets.end))
    }

    fn is_in_lost_tail(&mut self, offset: Offset) -> Result<bool, ReadError> {
        let last = Offset::new(offset.get().saturating_sub(1));
        Ok(self.missing_tail(last)?.is_some_and(|it| offset <= it.offsets.end))
    }

    pub(super) fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        Ok(if let Found::Batch(header) = self.find(offset, &mut None)? { header } else { None })
    }

    /// Returns an offset below which all records are older than `time`.
    pub(super) fn offset_before(&mut self, time: Timestamp) -> Result<Offset, ReadError> {
        let mut offset = self.start_offset();
        for (index, file) in self.files.iter().enumerate() {
            let floor = file.time_floor(self.partition.path(), time);
            let next = self.files.get(index + 1).map_or(Offset::MAX, |next| next.base);
            let floor = floor.filter(|(floor, _)| *floor < next);
            offset = floor.map_or(file.base, |(floor, _)| floor);
            // A sealed time index ends with the largest timestamp, unless it has lost entries.
            // After an error, the read starts here and reports it.
            if file.is_swap
                || !floor.is_some_and(|(_, is_last)| is_last)
                || self.reaches_time(*file, offset, time).unwrap_or(true)
            {
                let log = file.walk(self.partition.path()).ok();
                offset = log.and_then(|it| skip_older(it, file.base, time)).unwrap_or(offset);
                break;
            }
        }
        // After a crash, the index can point past the end of the log.
        Ok(if let Found::End(end) = self.find(offset, &mut None)? {
            offset.min(end)
        } else {
            offset
        })
    }

    /// Returns whether a valid batch of `file` from `offset` on has a timestamp at or after `time`.
    fn reaches_time(
        &self,
        file: SegmentFile,
        offset: Offset,
        time: Timestamp,
    ) -> Result<bool, ReadError> {
        let before = Timestamp::new(time.get().saturating_sub(1));
        Ok(self.walk_near(file, offset)?.newest_after(before, file.base)?.is_some())
    }

    /// Finds the first batch that ends at or after `offset`.
    fn find(&mut self, offset: Offset, out: &mut Output<'_>) -> Result<Found, ReadError> {
        if let Some(index) = self.floor(offset)
            && let Ok(found @ Found::Batch(_)) = self.find_in(index, offset, out)
        {
            return Ok(found);
        }
        let mut failures = 0;
        for _ in 0..MAX_ATTEMPTS {
            let mut found = Ok(Found::End(Offset::new(0)));
            let mut index = self.floor(offset).unwrap_or(0);
            while index < self.files.len() && matches!(found, Ok(Found::End(_))) {
                found = self.find_in(index, offset, out);
                index += 1;
            }
            // Files after the one with the batch do not matter, so frequent rolls are harmless.
            let relevant = if matches!(found, Ok(Found::End(_))) { usize::MAX } else { index };
            if !self.relist(relevant)? {
                continue;
            }
            if found.is_ok() || failures == RECHECKS {
                return found;
            }
            std::thread::sleep(Duration::from_millis(2 << failures));
            failures += 1;
        }
        Err(self.unstable())
    }

    fn unstable(&self) -> ReadError {
        ReadError::Unstable { path: self.partition.path().into() }
    }

    /// Lists the directory again. Returns whether the first `count` files are unchanged.
    fn relist(&mut self, count: usize) -> Result<bool, ReadError> {
        let old = std::mem::replace(&mut self.files, list(self.partition.path())?);
        self.swaps = (0..self.files.len()).filter(|index| self.files[*index].is_swap).collect();
        Ok(old.iter().take(count).eq(self.files.iter().take(count)))
    }

    /// Returns the base offset that ends a file. While a swap file exists, segments can overlap.
    fn next_base(&self, index: usize) -> Option<Offset> {
        let next = self.files.get(index + 1).filter(|_| self.swaps.is_empty());
        next.map(|it| it.base)
    }

    /// Returns the first file to search. A swap file can cover the segments listed after it.
    fn floor(&self, offset: Offset) -> Option<usize> {
        let count = self.files.partition_point(|file| file.base <= offset);
        self.swaps.iter().copied().rfind(|index| *index < count).or(count.checked_sub(1))
    }

    /// Searches one file. Like an open log, passes corruption that ends at or before `offset`.
    fn find_in(
        &mut self,
        index: usize,
        offset: Offset,
        out: &mut Output<'_>,
    ) -> Result<Found, ReadError> {
        let found = self.find_from(index, None, offset, out);
        // Only the batches around it show that a base offset is too high.
        let is_suspect = match &found {
            Ok(Found::Batch(header)) => header.is_some_and(|it| it.base_offset() > offset),
            found => matches!(found, Err(ReadError::Corrupt { .. })),
        };
        match is_suspect.then(|| self.past_corruption(index, offset)).transpose()?.flatten() {
            Some(position) => self.find_from(index, Some(position), offset, out),
            None => found,
        }
    }

    /// Returns the position after the last corruption that ends at or before `offset`, if any.
    fn past_corruption(&self, index: usize, offset: Offset) -> Result<Option<Position>, ReadError> {
        let file = self.files[index];
        let mut walker = self.walk_near(file, offset)?;
        let start = walker.position();
        let expected = match walker.step()? {
            WalkStep::Entry(head) if start.get() > 0 => head.base_offset,
            _ => file.base,
        };
        walker.seek(start);
        let mut spans =
            SkippingWalker::new(walker, file.base, expected).limit(self.next_base(index));
        let mut found = None;
        loop {
            match spans.next_span()? {
                Some(Span::Batch(head)) if head.last_offset < offset => {}
                Some(Span::Corrupt(range)) if range.next_offset.is_some_and(|it| it <= offset) => {
                    found = Some(range.end);
                }
                _ => return Ok(found),
            }
        }
    }

    /// Searches one file from `start`, or else from the closest known batch.
    fn find_from(
        &mut self,
        index: usize,
        start: Option<Position>,
        offset: Offset,
        out: &mut Output<'_>,
    ) -> Result<Found, ReadError> {
        let file = self.files[index];
        let mut walker = self.walk_near(file, offset)?;
        walker.seek(start.unwrap_or_else(|| walker.position()));
        let (mut end, mut passed) = (file.base, None);
        let is_active = index + 1 == self.files.len();
        let step = if is_active { BatchWalker::step_active } else { BatchWalker::step };
        let (at, step) = loop {
            match (walker.position(), step(&mut walker)?) {
                // The CRC does not cover the offset. Passing such a batch would hide it.
                (at, WalkStep::Entry(head)) if head.last_offset < end => {
                    let source = CorruptKind::out_of_range(head.last_offset.get()).at(at);
                    return Err(ReadError::corrupt(walker.path())(source));
                }
                (at, WalkStep::Entry(head)) if head.last_offset < offset => {
                    end = after(head.last_offset);
                    passed = Some((file, head.last_offset, at));
                }
                reached => break reached,
            }
        };
        if let Some(hint) = passed {
            self.hints.retain(|old| *old != hint);
            self.hints.truncate(HINTS - 1);
            self.hints.insert(0, hint);
        }
        let corruption = match step {
            WalkStep::End => return Ok(Found::End(end)),
            WalkStep::Corrupt(corruption) => corruption,
            WalkStep::Entry(head) => match read(&mut walker, &head, self.next_base(index), out)? {
                Ok(()) => return Ok(Found::Batch(head.header)),
                Err(corruption) => corruption,
            },
        };
        if is_active && self.is_unwritten(file, &mut walker, at, corruption)? {
            return Ok(Found::End(end));
        }
        Err(ReadError::corrupt(walker.path())(corruption))
    }

    /// Opens a walker at the closest known batch that does not end after `offset`.
    fn walk_near(&self, file: SegmentFile, offset: Offset) -> Result<BatchWalker, ReadError> {
        let walker = file.walk(self.partition.path())?;
        let mut walker = if self.uncached { walker.uncached() } else { walker };
        let hints = self.hints.iter().filter(|hint| hint.0 == file && hint.1 <= offset);
        let hint = hints.map(|hint| (hint.1, hint.2)).max();
        let entry = file.index_floor(self.partition.path(), offset);
        let entry = entry.map(|entry| (entry.offset, entry.position));
        // Either may be stale, so check it against the log.
        for (last, position) in [hint.max(entry), hint.min(entry)].into_iter().flatten() {
            walker.seek(position);
            if let WalkStep::Entry(head) = walker.step()?
                && (file.base..=last).contains(&head.last_offset)
                && (head.last_offset == last || walker.check_crc(&head)?.is_ok())
            {
                walker.seek(position);
                return Ok(walker);
            }
        }
        walker.seek(Position::new(0));
        Ok(walker)
    }

    /// Returns whether the invalid bytes at `at` are an unfinished append or preallocated space.
    fn is_unwritten(
        &mut self,
        file: SegmentFile,
        walker: &mut BatchWalker,
        at: Position,
        corruption: Corruption,
    ) -> Result<bool, ReadError> {
        if corruption.class() == CorruptClass::Incomplete {
            // A corrupt length looks the same, but valid batches follow it.
            return Ok(!matches!(walker.resync(at, Some(file.base))?, Resync::Entry(_)));
        }
        let next = walker.bytes(at, Prefix::LEN)?;
        if next.is_empty() || next.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        if self.preallocated != Some(file) && walker.resync(at, None)? == Resync::Zeros {
            self.preallocated = Some(file);
        }
        Ok(self.preallocated == Some(file))
    }
}

/// Fills the output, if there is one, and verifies its first batch.
fn read(
    walker: &mut BatchWalker,
    head: &EntryHead,
    next: Option<Offset>,
    out: &mut Output<'_>,
) -> Result<Result<(), Corruption>, ReadError> {
    let Some((chunk, max_bytes)) = out else { return Ok(Ok(())) };
    (chunk.path, chunk.position) = (walker.path().into(), head.position);
    let read = walker.read_from(head, *max_bytes, &mut chunk.bytes)?;
    let read = read.and_then(|()| chunk.verified(0).map(drop));
    Ok(read.and_then(|()| next.map_or(Ok(()), |next| chunk.end_before(next))))
}
