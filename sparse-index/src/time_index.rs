//! A read-only view over the bytes of a time index. Format: `docs/format/time-index.md`.

use alluvium_record_format::{CorruptKind, Corruption, Offset, Timestamp};

use crate::entry::TIME_ENTRY_LEN;
use crate::offset_index::{check_length, position_of};
use crate::shared_methods::view_methods;
use crate::{TimeEntry, search};

/// The size of the warm section that Kafka searches first: the last 8 KiB.
const WARM_ENTRIES: usize = 8192 / TIME_ENTRY_LEN;

/// A read-only view of the bytes of a `.timeindex` file, for tools that do not own the file.
///
/// As in Kafka, every complete slot counts as an entry. Use
/// [`without_padding`](Self::without_padding) for an untrimmed file. [`lookup`](Self::lookup),
/// which has an example, probes the same slots as Kafka and so agrees with it even on a corrupt
/// index.
#[derive(Clone, Copy, Debug)]
pub struct TimeIndex<'a> {
    base: Offset,
    entries: &'a [[u8; TIME_ENTRY_LEN]],
    spare_bytes: usize,
}

view_methods!(TimeIndex, TIME_ENTRY_LEN);

impl<'a> TimeIndex<'a> {
    /// Returns the entry in the zero-based slot `index`.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<TimeEntry> {
        self.entries.get(index).map(|bytes| unpack(self.base, bytes))
    }

    /// Returns the last entry, which holds the largest indexed timestamp.
    #[must_use]
    pub fn last_entry(&self) -> Option<TimeEntry> {
        self.entries.last().map(|bytes| unpack(self.base, bytes))
    }

    /// Iterates over the entries, padding included.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = TimeEntry> + Clone + use<'a> {
        let index = *self;
        self.entries.iter().map(move |bytes| unpack(index.base, bytes))
    }

    /// Returns the slot at which the zero padding of an untrimmed index starts, in O(n) time.
    ///
    /// This is the first slot after slot 0 with relative offset 0. Kafka's dump tool stops there.
    #[must_use]
    pub fn padding_start(&self) -> Option<usize> {
        self.iter().skip(1).position(|entry| entry.offset == self.base)?.checked_add(1)
    }

    /// Returns a view that excludes the zero padding.
    ///
    /// An all-zero slot 0 is padding only if more padding follows. On its own it is the valid index
    /// of a segment whose only record has timestamp 0.
    #[must_use]
    pub fn without_padding(&self) -> Self {
        let count = match self.padding_start() {
            Some(1) if self.entries.first() == Some(&[0; TIME_ENTRY_LEN]) => 0,
            Some(start) => start,
            None => self.len(),
        };
        Self { entries: self.entries.get(..count).unwrap_or_default(), ..*self }
    }

    /// Returns the entry with the largest timestamp at or below `target`.
    ///
    /// Every record with a later timestamp comes after the entry's offset. On `None`, scan from the
    /// start of the segment; Kafka returns timestamp -1 at the base offset instead. Takes O(log n)
    /// time and does not allocate.
    ///
    /// Source: `TimeIndex.lookup` in Kafka; `docs/format/time-index.md#lookup`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_record_format::{Offset, Timestamp};
    /// # use alluvium_sparse_index::TimeIndex;
    /// // One entry: timestamp 9, reached by the batch that ends with offset 102.
    /// let bytes = [0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 2];
    /// let index = TimeIndex::new(Offset::new(100), &bytes);
    ///
    /// assert_eq!(index.lookup(Timestamp::new(50)).unwrap().offset, Offset::new(102));
    /// assert_eq!(index.lookup(Timestamp::new(8)), None);
    /// ```
    #[must_use]
    pub fn lookup(&self, target: Timestamp) -> Option<TimeEntry> {
        self.lookup_pair(target).0
    }

    /// Returns the result of [`lookup`](Self::lookup) and the entry after it, for a
    /// [`TimeSkip`](crate::TimeSkip).
    #[must_use]
    pub fn lookup_pair(&self, target: Timestamp) -> (Option<TimeEntry>, Option<TimeEntry>) {
        let slot = search::lower_bound(self.len(), WARM_ENTRIES, |slot| {
            self.entry(slot).map_or(target, |entry| entry.timestamp).cmp(&target)
        });
        (slot.and_then(|it| self.entry(it)), self.entry(slot.map_or(0, |it| it.saturating_add(1))))
    }

    /// Runs Kafka's sanity check, which inspects only the length and the first and last entries.
    ///
    /// # Errors
    ///
    /// Returns `IndexOrder` if the last timestamp is below the first or the last offset is below
    /// the base offset. Returns `IndexLength` if the file ends with a partial entry.
    pub fn sanity_check(&self) -> Result<(), Corruption> {
        let whole_bytes = self.entries.as_flattened().len();
        if let (Some(first), Some(last)) = (self.entry(0), self.last_entry()) {
            check_ends(self.base, first, last, whole_bytes)?;
        }
        check_length(whole_bytes, self.spare_bytes, TIME_ENTRY_LEN)
    }
}

/// Checks that `last` is neither earlier than `first` nor below `base`.
fn check_ends(
    base: Offset,
    first: TimeEntry,
    last: TimeEntry,
    whole_bytes: usize,
) -> Result<(), Corruption> {
    let at = position_of(whole_bytes.saturating_sub(TIME_ENTRY_LEN));
    let order = |found, bound| {
        if found < bound { Err(CorruptKind::index_order(found, bound).at(at)) } else { Ok(()) }
    };
    order(last.timestamp.get(), first.timestamp.get())?;
    order(last.offset.get(), base.get())
}

fn unpack(base: Offset, bytes: &[u8; TIME_ENTRY_LEN]) -> TimeEntry {
    let [h0, h1, h2, h3, l0, l1, l2, l3, r0, r1, r2, r3] = *bytes;
    let words = [[h0, h1, h2, h3], [l0, l1, l2, l3], [r0, r1, r2, r3]];
    TimeEntry::unpack(base, words.map(u32::from_be_bytes))
}
