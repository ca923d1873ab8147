//! Scrubbing one segment.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_record_format::{Entry, Offset, Position, Timestamp};
use alluvium_recovery::TopicPartition;
use alluvium_segment::page_cache::{drop_pages, residency};
use alluvium_segment::{FileKind, OffsetIndexView, Segment, SegmentError, TimeIndexView};

use super::ScrubDamageKind;

/// Scrub progress within a segment.
#[derive(Debug)]
pub(super) struct SegmentScrub {
    partition: TopicPartition,
    segment: Arc<Segment>,
    position: Position,
    /// The next index entries to check.
    offset_entry: usize,
    time_entry: usize,
    /// The largest timestamp so far, or `None` after a legacy message.
    largest: Option<Timestamp>,
}

/// The result of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) bytes: u64,
    pub(super) is_done: bool,
}

type Notify<'a> = dyn FnMut(&TopicPartition, PathBuf, ScrubDamageKind) + 'a;

impl SegmentScrub {
    pub(super) fn new(partition: TopicPartition, segment: Arc<Segment>) -> Self {
        Self {
            partition,
            segment,
            position: Position::new(0),
            offset_entry: 0,
            time_entry: 0,
            largest: Some(Timestamp::new(-1)),
        }
    }

    /// Continues for `budget` bytes or to the end of the segment.
    pub(super) fn run(&mut self, budget: i64, notify: &mut Notify<'_>) -> Read {
        let from = self.position;
        let cached = self.cached_pages(budget);
        let is_done = match self.walk(budget, cached.is_none(), notify) {
            Ok(is_done) => is_done,
            // Deleted concurrently by retention, compaction or truncation.
            Err(SegmentError::Gone { .. } | SegmentError::Truncated { .. }) => true,
            Err(SegmentError::Corrupt { path, source, .. }) => {
                notify(&self.partition, path, ScrubDamageKind::Batch(source));
                true
            }
            Err(error) => {
                let path = self.segment.path(FileKind::Log);
                notify(&self.partition, path, ScrubDamageKind::Unreadable(error));
                true
            }
        };
        if let Some(cached) = cached {
            self.release(from, &cached);
        }
        let bytes = u64::from(self.position.get().saturating_sub(from.get()));
        // Charge at least one byte, so that empty segments consume budget.
        Read { bytes: bytes.max(1), is_done }
    }

    /// Returns whether the end is reached. With `is_uncached`, the kernel evicts what it reads.
    fn walk(
        &mut self,
        budget: i64,
        is_uncached: bool,
        notify: &mut Notify<'_>,
    ) -> Result<bool, SegmentError> {
        let indexes = (self.segment.offset_index()?, self.segment.time_index()?);
        let walker = self.segment.walk(self.position)?;
        let mut walker = if is_uncached { walker.uncached() } else { walker };
        let from = i64::from(self.position.get());
        while let Some(entry) = walker.next_entry()? {
            let found = Found::of(&entry);
            if let Err(damage) = entry.verify_crc() {
                let path = self.segment.path(FileKind::Log);
                notify(&self.partition, path, ScrubDamageKind::Batch(damage));
            }
            self.check_offsets(&indexes.0, found, notify);
            self.check_times(&indexes.1, found, notify);
            self.position = walker.position();
            if i64::from(self.position.get()) - from >= budget {
                return Ok(false);
            }
        }
        if let Some(damage) = walker.tail() {
            let path = self.segment.path(FileKind::Log);
            notify(&self.partition, path, ScrubDamageKind::Batch(damage));
        } else {
            self.check_rest(&indexes.0, &indexes.1, notify);
        }
        Ok(true)
    }

    /// Checks that entries point to the start of a batch at or before their offset.
    fn check_offsets(&mut self, index: &OffsetIndexView, found: Found, notify: &mut Notify<'_>) {
        while let Some(entry) = index.entry(self.offset_entry)
            && entry.position <= found.position
        {
            if entry.position < found.position || entry.offset < found.first {
                self.report_offset_entry(index, notify);
            }
            self.offset_entry += 1;
        }
    }

