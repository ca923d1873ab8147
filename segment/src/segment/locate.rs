//! Finds the batch that contains an offset, checking the index entry against the batch header.

use std::fs::File;
use std::path::PathBuf;

use alluvium_platform::blocking;
use alluvium_platform::seccomp::OptionalCall;
use alluvium_record_format::{BatchHeader, CorruptClass, Offset, Position};
use alluvium_sparse_index::{OffsetEntry, OffsetNeighbours};

use super::Segment;
use super::skipping::is_dense;
use crate::error::SegmentError;
use crate::headers::{BatchAt, HeaderScan, SCRATCH_BYTES, Step};
use crate::names::FileKind;
use crate::verified_entries::verifies_entry;
use crate::walk::to_usize;

/// The outcome of an index-guided search.
enum Located {
    /// The batch, or `None` past the last one.
    Found(Option<BatchAt>),
    /// The index entry does not match the batch at its position.
    Mismatch,
}

/// The location of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) position: Position,
    pub(super) size_bytes: u32,
    pub(super) base_offset: Offset,
}

impl Place {
    /// Derives the location from the verified entry `near.next`, if its batch contains `target`.
    fn of_verified(near: &OffsetNeighbours, target: Offset) -> Option<Self> {
        let (floor, next, after) = (near.floor?, near.next?, near.after?);
        let holds = floor.offset < target && target <= next.offset;
        holds.then_some(Self {
            position: next.position,
            size_bytes: after.position.get().checked_sub(next.position.get())?,
            base_offset: floor.offset.checked_add(1)?,
        })
    }

    const fn of(batch: &BatchAt) -> Self {
        Self {
            position: batch.position,
            size_bytes: batch.size_bytes,
            base_offset: batch.base_offset,
        }
    }
}

impl Segment {
    /// Locates the first batch that ends at or after `target`, without I/O if its entry is
    /// verified.
    pub(super) fn place_of(
        &self,
        file: &File,
        target: Offset,
    ) -> Result<Option<Place>, SegmentError> {
        let generation = self.generation();
        let size = self.size_bytes();
        let mut next_entry = None;
        if let Some(hints) = self.offset_hints()?.as_ref() {
            if let Some(at) = hints.next_batch.position_of(target, generation)
                && at < size
                && let Some(batch) = self.header_at(file, at, 0)?
                // The record count confirms the last offset, which saves a check of the CRC.
                && (is_dense(&batch) || !self.skips_corruption())
                && (batch.base_offset == target && target <= batch.last_offset)
                && self.is_current(generation)
            {
                hints.next_batch.set_after(&batch, size, generation);
                return Ok(Some(Place::of(&batch)));
            }
            // Without `mincore`, the index cannot check its pages. Appends keep its end cached.
            if blocking::has_handler()
                && !OptionalCall::Mincore.is_allowed()
                && let Some(index) = hints.owned()
                && !(self.is_active() && index.is_near_end(target))
            {
                hints.load_pages();
            }
            let near = hints.lookup_near(before(target));
            if hints.is_verified(near.slot, generation)
                && let Some(place) = Place::of_verified(&near, target)
                && self.is_current(generation)
            {
                return Ok(Some(place));
            }
            next_entry = near.next;
        }
        let found = self.locate(file, target)?;
        // Where every batch has an entry, verifying those saves more, but the last has no entry
        // after it. Another process can truncate a segment that this one does not own.
        if let Some(batch) = &found
            && (batch.end().get() == size || next_entry.is_none_or(|it| it.position > batch.end()))
            && let Some(hints) = self.offset_hints()?.as_ref().filter(|it| it.owned().is_some())
        {
            hints.next_batch.set_after(batch, size, generation);
        }
        Ok(found.as_ref().map(Place::of))
    }

    /// Returns the generation, which changes on every truncation and index rebuild.
    pub(super) fn generation(&self) -> u32 {
        self.published.generation()
    }

    /// Returns whether `generation` is still current and no truncation is in progress.
    pub(super) fn is_current(&self, generation: u32) -> bool {
        self.published.is_current(generation)
    }

    /// Returns the first batch that ends at or after `target`.
    pub(crate) fn locate(
        &self,
        file: &File,
        target: Offset,
    ) -> Result<Option<BatchAt>, SegmentError> {
        self.log().truncations().retrying(|| self.locate_once(file, target))
    }

    fn locate_once(&self, file: &File, target: Offset) -> Result<Option<BatchAt>, SegmentError> {
        if self.skips_corruption() {
            return self.locate_skipping(file, target);
        }
        let mut may_rebuild = true;
        loop {
            let generation = self.generation();
            let hints = self.offset_hints()?;
            let near = hints.as_ref().map(|hints| hints.lookup_near(before(target)));
            drop(hints);
            let pair = near.as_ref().map_or((None, None), |near| pair_at(near, target));
            // The batch that contains `target` ends at or before the entry after `target - 1`.
            let after = near.as_ref().and_then(|near| near.after);
            let end = after.map_or(0, |entry| entry.position.get());
            if let Located::Found(found) = self.locate_between(file, target, pair, end)? {
                if let (Some(near), Some(batch)) = (&near, &found) {
                    self.verify_entry(near, target, batch, generation)?;
                }
                return Ok(found);
            }
            // A concurrent truncation can make valid entries look wrong.
            if !self.is_current(generation)
                || !may_rebuild
                || !blocking::run(|| self.drop_bad_index())?
            {
                return self.batch_from(file, 0, |batch| batch.last_offset >= target);
            }
            may_rebuild = false;
        }
    }

