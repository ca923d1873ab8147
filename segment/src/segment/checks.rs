//! Verifies batches before their bytes are served, and remembers which bytes need no second check.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use alluvium_platform::blocking;
use alluvium_platform::cache::{Loader, is_cached};
use alluvium_record_format::{Offset, Position};
use arc_swap::ArcSwapOption;

use super::Segment;
use super::locate::before;
use crate::error::SegmentError;
use crate::io::cold;
use crate::slice::SegmentSlice;
use crate::walk::{CorruptRange, Span};

/// Each change copies the list. Scattered reads that exceed this are checked again.
const MAX_RANGES: usize = 1024;
/// The bounds on what a read of uncached data loads for itself and its successors.
const LOAD_BYTES: Range<u32> = 512 << 10..4 << 20;
/// A check reads a whole block, so it verifies at least this much for the next small reads.
const MIN_CHECK_BYTES: u32 = 128 << 10;

/// The bytes of a log file that are known to be valid batches.
#[derive(Debug)]
pub(super) struct Checked {
    /// Whether the file had batches when it was opened.
    pub(super) is_inherited: bool,
    /// This process has written the bytes from here on.
    written_from: AtomicU32,
    /// Sorted, with a space between any two.
    ranges: ArcSwapOption<Vec<Range<u32>>>,
    has_transactions: AtomicBool,
}

impl Checked {
    pub(super) fn new(size: u32) -> Self {
        let (ranges, has_transactions) = Default::default();
        Self { is_inherited: size > 0, written_from: size.into(), ranges, has_transactions }
    }

    pub(super) fn contains(&self, Range { start, end }: Range<u32>) -> bool {
        let end = end.min(self.written_from.load(Ordering::Acquire));
        start >= end
            || self.ranges.load().as_ref().is_some_and(|all| {
                all.get(all.partition_point(|it| it.end < end)).is_some_and(|it| it.start <= start)
            })
    }

    fn add(&self, new: Range<u32>) {
        if new.is_empty() {
            return;
        }
        self.ranges.rcu(|all| {
            let mut all = all.as_deref().filter(|it| it.len() < MAX_RANGES).cloned();
            let ranges = all.get_or_insert_default();
            let first = ranges.partition_point(|it| it.end < new.start);
            let last = ranges.partition_point(|it| it.start <= new.end);
            let join = |a: Range<u32>, b: Range<u32>| a.start.min(b.start)..a.end.max(b.end);
            let joined = ranges.drain(first..last).fold(new.clone(), join);
            ranges.insert(first, joined);
            all.map(Arc::new)
        });
    }

    fn forget(&self, Range { start, end }: Range<u32>) {
        let written_from = self.written_from.fetch_max(end, Ordering::AcqRel);
        self.ranges.rcu(|all| {
            let kept = all.as_deref()?.iter().take_while(|it| it.start < start);
            Some(Arc::new(kept.map(|it| it.start..it.end.min(start)).collect::<Vec<_>>()))
        });
        self.add(written_from..start);
    }
}

impl Segment {
    /// Like [`find_corruption`](Self::find_corruption) for the batches in `bytes`, but reads
    /// nothing if this process has written them or has verified them before.
    ///
    /// # Errors
    ///
    /// Fails like `find_corruption`.
    pub fn check(
        &self,
        start: Offset,
        bytes: Range<Position>,
        next_base: impl FnOnce() -> Option<Offset>,
    ) -> Result<Option<CorruptRange>, SegmentError> {
        if self.checked.contains(bytes.start.get()..bytes.end.get()) {
            return Ok(None);
        }
        self.find_corruption(start, bytes.end, next_base())
    }

    /// Verifies the CRCs and offsets of the batches from offset `start` to position `until`.
    /// `next_base` is the base offset of the next segment, if there is one.
    ///
    /// Returns the first corrupt range that ends after `start`, or else an earlier one that was not
    /// known. Lookups then [skip](Self::skip_corruption) it, so repeat those that came before.
    ///
    /// # Errors
    ///
    /// Returns `Gone`, `Index` or `Io` if a file cannot be read.
    pub fn find_corruption(
        &self,
        start: Offset,
        until: Position,
        next_base: Option<Offset>,
    ) -> Result<Option<CorruptRange>, SegmentError> {
        self.log.truncations().retrying(|| self.verify(start, until, next_base.or(self.limit())))
    }