    /// Checks that entries hold the largest timestamp up to their offset.
    fn check_times(&mut self, index: &TimeIndexView, found: Found, notify: &mut Notify<'_>) {
        let before = self.largest;
        self.largest = before.zip(found.largest).map(|(one, other)| one.max(other));
        while let Some(entry) = index.entry(self.time_entry)
            && entry.offset <= found.last
        {
            let fits = before
                .zip(self.largest)
                .is_none_or(|(before, after)| (before..=after).contains(&entry.timestamp));
            if !fits {
                self.report_time_entry(index, notify);
            }
            self.time_entry += 1;
        }
    }

    /// Reports index entries past the last batch.
    fn check_rest(
        &mut self,
        offsets: &OffsetIndexView,
        times: &TimeIndexView,
        notify: &mut Notify<'_>,
    ) {
        while self.offset_entry < offsets.len() {
            self.report_offset_entry(offsets, notify);
            self.offset_entry += 1;
        }
        while self.time_entry < times.len() {
            self.report_time_entry(times, notify);
            self.time_entry += 1;
        }
    }

    fn report_offset_entry(&self, index: &OffsetIndexView, notify: &mut Notify<'_>) {
        if let Some(found) = index.entry(self.offset_entry) {
            let (offset, position) = (found.offset, found.position);
            let kind = ScrubDamageKind::OffsetEntry { entry: self.offset_entry, offset, position };
            notify(&self.partition, self.segment.path(FileKind::OffsetIndex), kind);
        }
    }

    fn report_time_entry(&self, index: &TimeIndexView, notify: &mut Notify<'_>) {
        if let Some(found) = index.entry(self.time_entry) {
            let (offset, timestamp) = (found.offset, found.timestamp);
            let kind = ScrubDamageKind::TimeEntry { entry: self.time_entry, offset, timestamp };
            notify(&self.partition, self.segment.path(FileKind::TimeIndex), kind);
        }
    }

    /// Returns the byte ranges that are already in the page cache.
    fn cached_pages(&self, budget: i64) -> Option<Vec<std::ops::Range<u64>>> {
        let from = u64::from(self.position.get());
        let len = u64::try_from(budget).unwrap_or(0).saturating_add(AHEAD_BYTES);
        let end = from.saturating_add(len).min(u64::from(self.segment.size_bytes()));
        let file = self.segment.log_file().ok()?;
        let found = residency(&file, from..end.max(from)).ok()?;
        let bytes = |pages: &std::ops::Range<u64>| {
            pages.start * found.page_bytes..pages.end * found.page_bytes
        };
        Some(found.resident.iter().map(bytes).collect())
    }

    /// Evicts the pages that this run loaded.
    fn release(&self, from: Position, cached: &[std::ops::Range<u64>]) {
        let Ok(file) = self.segment.log_file() else { return };
        let (mut at, end) = (u64::from(from.get()), u64::from(self.position.get()));
        for range in cached {
            if at < range.start.min(end) {
                drop(drop_pages(&file, &(at..range.start.min(end))));
            }
            at = at.max(range.end);
        }
        if at < end {
            drop(drop_pages(&file, &(at..end)));
        }
    }
}

/// The batch fields that index entries are checked against.
#[derive(Clone, Copy, Debug)]
struct Found {
    first: Offset,
    last: Offset,
    position: Position,
    largest: Option<Timestamp>,
}

impl Found {
    fn of(entry: &Entry<'_>) -> Self {
        let position = entry.position();
        match entry {
            Entry::Batch(batch) => {
                let header = batch.header();
                Self {
                    first: header.base_offset(),
                    last: header.last_offset(),
                    position,
                    // A missing timestamp sorts first.
                    largest: Some(header.max_timestamp().unwrap_or(Timestamp::new(-1))),
                }
            }
            // A legacy wrapper message records only its last offset.
            _ => Self { first: Offset::new(0), last: Offset::MAX, position, largest: None },
        }
    }
}

/// The segment walker's read-ahead size.
const AHEAD_BYTES: u64 = 256 << 10;
