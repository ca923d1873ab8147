//! Recognizes the retries that the producer state no longer covers.
//!
//! A producer snapshot stores only the last batch, but five can be appended and unacknowledged. If
//! a retry were rejected, the producer would send it again in a new epoch.
//!
//! All producers retry after a restart. The search therefore keeps the batches of every producer
//! that it passes, and no later retry reads those offsets again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use alluvium_record_format::{BatchHeader, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use alluvium_recovery::{BatchMetadata, BatchWindow, ProducerState};
use alluvium_segment::{Segment, SegmentError, WalkStep};

use super::append::offset_after;
use crate::log::{LogError, SegmentList, Shared};
use crate::sync::Mutex;

/// A retry gives up after this many batches, including those of other producers.
const MAX_BATCHES: usize = 100_000;
/// The most offsets that one step reads. The step then looks up their producers under the writer
/// lock.
const MAX_STEP_OFFSETS: i64 = 1024;
/// Adjacent searched ranges merge up to this many batches. A retry thus passes few ranges, and
/// still knows about how far it has come.
const MAX_MERGED_BATCHES: usize = 4096;

/// The offsets that retries have searched, and the batches found there.
#[derive(Debug, Default)]
pub(super) struct RetrySearch {
    /// Disjoint ranges, by their first offset.
    searched: BTreeMap<Offset, Searched>,
    /// Each producer's latest batches before those in the producer state, newest first. There are
    /// at most four.
    earlier: HashMap<(ProducerId, ProducerEpoch), Vec<BatchMetadata>>,
}

/// A range of offsets whose batch headers have been read.
#[derive(Clone, Copy, Debug)]
struct Searched {
    start: Offset,
    end: Offset,
    batches: usize,
}

impl Shared {
    /// Returns the batch that `retry` repeats, if it is among its producer's last five.
    pub(super) fn find_original(
        &self,
        retry: &BatchHeader,
    ) -> Result<Option<BatchMetadata>, LogError> {
        let mut writer = self.writer.lock();
        let missing = missing_batches(&writer.producers, retry);
        let Some((oldest, count)) = missing.filter(|it| precedes(retry, it.0.first_sequence()))
        else {
            return Ok(None);
        };
        let new = || Arc::new(Mutex::new(RetrySearch::default()));
        let search = Arc::clone(writer.retry_search.get_or_insert_with(new));
        drop(writer);
        // Concurrent retries wait here, and then use what this one has read.
        search.lock().find(self, retry, oldest.first_offset(), count)
    }
}

impl RetrySearch {
    /// Compares `retry` with its producer's last `count` batches below `known_from`.
    fn find(
        &mut self,
        shared: &Shared,
        retry: &BatchHeader,
        known_from: Offset,
        count: usize,
    ) -> Result<Option<BatchMetadata>, LogError> {
        let mut passed = 0;
        let first = self.first_step(known_from, shared.log_end());
        let mut end = first.end;
        // Steps double, so that a near original costs few reads even among large batches.
        let mut step = first.end.get() - first.start.get();
        loop {
            if let ControlFlow::Break(original) = self.compare(retry, end, count) {
                return Ok(original);
            }
            if passed >= MAX_BATCHES {
                return Ok(None);
            }
            let below = self.searched.range(..end).next_back().map(|(_, it)| *it);
            if let Some(below) = below.filter(|it| it.end >= end) {
                passed += below.batches_below(end.min(known_from));
                end = below.start;
                continue;
            }
            let floor = below.map_or(Offset::new(0), |it| it.end);
            let offsets = offset_after(end, -step).max(floor)..end;
            let read = shared.with_segments(|segments| read_step(segments, offsets.clone()))?;
            let Some((start, headers)) = read else { return Ok(None) };
            self.keep_batches(&shared.writer.lock().producers, &headers);
            // A step in a gap has also cost a read.
            let range = Searched { start: start.max(floor), end, batches: headers.len().max(1) };
            self.add_range(range);
            passed += range.batches_below(known_from);
            end = range.start;
            step = (step * 2).min(MAX_STEP_OFFSETS);
        }
    }

    /// Returns the offsets at which a search below `end` starts.
    ///
    /// If producers retry in the order of their batches, each search starts just past the previous
    /// one. It then reads ahead, but no more batches than that range already has.
    fn first_step(&self, end: Offset, log_end: Offset) -> Range<Offset> {
        let below = self.searched.range(..end).next_back().map(|(_, it)| it);
        let ahead = below.filter(|it| it.end < end).map(|it| {
            let count = i64::try_from(it.batches).unwrap_or(i64::MAX).min(MAX_STEP_OFFSETS);
            it.end..offset_after(it.end, count).min(log_end)
        });
        ahead.filter(|it| it.end > end).unwrap_or(offset_after(end, -1)..end)
    }

    /// Compares `retry` with the batches from offset `from` on. Breaks if they decide it.
    fn compare(
        &self,
        retry: &BatchHeader,
        from: Offset,
        count: usize,
    ) -> ControlFlow<Option<BatchMetadata>> {
        let earlier =
            retry.producer_id().and_then(|id| self.earlier.get(&(id, retry.producer_epoch())));
        // Unsearched offsets may separate the producer's other batches from these.
        let reached = earlier.into_iter().flatten().take_while(|it| it.last_offset >= from);
        let sequences = retry.base_sequence().zip(retry.last_sequence());
        for (number, batch) in (1..).zip(reached) {
            if sequences == Some((batch.first_sequence(), batch.last_sequence)) {
                return ControlFlow::Break(Some(*batch));
            }
            if number == count || !precedes(retry, batch.first_sequence()) {
                return ControlFlow::Break(None);
            }
        }
        ControlFlow::Continue(())
    }