    fn verify(
        &self,
        start: Offset,
        until: Position,
        next_base: Option<Offset>,
    ) -> Result<Option<CorruptRange>, SegmentError> {
        // The batch before `start` confirms the base offset of the next, which no CRC covers.
        let (walker, at) = self.walk_from_valid_entry(before(start))?;
        let mut valid = at.get()..at.get();
        let (mut walker, mut found) = (walker.limit(next_base), None);
        let end = until.get().max(valid.start.saturating_add(MIN_CHECK_BYTES));
        while valid.end < end
            && let Some(span) = walker.next_span()?
        {
            match span {
                Span::Batch(head) => {
                    if head.header.is_some_and(|it| it.attributes().is_transactional()) {
                        self.checked.has_transactions.store(true, Ordering::Release);
                    }
                    // Only the next segment bounds the offsets of a sealed segment's last batch.
                    let is_last = head.end().get() >= self.size_bytes();
                    if is_last && next_base.is_none() && !self.is_active() {
                        break;
                    }
                    valid.end = head.end().get();
                }
                Span::Corrupt(range) if range.start >= until && range.first_offset > start => break,
                Span::Corrupt(range) => {
                    let is_new = self.note_corruption(range.start, next_base);
                    if range.next_offset.is_none_or(|it| it > start) {
                        found = Some(range);
                        break;
                    }
                    found = found.or(is_new.then_some(range));
                    self.checked.add(valid);
                    valid = range.end.get()..range.end.get();
                }
            }
        }
        self.checked.add(valid);
        Ok(found)
    }

    /// Returns whether a [check](Self::check) has met a transactional batch.
    #[must_use]
    pub fn has_checked_transactions(&self) -> bool {
        self.checked.has_transactions.load(Ordering::Acquire)
    }

    /// Makes the next [check](Self::check) read the batches from `position` on.
    pub fn forget_checks(&self, position: Position) {
        self.checked.forget(position.get()..self.size_bytes());
    }

    /// Runs `read`, a lookup at `start`, and [forgets the checks](Self::forget_checks) of its slice
    /// if that comes from the disk. Where the kernel does not tell, it counts as cached.
    ///
    /// # Errors
    ///
    /// Returns the error of `read`, or `Gone`, `Index` or `Io` if a file cannot be opened.
    pub fn distrusting_disk(
        &self,
        start: Offset,
        read: impl FnOnce() -> Result<Option<SegmentSlice>, SegmentError>,
    ) -> Result<Option<SegmentSlice>, SegmentError> {
        // The lookup reads headers, which can load all of a small slice.
        let misses = cold::misses();
        let is_entry_cold = !blocking::has_handler() && {
            let at = u64::from(self.index_entry(start)?.map_or(0, |it| it.position.get()));
            !is_cached(&*self.log_share()?, at..at + 1)
        };
        let mut found = read()?;
        let Some(slice) = found.as_mut().filter(|it| !it.is_empty()) else { return Ok(found) };
        let from = slice.position().get();
        let until = |len: u32| from.into()..from.saturating_add(len).min(self.size_bytes()).into();
        if is_entry_cold || misses != cold::misses() || !is_cached(slice.file(), until(slice.len()))
        {
            // The kernel reads ahead, so the later pages will not look loaded either.
            self.forget_checks(slice.position());
            // The check reads small blocks. One long read saves seeks, and serves the next slices.
            let ahead = slice.len().saturating_mul(4).clamp(LOAD_BYTES.start, LOAD_BYTES.end);
            // The check reports a failure.
            blocking::run(|| drop(Loader::new().load(slice.file(), until(ahead))));
            slice.was_cold = true;
        }
        Ok(found)
    }

    /// Notes a truncation, after which this process writes the bytes from `position` on.
    pub(crate) fn note_rewrite(&self, position: Position) {
        self.checked.written_from.fetch_min(position.get(), Ordering::AcqRel);
        self.forget_corruption(position);
    }
}

#[test]
fn checked_ranges_join_and_are_forgotten() {
    let checked = Checked::new(100);
    for range in [10..20, 40..50, 20..30, 90..100] {
        checked.add(range);
    }
    let known = |all: [Range<u32>; 4]| all.map(|it| checked.contains(it));
    assert_eq!(known([10..30, 25..45, 95..200, 0..5]), [true, false, true, false]);
    checked.forget(120..150);
    assert_eq!(known([90..120, 110..121, 150..200, 10..30]), [true, false, true, true]);
    checked.forget(25..150);
    assert_eq!(known([10..25, 10..26, 40..50, 150..200]), [true, false, false, true]);
}
