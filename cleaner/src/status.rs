//! Per-offset results of the first pass, which let the second pass skip key lookups.

use alluvium_record_format::{BatchHeader, Offset};

/// Three bits per dirty offset, up to a memory limit: whether the first pass saw a record there,
/// whether it is the latest for its key, and whether it is a tombstone.
///
/// These bits determine whether the record is retained. The second pass therefore does not hash its
/// key again, and need not decompress a batch that loses all or none of its records.
///
/// An offset that does not increase, or is outside its batch, invalidates all the bitmaps. The
/// second pass then falls back to the offset map.
#[derive(Debug)]
pub(crate) struct StatusBitmaps {
    /// The "latest for its key" bits, 64 offsets per word. They are stored separately because they
    /// are updated in random order.
    last: Vec<u64>,
    scanned: Vec<Scanned>,
    max_words: usize,
    base: Offset,
    /// The next record's offset must be in `next..=end`.
    next: Offset,
    end: Offset,
    is_valid: bool,
}

/// The "seen" and "tombstone" bits of 64 offsets.
#[derive(Clone, Copy, Debug, Default)]
struct Scanned {
    seen: u64,
    tombstones: u64,
}

/// All three bitmaps for 64 offsets.
#[derive(Clone, Copy, Debug)]
struct Word {
    scanned: Scanned,
    last: u64,
}

/// A summary of the retained records of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchSummary {
    /// Number of retained records.
    pub(crate) count: u64,
    /// Whether any retained record is a tombstone.
    pub(crate) has_tombstone: bool,
}

impl StatusBitmaps {
    /// Reserves `bytes` of memory, committed on first use. Tracks no offsets if allocation fails.
    pub(crate) fn new(bytes: usize) -> Self {
        let max_words = bytes / (size_of::<u64>() + size_of::<Scanned>());
        let (mut last, mut scanned) = (Vec::new(), Vec::new());
        let has_room = last.try_reserve_exact(max_words).is_ok()
            && scanned.try_reserve_exact(max_words).is_ok();
        let zero = Offset::new(0);
        Self {
            last,
            scanned,
            max_words: if has_room { max_words } else { 0 },
            base: zero,
            next: zero,
            end: zero,
            is_valid: true,
        }
    }

    /// Clears the bitmaps and starts tracking at `base`.
    pub(crate) fn clear(&mut self, base: Offset) {
        self.last.clear();
        self.scanned.clear();
        (self.base, self.next, self.is_valid) = (base, base, true);
    }

    /// Starts a batch. Subsequent records must be within its offset range.
    pub(crate) fn begin_batch(&mut self, header: &BatchHeader) {
        let (first, last) = (header.base_offset(), header.last_offset());
        self.is_valid &= first >= self.next || first < self.base;
        (self.next, self.end) = (self.next.max(first), last);
    }

    /// Adds a record. `is_last` is whether it is the latest for its key so far.
    #[inline]
    pub(crate) fn note(&mut self, offset: Offset, is_last: bool, is_tombstone: bool) {
        self.is_valid &= (self.next..=self.end).contains(&offset);
        self.next = Offset::new(offset.get().saturating_add(1));
        let Some((index, bit)) = self.place(offset) else { return };
        if index >= self.scanned.len() {
            if index >= self.max_words {
                return;
            }
            self.last.resize(index + 1, 0);
            self.scanned.resize(index + 1, Scanned::default());
        }
        self.last[index] |= if is_last { bit } else { 0 };
        let scanned = &mut self.scanned[index];
        scanned.seen |= bit;
        scanned.tombstones |= if is_tombstone { bit } else { 0 };
    }

    /// Marks `offsets` as superseded by later records.
    ///
    /// Takes several offsets at once so that their cache misses overlap.
    pub(crate) fn replaced(&mut self, offsets: impl IntoIterator<Item = Offset>) {
        for offset in offsets {
            if let Some((index, bit)) = self.place(offset)
                && let Some(last) = self.last.get_mut(index)
            {
                *last &= !bit;
            }
        }
    }

    /// Returns the summary of a batch, or `None` unless all of its records are tracked.
    pub(crate) fn of(&self, header: &BatchHeader, retain_tombstones: bool) -> Option<BatchSummary> {
        let (mut seen, mut count, mut tombstones) = (0_u64, 0_u64, 0_u64);
        for word in self.words_of(header)? {
            let stay = word.stay(retain_tombstones);
            seen += u64::from(word.scanned.seen.count_ones());
            count += u64::from(stay.count_ones());
            tombstones |= stay & word.scanned.tombstones;
        }
        let is_whole = u64::try_from(header.record_count()).is_ok_and(|records| records == seen);
        is_whole.then_some(BatchSummary { count, has_tombstone: tombstones != 0 })
    }

    /// Calls `visit` for each record of a tracked batch, in order, with whether it is retained.
    pub(crate) fn each(
        &self,
        header: &BatchHeader,
        retain_tombstones: bool,
        mut visit: impl FnMut(bool),
    ) {
        for word in self.words_of(header).into_iter().flatten() {
            let stay = word.stay(retain_tombstones);
            let mut left = word.scanned.seen;
            while left != 0 {
                let bit = left & left.wrapping_neg();
                visit(stay & bit != 0);
                left &= left - 1;
            }
        }
    }

    /// Returns the words that cover a batch, masked to its offsets, or `None` if any is missing.
    fn words_of(&self, header: &BatchHeader) -> Option<impl Iterator<Item = Word> + '_> {
        let (first, first_bit) = self.place(header.base_offset())?;
        let (end, end_bit) = self.place(header.last_offset())?;
        let scanned = self.scanned.get(first..=end).filter(|_| self.is_valid)?;
        let last = self.last.get(first..=end)?;
        let len = scanned.len();
        Some(scanned.iter().zip(last).enumerate().map(move |(index, (scanned, last))| {
            let from = if index == 0 { !(first_bit - 1) } else { !0 };
            let to = if index + 1 == len { end_bit | (end_bit - 1) } else { !0 };
            Word { scanned: *scanned, last: *last }.only(from & to)
        }))
    }

    #[inline]
    fn place(&self, offset: Offset) -> Option<(usize, u64)> {
        let relative = u64::try_from(offset.get().checked_sub(self.base.get())?).ok()?;
        Some((usize::try_from(relative / 64).ok()?, 1 << (relative % 64)))
    }
}

impl Word {
    const fn only(self, mask: u64) -> Self {
        let Scanned { seen, tombstones } = self.scanned;
        let scanned = Scanned { seen: seen & mask, tombstones: tombstones & mask };
        Self { scanned, last: self.last & mask }
    }

    const fn stay(self, retain_tombstones: bool) -> u64 {
        if retain_tombstones { self.last } else { self.last & !self.scanned.tombstones }
    }
}

#[cfg(test)]
mod tests;
