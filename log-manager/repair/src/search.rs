//! Finds records in parallel, continuing past corruption.
//!
//! Worker threads return only the byte ranges that hold matches or corruption. The calling thread
//! rereads those in order, so memory use does not depend on the size of the result.

mod filter;
mod ranges;

use std::num::NonZeroUsize;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use alluvium_record_format::{Codec, Corruption, Offset};
use alluvium_segment::EntryHead;

pub use self::filter::RecordFilter;
use crate::{LogFile, Partition, RepairError, ScanStep, Scanner, default_jobs, run_ordered};
use alluvium_log::read::{RecordDecoder, RecordRef};

/// The number of segments that are open at a time.
const OPEN_SEGMENTS: usize = 64;

/// Matches closer than this are reread as one range.
const GAP_BYTES: u64 = 128 << 10;

/// The number of consecutive listings that may be outdated by retention or compaction.
const MAX_LISTINGS: u32 = 16;

/// A search of segments or partitions. It takes no lock and verifies the CRC of each batch that
/// it decodes.
///
/// # Examples
///
/// ```
/// use std::{ops::ControlFlow, sync::Arc};
/// use alluvium_repair::{Partition, RecordFilter, Search, SearchEvent};
///
/// # let dir = tempfile::tempdir()?;
/// # std::fs::write(dir.path().join("00000000000000000000.log"), b"")?;
/// let mut filter = RecordFilter::default();
/// filter.predicate = Some(Arc::new(|record| record.key == Some(b"user-7")));
/// let partition = Partition::read(dir.path())?;
/// let first = Search::new(filter).partition(&partition, &mut |_, event| match event {
///     SearchEvent::Record(record, _) => ControlFlow::Break(record.offset),
///     _ => ControlFlow::Continue(()),
/// })?;
/// assert_eq!(first, None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Search {
    filter: RecordFilter,
    jobs: NonZeroUsize,
}

/// A match or a fault, reported in file order.
#[derive(Debug)]
#[non_exhaustive]
pub enum SearchEvent<'a> {
    /// A matching record and the codec of its batch. Magic 0 and 1 report no compression.
    Record(RecordRef<'a>, Codec),
    /// Bytes that are not a batch were skipped.
    Skipped(ScanStep),
    /// A batch has a wrong checksum or invalid records.
    Corrupt(Corruption),
    /// A batch was skipped because it starts at or after this base offset of the next segment.
    PastSegment(&'a EntryHead, Offset),
    /// A batch past the offset range is followed by one with this lower base offset.
    OutOfOrder(&'a EntryHead, Offset),
    /// These offsets were deleted during the search.
    Deleted(Range<Offset>),
}

type Listener<'a, B> = dyn FnMut(&Path, SearchEvent<'_>) -> ControlFlow<B> + 'a;

/// A byte range of a segment.
#[derive(Clone)]
struct Piece<'a> {
    file: &'a LogFile,
    bytes: Range<u64>,
    /// The base offset of the next segment.
    next: Option<Offset>,
}

impl Search {
    /// Creates a search that uses all CPUs and includes aborted records.
    #[must_use]
    pub fn new(filter: RecordFilter) -> Self {
        Self { filter, jobs: default_jobs() }
    }

    /// Sets the number of worker threads.
    #[must_use]
    pub const fn jobs(mut self, jobs: NonZeroUsize) -> Self {
        self.jobs = jobs;
        self
    }

    /// Searches one segment file until `listener` breaks. Returns the break value.
    pub fn segment<B>(
        self,
        file: &LogFile,
        listener: &mut Listener<'_, B>,
    ) -> Result<Option<B>, RepairError> {
        self.run(&[(file, None)], listener)
    }

    /// Searches a partition until `listener` breaks. Returns the break value.
    ///
    /// Records below the log start offset are included unless the filter excludes them.
    pub fn partition<B>(
        mut self,
        partition: &Partition,
        listener: &mut Listener<'_, B>,
    ) -> Result<Option<B>, RepairError> {
        partition.check_swaps()?;
        let list = |partition: &Partition| -> Vec<_> {
            partition.logs().map(|(files, log)| (files.base, log.path.clone())).collect()
        };
        let (mut logs, mut listings) = (list(partition), 0);
        loop {
            let Range { start, end } = self.filter.offsets;
            let first = logs.partition_point(|(base, _)| *base <= start).saturating_sub(1);
            let rest = &logs[first..];
            let count = rest.iter().take(OPEN_SEGMENTS).take_while(|(base, _)| *base < end).count();
            // Opening one more segment detects a compaction that merged it into its predecessor.
            let opened = rest.iter().take(count + 1).map(|(_, path)| LogFile::open(path));
            let files: Vec<_> = match opened.collect::<Result<_, RepairError>>() {
                Err(error) if error.is_not_found() && listings < MAX_LISTINGS => {
                    let from = rest[0].0.max(start);
                    (logs, listings) = (list(&Partition::read(&partition.path)?), listings + 1);
                    if let Some((base, _)) = logs.first().filter(|(base, _)| *base > from)
                        && let ControlFlow::Break(value) =
                            listener(&partition.path, SearchEvent::Deleted(from..*base))
                    {
                        return Ok(Some(value));
                    }
                    continue;
                }
                files => files?,
            };
            let base = |index: usize| rest.get(index).map(|(base, _)| *base);
            let window: Vec<_> = (0..count).map(|at| (&files[at], base(at + 1))).collect();
            match (self.run(&window, listener)?, base(count)) {
                (None, Some(next)) if next < end => self.filter.offsets.start = next,
                (value, _) => return Ok(value),
            }
            listings = 0;
        }
    }

