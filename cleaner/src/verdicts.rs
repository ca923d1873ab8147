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
pub(crate) struct Verdicts {
    /// The "latest for its key" bits, 64 offsets per word. They are stored separately because they
    /// are updated in random order.
    last: Vec<u64>,
    taken: Vec<Taken>,
    max_words: usize,
    base: Offset,
    /// The next record's offset must be in `next..=end`.
    next: Offset,
    end: Offset,
    is_sound: bool,
}

/// The "seen" and "tombstone" bits of 64 offsets.
#[derive(Clone, Copy, Debug, Default)]
struct Taken {
    seen: u64,
    tombstones: u64,
}

/// All three bitmaps for 64 offsets.
#[derive(Clone, Copy, Debug)]
struct Word {
    taken: Taken,
    last: u64,
}

/// A summary of the retained records of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    /// Number of retained records.
    pub(crate) count: u64,
    /// Whether any retained record is a tombstone.
    pub(crate) has_tombstone: bool,
}

impl Verdicts {
    /// Reserves `bytes` of memory, committed on first use. Tracks no offsets if allocation fails.
    pub(crate) fn new(bytes: usize) -> Self {
        let max_words = bytes / (size_of::<u64>() + size_of::<Taken>());
        let (mut last, mut taken) = (Vec::new(), Vec::new());
        let has_room =
            last.try_reserve_exact(max_words).is_ok() && taken.try_reserve_exact(max_words).is_ok();
        let zero = Offset::new(0);
        Self {
            last,
            taken,
            max_words: if has_room { max_words } else { 0 },
            base: zero,
            next: zero,
            end: zero,
            is_sound: true,
        }
    }

    /// Clears the bitmaps and starts tracking at `base`.
    pub(crate) fn clear(&mut self, base: Offset) {
        self.last.clear();
        self.taken.clear();
        (self.base, self.next, self.is_sound) = (base, base, true);
    }

    /// Starts a batch. Subsequent records must be within its offset range.
    pub(crate) fn begin_batch(&mut self, header: &BatchHeader) {
        let (first, last) = (header.base_offset(), header.last_offset());
        self.is_sound &= first >= self.next || first < self.base;
        (self.next, self.end) = (self.next.max(first), last);
    }

    /// Adds a record. `is_last` is whether it is the latest for its key so far.
    #[inline]
    pub(crate) fn note(&mut self, offset: Offset, is_last: bool, is_tombstone: bool) {
        self.is_sound &= (self.next..=self.end).contains(&offset);
        self.next = Offset::new(offset.get().saturating_add(1));
        let Some((index, bit)) = self.place(offset) else { return };
        if index >= self.taken.len() {
            if index >= self.max_words {
                return;
            }
            self.last.resize(index + 1, 0);
            self.taken.resize(index + 1, Taken::default());
        }
        self.last[index] |= if is_last { bit } else { 0 };
        let taken = &mut self.taken[index];
        taken.seen |= bit;
        taken.tombstones |= if is_tombstone { bit } else { 0 };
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
    pub(crate) fn of(&self, header: &BatchHeader, tombstones_stay: bool) -> Option<Known> {
        let (mut seen, mut count, mut tombstones) = (0_u64, 0_u64, 0_u64);
        for word in self.words_of(header)? {
            let stay = word.stay(tombstones_stay);
            seen += u64::from(word.taken.seen.count_ones());
            count += u64::from(stay.count_ones());
            tombstones |= stay & word.taken.tombstones;
        }
        let is_whole = u64::try_from(header.record_count()).is_ok_and(|records| records == seen);
        is_whole.then_some(Known { count, has_tombstone: tombstones != 0 })
    }

    /// Calls `visit` for each record of a tracked batch, in order, with whether it is retained.
    pub(crate) fn each(
        &self,
        header: &BatchHeader,
        tombstones_stay: bool,
        mut visit: impl FnMut(bool),
    ) {
        for word in self.words_of(header).into_iter().flatten() {
            let stay = word.stay(tombstones_stay);
            let mut left = word.taken.seen;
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
        let taken = self.taken.get(first..=end).filter(|_| self.is_sound)?;
        let last = self.last.get(first..=end)?;
        let len = taken.len();
        Some(taken.iter().zip(last).enumerate().map(move |(index, (taken, last))| {
            let from = if index == 0 { !(first_bit - 1) } else { !0 };
            let to = if index + 1 == len { end_bit | (end_bit - 1) } else { !0 };
            Word { taken: *taken, last: *last }.only(from & to)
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
        let Taken { seen, tombstones } = self.taken;
        let taken = Taken { seen: seen & mask, tombstones: tombstones & mask };
        Self { taken, last: self.last & mask }
    }

    const fn stay(self, tombstones_stay: bool) -> u64 {
        if tombstones_stay { self.last } else { self.last & !self.taken.tombstones }
    }
}

#[cfg(test)]
mod tests;
