//! Lookups that reach the valid batches after a corrupt one.

use std::fs::File;
use std::sync::Arc;

use alluvium_record_format::{BatchHeader, Offset, Position};
use alluvium_sparse_index::{BuiltIndexes, IndexBuilder, OffsetEntry};

use super::Segment;
use super::locate::{before, pair_at};
use super::rebuild::batch_info;
use crate::error::SegmentError;
use crate::headers::{BatchAt, HeaderScan, SCRATCH_BYTES, Step};
use crate::names::FileKind;
use crate::walk::{CorruptRange, SkippingWalker, Span, WalkStep, to_usize};

/// What recovery knows about a segment whose lookups skip corruption.
#[derive(Clone, Debug, Default)]
pub(super) struct Skipping {
    /// The base offset of the next segment.
    limit: Option<Offset>,
    /// The positions at which the known corrupt ranges start, in ascending order.
    corrupt_at: Vec<Position>,
}

impl Segment {
    /// Makes lookups and index rebuilds continue after a corrupt batch.
    ///
    /// A lookup then returns `Corrupt` only if its target may be in a corrupt range. It verifies
    /// CRCs when the batch headers are not contiguous. `next_base` is the base offset of the next
    /// segment. A slice ends before any position in `corrupt_at`, which must ascend.
    pub fn skip_corruption(&self, next_base: Option<Offset>, corrupt_at: Vec<Position>) {
        self.skipping.store(Some(Arc::new(Skipping { limit: next_base, corrupt_at })));
    }

    /// Returns whether [`skip_corruption`](Self::skip_corruption) was called.
    #[must_use]
    pub fn skips_corruption(&self) -> bool {
        self.skipping.load().is_some()
    }

    /// Forgets the bounds that a new writer may invalidate.
    pub(super) fn reset_skipping(&self) {
        if self.skips_corruption() {
            self.skipping.store(Some(Arc::default()));
        }
    }

    /// Adds a corrupt range that a read has found. Returns whether it is new.
    pub(super) fn note_corruption(&self, start: Position, next_base: Option<Offset>) -> bool {
        let before = self.skipping.rcu(|known| {
            let mut known = known.as_deref().cloned().unwrap_or_default();
            known.limit = next_base.or(known.limit);
            if let Err(at) = known.corrupt_at.binary_search(&start) {
                known.corrupt_at.insert(at, start);
            }
            Some(Arc::new(known))
        });
        before.is_none_or(|it| !it.corrupt_at.contains(&start))
    }

    /// Forgets the corrupt ranges from `position` on.
    pub(super) fn forget_corruption(&self, position: Position) {
        self.skipping.rcu(|known| {
            let mut known = known.as_deref()?.clone();
            known.corrupt_at.retain(|it| *it < position);
            Some(Arc::new(known))
        });
    }

    /// Returns the start of the first known corrupt range after `position`, or `u32::MAX`.
    pub(super) fn valid_until(&self, position: Position) -> u32 {
        let skipping = self.skipping.load();
        let starts = skipping.as_ref().map_or(&[][..], |it| &it.corrupt_at);
        starts.get(starts.partition_point(|at| *at <= position)).map_or(u32::MAX, |at| at.get())
    }

    /// Returns the first valid batch that ends at or after `target`.
    pub(super) fn locate_skipping(
        &self,
        file: &File,
        target: Offset,
    ) -> Result<Option<BatchAt>, SegmentError> {
        let (target, generation) = (target.max(self.base), self.generation());
        let near = self.offset_hints()?.as_ref().map(|hints| hints.lookup_near(before(target)));
        let pair = near.as_ref().map_or((None, None), |near| pair_at(near, target));
        if let Some(batch) = self.locate_contiguous(file, target, pair)? {
            if let Some(near) = &near {
                self.verify_entry(near, target, &batch, generation)?;
            }
            return Ok(Some(batch));
        }
        let (mut walker, mut skipped) = (self.walk_skipping(target)?, None);
        while let Some(span) = walker.next_span()? {
            match span {
                Span::Corrupt(range) => skipped = Some(range),
                Span::Batch(head) if head.last_offset < target => skipped = None,
                Span::Batch(head) if head.base_offset > target && skipped.is_some() => break,
                Span::Batch(head) => return Ok(Some(head.into())),
            }
        }
        skipped.map_or(Ok(None), |range| Err(self.corrupt_range(&range)))
    }