    fn run<B>(
        &self,
        files: &[(&LogFile, Option<Offset>)],
        listener: &mut Listener<'_, B>,
    ) -> Result<Option<B>, RepairError> {
        let Self { filter, jobs } = self;
        let is_parallel = filter.is_selective() && jobs.get() > 1;
        let mut pieces = Vec::new();
        for &(file, next) in files {
            let bytes = ranges::narrow(file, filter)?;
            let parts = if is_parallel { ranges::split(file, bytes) } else { vec![bytes] };
            pieces.extend(parts.into_iter().map(|bytes| Piece { file, bytes, next }));
        }
        // `Err` ends the search with the result that it holds.
        let mut report = |piece: &Piece<'_>| match piece
            .scan(filter, |_, event| listener(piece.file.path(), event))
        {
            Ok(None) => Ok(()),
            result => Err(result),
        };
        let outcome = if is_parallel && pieces.len() > 1 {
            let work = |piece: &Piece<'_>| piece.ranges_to_report(filter);
            run_ordered(*jobs, &pieces, work, |done| {
                let Some((index, found)) = done else { return Ok(()) };
                let mut found = found.map_err(Err)?.into_iter();
                found.try_for_each(|bytes| report(&Piece { bytes, ..pieces[index] }))
            })
        } else {
            pieces.iter().try_for_each(report)
        };
        outcome.err().unwrap_or(Ok(None))
    }
}

impl Piece<'_> {
    fn ranges_to_report(&self, filter: &RecordFilter) -> Result<Vec<Range<u64>>, RepairError> {
        let mut found: Vec<Range<u64>> = Vec::new();
        self.scan(filter, |bytes, _| {
            match found.last_mut() {
                Some(last) if bytes.start <= last.end + GAP_BYTES => last.end = bytes.end,
                _ => found.push(bytes),
            }
            ControlFlow::<()>::Continue(())
        })?;
        Ok(found)
    }

    /// Passes each event to `emit`, with the bytes that must be scanned to reproduce it.
    fn scan<B>(
        &self,
        filter: &RecordFilter,
        mut emit: impl FnMut(Range<u64>, SearchEvent<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, RepairError> {
        let mut walk = Scanner::new(self.file, self.bytes.start);
        let (mut decoder, mut past_end, mut stop) = (RecordDecoder::default(), None, None);
        while stop.is_none() && walk.position() < self.bytes.end {
            let (start, step) = (walk.position(), walk.step()?);
            let end = walk.position();
            let head = match step {
                ScanStep::Entry(head) => head,
                ScanStep::End => break,
                _ => {
                    stop = emit(start..end, SearchEvent::Skipped(step)).break_value();
                    continue;
                }
            };
            if let Some(next) = self.next.filter(|next| head.base_offset >= *next) {
                stop = emit(start..end, SearchEvent::PastSegment(&head, next)).break_value();
                continue;
            }
            // A magic 0 or 1 wrapper states only its last offset.
            if head.base_offset >= filter.offsets.end && head.header.is_some() {
                past_end.get_or_insert((start, head));
                continue;
            }
            if let Some((at, high)) = past_end.take().filter(|_| head.header.is_some()) {
                let event = SearchEvent::OutOfOrder(&high, head.base_offset);
                stop = emit(at..end, event).break_value();
            }
            if stop.is_some() || !filter.may_match(&head) {
                continue;
            }
            let codec = head.header.and_then(|it| it.attributes().codec()).unwrap_or_default();
            let visit = |record: RecordRef<'_>| {
                if !filter.matches(&record) {
                    return ControlFlow::Continue(());
                }
                emit(start..end, SearchEvent::Record(record, codec))
            };
            let entry = walk.entry(&head)?.and_then(|it| it.verify_crc().map(|()| it));
            stop = match entry.map(|it| decoder.visit(&it.skipping_crc(), visit)) {
                Ok(Ok(stop)) => stop,
                Ok(Err(fault)) | Err(fault) => {
                    emit(start..end, SearchEvent::Corrupt(fault)).break_value()
                }
            };
        }
        Ok(stop)
    }
}