    /// Marks the index entry as verified if `batch`, read in `generation`, confirms it.
    pub(super) fn verify_entry(
        &self,
        near: &OffsetNeighbours,
        target: Offset,
        batch: &BatchAt,
        generation: u32,
    ) -> Result<(), SegmentError> {
        if !verifies_entry(near, target, batch) || !self.is_current(generation) {
            return Ok(());
        }
        if let Some(hints) = self.offset_hints()?.as_ref() {
            hints.mark_verified(near.slot, generation);
        }
        Ok(())
    }

    /// Searches between the entry at or below `target` and the next entry. The caller is likely
    /// to read up to position `end` next.
    fn locate_between(
        &self,
        file: &File,
        target: Offset,
        (floor, next): (Option<OffsetEntry>, Option<OffsetEntry>),
        end: u32,
    ) -> Result<Located, SegmentError> {
        // Load the size after the index, because an entry is published after the size that covers
        // it.
        let size = self.size_bytes();
        let from = floor.map_or(0, |entry| entry.position.get());
        let until = next.map_or(size, |entry| entry.position.get());
        if from >= size || until > size || (next.is_some() && until <= from) {
            let empty = floor.is_none() && next.is_none();
            return Ok(if empty { Located::Found(None) } else { Located::Mismatch });
        }
        let gap = to_usize(until - from);
        let exact = floor.is_some_and(|entry| entry.offset == target);
        if let Some(entry) = next
            && !exact
            && gap > SCRATCH_BYTES - BatchHeader::LEN
            && (floor.is_some() || self.is_past_middle(target, entry.offset))
        {
            // Batches larger than the index interval each have an entry, so try the next entry
            // first.
            match self.header_at(file, until, end)? {
                Some(batch) if self.fits(entry, &batch)? => {
                    if batch.base_offset <= target && target <= batch.last_offset {
                        return Ok(Located::Found(Some(batch)));
                    }
                }
                _ => return Ok(Located::Mismatch),
            }
        }
        let first_bytes = if exact { 0 } else { gap + BatchHeader::LEN };
        self.scan_from_entry(file, target, floor, (first_bytes, if exact { end } else { 0 }))
    }

    /// Returns whether `target` is closer to `second`, the last offset of the second batch, than to
    /// the base offset. The first batch never has an index entry.
    fn is_past_middle(&self, target: Offset, second: Offset) -> bool {
        let from_start = |offset: Offset| offset.get().saturating_sub(self.base.get());
        from_start(target) > from_start(second) / 2
    }

    /// Scans from `floor` to the first batch that ends at or after `target`.
    fn scan_from_entry(
        &self,
        file: &File,
        target: Offset,
        floor: Option<OffsetEntry>,
        (first_bytes, end): (usize, u32),
    ) -> Result<Located, SegmentError> {
        let from = floor.map_or(0, |entry| entry.position.get());
        let path = || self.path(FileKind::Log);
        let range = (from, self.size_bytes());
        let mut scan =
            HeaderScan::new(self.dir.io(), file, &path, range, first_bytes).loading_until(end);
        if let Some(entry) = floor {
            match scan.step()? {
                Step::Batch(batch) if !self.fits(entry, &batch)? => return Ok(Located::Mismatch),
                Step::Batch(batch) if batch.last_offset >= target => {
                    return Ok(Located::Found(Some(batch)));
                }
                Step::Batch(_) => {}
                Step::End | Step::Damage(_) => return Ok(Located::Mismatch),
            }
        }
        loop {
            match scan.step_to(|header| header.last_offset() >= target)? {
                Step::Batch(batch) if batch.last_offset < target => {}
                Step::Batch(batch) => return Ok(Located::Found(Some(batch))),
                Step::Damage(damage) if damage.class() != CorruptClass::Incomplete => {
                    return Err(SegmentError::corrupt(path(), damage));
                }
                Step::End | Step::Damage(_) => return Ok(Located::Found(None)),
            }
        }
    }

    /// Returns the first batch at or after position `from` that satisfies `wanted`. An incomplete
    /// batch is treated as the end of the file.
    pub(crate) fn batch_from(
        &self,
        file: &File,
        from: u32,
        wanted: impl Fn(&BatchAt) -> bool,
    ) -> Result<Option<BatchAt>, SegmentError> {
        let path = || self.path(FileKind::Log);
        let range = (from, self.size_bytes());
        let mut scan = HeaderScan::new(self.dir.io(), file, &path, range, SCRATCH_BYTES);
        loop {
            match scan.step()? {
                Step::Batch(batch) if wanted(&batch) => return Ok(Some(batch)),
                Step::Batch(_) => {}
                Step::Damage(damage) if damage.class() != CorruptClass::Incomplete => {
                    return Err(SegmentError::corrupt(path(), damage));
                }
                Step::End | Step::Damage(_) => return Ok(None),
            }
        }
    }

    /// Returns the batch at position `at`, if there is a valid header. A cold read also starts
    /// loading the file up to position `end`.
    pub(super) fn header_at(
        &self,
        file: &File,
        at: u32,
        end: u32,
    ) -> Result<Option<BatchAt>, SegmentError> {
        let path = || -> PathBuf { self.path(FileKind::Log) };
        let range = (at, self.size_bytes());
        match HeaderScan::new(self.dir.io(), file, &path, range, 0).loading_until(end).step()? {
            Step::Batch(batch) => Ok(Some(batch)),
            Step::End | Step::Damage(_) => Ok(None),
        }
    }
}

/// Returns the entry at or below `target` and the next one, given the neighbours of `target - 1`.
pub(super) fn pair_at(
    near: &OffsetNeighbours,
    target: Offset,
) -> (Option<OffsetEntry>, Option<OffsetEntry>) {
    match near.next {
        Some(next) if next.offset == target => (near.next, near.after),
        _ => (near.floor, near.next),
    }
}

pub(super) const fn before(target: Offset) -> Offset {
    Offset::new(target.get().saturating_sub(1))
}