    /// Returns the batch that contains `target`, if the index and the headers before it agree.
    fn locate_contiguous(
        &self,
        file: &File,
        target: Offset,
        (floor, next): (Option<OffsetEntry>, Option<OffsetEntry>),
    ) -> Result<Option<BatchAt>, SegmentError> {
        let (size, from) = (self.size_bytes(), floor.map_or(0, |entry| entry.position.get()));
        let gap = to_usize(next.map_or(size, |entry| entry.position.get()).saturating_sub(from));
        let is_exact = floor.is_some_and(|entry| entry.offset == target);
        // Batches larger than the index interval each have an entry, so try the next entry first.
        if let Some(entry) = next.filter(|_| !is_exact && gap > SCRATCH_BYTES - BatchHeader::LEN)
            && let Some(batch) = self.header_at(file, entry.position.get(), 0)?
            && is_dense(&batch)
            && batch.last_offset == entry.offset
            && batch.base_offset <= target
        {
            return Ok(Some(batch));
        }
        let (path, first_bytes) = (|| self.path(FileKind::Log), if is_exact { 0 } else { gap });
        let first_bytes = first_bytes + BatchHeader::LEN;
        let mut scan = HeaderScan::new(self.dir.io(), file, &path, (from, size), first_bytes);
        let mut expected = floor.is_none().then_some(self.base);
        while let Step::Batch(batch) = scan.step()? {
            let fits = match expected {
                Some(expected) => batch.base_offset == expected,
                None => floor.is_some_and(|entry| entry.offset == batch.last_offset),
            };
            if !fits || !is_dense(&batch) {
                break;
            }
            if batch.last_offset >= target {
                return Ok(Some(batch));
            }
            expected = Some(batch.next_offset());
        }
        Ok(None)
    }

    /// Starts a walk at the last index entry at or below `target` that points to a valid batch.
    /// Rebuilds the index if a later one does not.
    pub(super) fn walk_skipping(&self, target: Offset) -> Result<SkippingWalker, SegmentError> {
        let generation = self.generation();
        let floor = self.index_entry(target)?.filter(|entry| entry.offset <= target);
        let (walker, at) = self.walk_from_valid_entry(target)?;
        if floor.is_some_and(|it| it.position != at) && self.is_current(generation) {
            self.repair_for_later_lookups()?;
        }
        Ok(walker.limit(self.limit()))
    }

    /// Like [`walk_skipping`](Self::walk_skipping), but changes no index. Also returns the
    /// walk's position.
    pub(super) fn walk_from_valid_entry(
        &self,
        mut target: Offset,
    ) -> Result<(SkippingWalker, Position), SegmentError> {
        let mut walker = self.walk(Position::new(0))?.headers_only();
        let (mut at, mut next_offset) = (Position::new(0), self.base);
        while let Some(entry) = self.index_entry(target)?.filter(|entry| entry.offset <= target) {
            walker.seek(entry.position);
            if let WalkStep::Entry(head) = walker.step()?
                && (head.last_offset == entry.offset
                    || (head.last_offset <= target && self.is_old_entry_of(entry, &head.into())))
                && walker.check_crc(&head)?.is_ok()
            {
                (at, next_offset) = (head.position, head.base_offset);
                break;
            }
            target = before(entry.offset);
        }
        walker.seek(at);
        Ok((SkippingWalker::new(walker, self.base, next_offset), at))
    }

    /// Returns the first batch with a valid CRC.
    pub(super) fn first_valid_batch(&self) -> Result<Option<BatchAt>, SegmentError> {
        let mut walker = self.walk_skipping(before(self.base))?;
        while let Some(span) = walker.next_span()? {
            if let Span::Batch(head) = span {
                return Ok(Some(head.into()));
            }
        }
        Ok(None)
    }

    /// Indexes the valid batches. The first one after each corrupt range gets an entry.
    pub(super) fn index_valid_batches(&self) -> Result<BuiltIndexes, SegmentError> {
        let mut builder = IndexBuilder::new(self.base, self.config().index_interval_bytes);
        let walker = self.walk(Position::new(0))?;
        let mut walker = SkippingWalker::new(walker, self.base, self.base).limit(self.limit());
        while let Some(span) = walker.next_span()? {
            match span {
                // An offset that the index cannot represent gets no entry.
                Span::Batch(head) => drop(builder.push(batch_info(&head.into()))),
                Span::Corrupt(_) => builder.make_next_due(),
            }
        }
        Ok(builder.finish().unwrap_or_default())
    }

    pub(super) fn corrupt_range(&self, range: &CorruptRange) -> SegmentError {
        SegmentError::corrupt(self.path(FileKind::Log), range.corruption)
    }

    pub(super) fn limit(&self) -> Option<Offset> {
        self.skipping.load().as_ref().and_then(|skipping| skipping.limit)
    }
}

/// Returns whether the record count confirms the last offset delta.
pub(super) fn is_dense(batch: &BatchAt) -> bool {
    let count_of = |header: BatchHeader| header.last_offset_delta().checked_add(1);
    batch.header.is_some_and(|header| count_of(header) == Some(header.record_count()))
}