    /// Keeps the batches that may be among the last five of a known producer.
    fn keep_batches(&mut self, producers: &ProducerState, headers: &[BatchHeader]) {
        for header in headers {
            // A transaction marker has no sequence.
            if let Some((id, last_sequence)) = header.producer_id().zip(header.last_sequence())
                && let Some((oldest, count)) = missing_batches(producers, header)
                && header.last_offset() < oldest.first_offset()
            {
                let mut batch = BatchMetadata::default();
                batch.last_sequence = last_sequence;
                batch.last_offset = header.last_offset();
                batch.offset_delta = header.last_offset_delta();
                batch.timestamp = header.max_timestamp().unwrap_or(Timestamp::new(-1));
                let earlier = self.earlier.entry((id, header.producer_epoch())).or_default();
                let newest_first = |it: &BatchMetadata| Reverse(it.last_offset);
                if let Err(at) = earlier.binary_search_by_key(&newest_first(&batch), newest_first)
                    && at < count
                {
                    earlier.truncate(count - 1);
                    earlier.insert(at, batch);
                }
            }
        }
    }

    /// Records a searched range, and merges it with small neighbours.
    fn add_range(&mut self, mut range: Searched) {
        debug_assert!(range.start < range.end, "a step makes progress: {range:?}");
        let below = self.searched.range(..range.end).next_back().map(|(_, it)| *it);
        debug_assert!(below.is_none_or(|it| it.end <= range.start), "{below:?} overlaps {range:?}");
        let above = self.searched.get(&range.end).copied();
        for other in below.filter(|it| it.end == range.start).into_iter().chain(above) {
            let batches = range.batches + other.batches;
            if batches <= MAX_MERGED_BATCHES {
                self.searched.remove(&other.start);
                let start = range.start.min(other.start);
                range = Searched { start, end: range.end.max(other.end), batches };
            }
        }
        self.searched.insert(range.start, range);
    }
}

impl Searched {
    /// Returns a lower bound of the range's batches below `offset`.
    fn batches_below(&self, offset: Offset) -> usize {
        if self.end <= offset { self.batches } else { 0 }
    }
}

/// Returns the oldest known batch of the producer and epoch of `header`, and how many of its last
/// five are unknown. Returns `None` if no batch is known, or all five are.
fn missing_batches(
    producers: &ProducerState,
    header: &BatchHeader,
) -> Option<(BatchMetadata, usize)> {
    let entry = producers.producer(header.producer_id()?)?;
    let known = entry.batches.as_slice();
    let count = BatchWindow::CAPACITY - known.len();
    let is_missing = count > 0 && entry.producer_epoch == header.producer_epoch();
    known.first().filter(|_| is_missing).map(|oldest| (*oldest, count))
}

/// Reads the batch headers at the end of `offsets`, within one segment. Returns the first offset
/// that they cover, or `None` if the offsets are below the first segment.
fn read_step(
    segments: &SegmentList,
    offsets: Range<Offset>,
) -> Result<Option<(Offset, Vec<BatchHeader>)>, LogError> {
    let last = offset_after(offsets.end, -1);
    let Some(segment) = segments.reaching(last).next() else { return Ok(None) };
    let start = offsets.start.max(segment.base_offset());
    // Only a lookup skips kept corruption. It also reports no failure in a batch that the retry
    // does not need, and repeats a read that a truncation has disturbed.
    if start < last
        && !segment.skips_corruption()
        && let Some(walked) = walk_headers(segment, start..offsets.end)
    {
        return Ok(Some(walked));
    }
    Ok(Some(look_up_header(segment, last)?))
}

/// Reads the headers of the batches that overlap `offsets`. Returns `None` after any failure.
fn walk_headers(segment: &Segment, offsets: Range<Offset>) -> Option<(Offset, Vec<BatchHeader>)> {
    let first = segment.batch_of(offsets.start).ok()?.filter(|it| it.base_offset < offsets.end);
    let Some(first) = first else { return Some((offsets.start, Vec::new())) };
    let mut headers = Vec::from_iter(first.header);
    let mut walker = segment.walk(first.end()).ok()?.headers_only();
    let mut next = first.next_offset();
    while next < offsets.end {
        match walker.step().ok()? {
            WalkStep::Entry(head) if head.base_offset < next => return None,
            WalkStep::Entry(head) if head.base_offset < offsets.end => {
                headers.extend(head.header);
                next = offset_after(head.last_offset, 1);
            }
            WalkStep::Entry(_) | WalkStep::End => break,
            WalkStep::Corrupt(_) => return None,
        }
    }
    Some((offsets.start.min(first.base_offset), headers))
}

/// Reads the header of the batch that contains `offset`, if there is one.
fn look_up_header(
    segment: &Segment,
    offset: Offset,
) -> Result<(Offset, Vec<BatchHeader>), SegmentError> {
    // In a gap, the lookup returns the following batch.
    let batch = segment.batch_of(offset)?.filter(|it| it.base_offset <= offset);
    Ok(batch.map_or((offset, Vec::new()), |it| (it.base_offset, Vec::from_iter(it.header))))
}

/// Returns whether a batch starts before `sequence`. Sequences wrap at 31 bits.
fn precedes(batch: &BatchHeader, sequence: Sequence) -> bool {
    let distance = |it: Sequence| sequence.get().wrapping_sub(it.get()) & i32::MAX;
    batch.base_sequence().is_some_and(|it| (1..=i32::MAX / 2).contains(&distance(it)))
}
