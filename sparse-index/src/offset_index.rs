//! A read-only view over the bytes of an offset index. Format: `docs/format/offset-index.md`.

use alluvium_record_format::{CorruptKind, Corruption, Offset, Position};

use crate::entry::OFFSET_ENTRY_LEN;
use crate::shared_methods::view_methods;
use crate::{OffsetEntry, OffsetNeighbours, search};

/// The size of the warm section that Kafka searches first: the last 8 KiB.
const WARM_ENTRIES: usize = 8192 / OFFSET_ENTRY_LEN;

/// A read-only view of the bytes of an `.index` file, for tools that do not own the file.
///
/// As in Kafka, every complete slot counts as an entry. Use
/// [`without_padding`](Self::without_padding) for an untrimmed file. [`lookup`](Self::lookup),
/// which has an example, probes the same slots as Kafka and so agrees with it even on a corrupt
/// index.
#[derive(Clone, Copy, Debug)]
pub struct OffsetIndex<'a> {
    base: Offset,
    entries: &'a [[u8; OFFSET_ENTRY_LEN]],
    spare_bytes: usize,
}

view_methods!(OffsetIndex, OFFSET_ENTRY_LEN);

impl<'a> OffsetIndex<'a> {
    /// Returns the entry in the zero-based slot `index`.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<OffsetEntry> {
        self.entries.get(index).map(|bytes| self.unpack(*bytes))
    }

    /// Returns the last entry.
    #[must_use]
    pub fn last_entry(&self) -> Option<OffsetEntry> {
        self.entries.last().map(|bytes| self.unpack(*bytes))
    }

    /// Returns the offset of the last entry, or the base offset if the index is empty.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.last_entry().map_or(self.base, |entry| entry.offset)
    }

    /// Iterates over the entries, padding included.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = OffsetEntry> + Clone + use<'a> {
        let index = *self;
        self.entries.iter().map(move |bytes| index.unpack(*bytes))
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
    /// An all-zero slot 0 is also padding, unless an entry follows.
    #[must_use]
    pub fn without_padding(&self) -> Self {
        let count = match self.padding_start().unwrap_or(self.len()) {
            1 if self.entries.first() == Some(&[0; OFFSET_ENTRY_LEN]) => 0,
            count => count,
        };
        Self { entries: self.entries.get(..count).unwrap_or_default(), ..*self }
    }

    /// Returns the entry with the largest offset at or below `target`.
    ///
    /// Scan the `.log` file from the entry's [`Position`] to find the record. If there is no such
    /// entry, returns the base offset at position 0. Takes O(log n) time and does not allocate.
    ///
    /// Source: `OffsetIndex.lookup` in Kafka; `docs/format/offset-index.md#lookup`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_record_format::{Offset, Position};
    /// # use alluvium_sparse_index::OffsetIndex;
    /// // Two entries: offset 110 at byte 4096, offset 125 at byte 8192.
    /// let bytes = [0, 0, 0, 10, 0, 0, 16, 0, 0, 0, 0, 25, 0, 0, 32, 0];
    /// let index = OffsetIndex::new(Offset::new(100), &bytes);
    ///
    /// assert_eq!(index.lookup(Offset::new(124)).position, Position::new(4096));
    /// assert_eq!(index.lookup(Offset::new(109)).position, Position::new(0));
    /// ```
    #[must_use]
    pub fn lookup(&self, target: Offset) -> OffsetEntry {
        search::lower_bound(self.len(), WARM_ENTRIES, |slot| {
            self.entry(slot).map_or(self.base, |entry| entry.offset).cmp(&target)
        })
        .and_then(|slot| self.entry(slot))
        .unwrap_or(OffsetEntry::new(self.base, Position::new(0)))
    }

    /// Returns the last entry at or below `target` and the entry after it, in O(log n) time.
    ///
    /// If the index is sorted, the batch containing `target` starts between their positions,
    /// inclusive.
    #[must_use]
    pub fn lookup_pair(&self, target: Offset) -> (Option<OffsetEntry>, Option<OffsetEntry>) {
        let near = self.lookup_near(target);
        (near.floor, near.next)
    }

    /// Returns the result of [`lookup_pair`](Self::lookup_pair), its slot and one more entry.
    #[must_use]
    pub fn lookup_near(&self, target: Offset) -> OffsetNeighbours {
        let above = self.entries.partition_point(|bytes| self.unpack(*bytes).offset <= target);
        OffsetNeighbours::at(above, |slot| self.entry(slot))
    }

    /// Returns an upper bound on the offsets in a read of `size_bytes` from `position`.
    ///
    /// The bound is the offset of the first entry at or after `position + size_bytes`, if any. Two
    /// edge cases follow Kafka: a sum that overflows `i32` selects the first entry, and an exact
    /// match on the first entry selects the second.
    ///
    /// Source: `OffsetIndex.fetchUpperBoundOffset` in Kafka;
    /// `docs/format/offset-index.md#upper-bound`.
    #[must_use]
    pub fn upper_bound_offset(&self, position: Position, size_bytes: u32) -> Option<Offset> {
        let target = signed(Position::new(position.get().wrapping_add(size_bytes)));
        search::upper_bound(self.len(), WARM_ENTRIES, |slot| {
            self.entry(slot).map_or(0, |entry| signed(entry.position)).cmp(&target)
        })
        .and_then(|slot| self.entry(slot))
        .map(|entry| entry.offset)
    }

    /// Runs Kafka's sanity check, which inspects only the length and the last entry.
    ///
    /// # Errors
    ///
    /// Returns `IndexOrder` if the last offset is below the base offset, or `IndexLength` if the
    /// file ends with a partial entry.
    pub fn sanity_check(&self) -> Result<(), Corruption> {
        let whole_bytes = self.entries.as_flattened().len();
        if let Some(last) = self.last_entry().filter(|last| last.offset < self.base) {
            let kind = CorruptKind::index_order(last.offset.get(), self.base.get());
            return Err(kind.at(position_of(whole_bytes.saturating_sub(OFFSET_ENTRY_LEN))));
        }
        check_length(whole_bytes, self.spare_bytes, OFFSET_ENTRY_LEN)
    }

    const fn unpack(&self, bytes: [u8; OFFSET_ENTRY_LEN]) -> OffsetEntry {
        OffsetEntry::unpack(self.base, u64::from_be_bytes(bytes))
    }
}

/// Reinterprets a stored position as signed, as Kafka reads it.
pub(crate) const fn signed(position: Position) -> i32 {
    i32::from_be_bytes(position.get().to_be_bytes())
}

/// Checks that the file does not end with a partial entry.
pub(crate) fn check_length(
    whole_bytes: usize,
    spare_bytes: usize,
    entry_bytes: usize,
) -> Result<(), Corruption> {
    if spare_bytes == 0 {
        return Ok(());
    }
    let found = u64::try_from(whole_bytes.saturating_add(spare_bytes)).unwrap_or(u64::MAX);
    Err(CorruptKind::index_length(found, entry_bytes).at(position_of(whole_bytes)))
}

/// Converts a length to a position for error reporting.
pub(crate) fn position_of(len: usize) -> Position {
    Position::saturating_from_len(len)
}
