//! Per-offset results of the first pass, which let the second pass skip key lookups.

use alluvium_record_format::{BatchHeader, Offset};

use crate::memory::{Memory, ROW_BYTES};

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
    last: Memory,
    /// One [`Scanned`] per row.
    scanned: Memory,
    /// Number of words in use.
    words: usize,
    max_words: usize,
    base: Offset,
    /// The next record's offset must be in `next..=end`.
    next: Offset,
    end: Offset,
    is_valid: bool,
}

/// The "seen" and "tombstone" bits of 64 offsets.
#[derive(Clone, Copy, Debug)]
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
        let max_words = bytes / WORD_BYTES;
        let memory = Memory::zeroed(max_words.div_ceil(2)).zip(Memory::zeroed(max_words));
        let has_room = memory.is_some();
        let (last, scanned) = memory.unwrap_or_else(|| (Memory::one_row(), Memory::one_row()));
        let zero = Offset::new(0);
        Self {
            last,
            scanned,
            words: 0,
            max_words: if has_room { max_words } else { 0 },
            base: zero,
            next: zero,
            end: zero,
            is_valid: true,
        }
    }

    /// Returns the memory that tracks `offsets` consecutive offsets.
    pub(crate) const fn bytes_for(offsets: usize) -> usize {
        offsets.div_ceil(64).saturating_mul(WORD_BYTES)
    }

    /// Clears the bitmaps and starts tracking at `base`.
    pub(crate) fn clear(&mut self, base: Offset) {
        self.last.words_mut()[..self.words].fill([0; 8]);
        self.scanned.rows_mut()[..self.words].fill([0; ROW_BYTES]);
        self.words = 0;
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
        let Some((index, bit)) = place(self.base, offset) else { return };
        if index >= self.words {
            if index >= self.max_words {
                return;
            }
            self.words = index + 1;
        }
        let set = |word: &mut [u8; 8], yes: bool| {
            *word = (u64::from_le_bytes(*word) | if yes { bit } else { 0 }).to_le_bytes();
        };
        set(&mut self.last.words_mut()[index], is_last);
        let scanned = &mut self.scanned.words_mut()[2 * index..][..2];
        set(&mut scanned[0], true);
        set(&mut scanned[1], is_tombstone);
    }

    /// Marks `offsets` as superseded by later records.
    ///
    /// Takes several offsets at once so that their cache misses overlap.
    pub(crate) fn replaced(&mut self, offsets: impl IntoIterator<Item = Offset>) {
        let (base, words) = (self.base, &mut self.last.words_mut()[..self.words]);
        for offset in offsets {
            if let Some((index, bit)) = place(base, offset)
                && let Some(last) = words.get_mut(index)
            {
                *last = (u64::from_le_bytes(*last) & !bit).to_le_bytes();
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
        let (first, first_bit) = place(self.base, header.base_offset())?;
        let (end, end_bit) = place(self.base, header.last_offset())?;
        let scanned = &self.scanned.words().as_chunks::<2>().0[..self.words];
        let scanned = scanned.get(first..=end).filter(|_| self.is_valid)?;
        let last = self.last.words().get(first..=end)?;
        let len = scanned.len();
        Some(scanned.iter().zip(last).enumerate().map(move |(index, (scanned, last))| {
            let from = if index == 0 { !(first_bit - 1) } else { !0 };
            let to = if index + 1 == len { end_bit | (end_bit - 1) } else { !0 };
            let [seen, tombstones] = scanned.map(u64::from_le_bytes);
            let last = u64::from_le_bytes(*last);
            Word { scanned: Scanned { seen, tombstones }, last }.only(from & to)
        }))
    }
}

/// Returns the word and the bit of `offset`.
#[inline]
fn place(base: Offset, offset: Offset) -> Option<(usize, u64)> {
    let relative = u64::try_from(offset.get().checked_sub(base.get())?).ok()?;
    Some((usize::try_from(relative / 64).ok()?, 1 << (relative % 64)))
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

/// Size of all three bitmaps for 64 offsets.
const WORD_BYTES: usize = size_of::<Word>();

#[cfg(test)]
mod tests;
