//! A fixed-size hash table from record key to latest offset.

use std::fmt;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;

use alluvium_record_format::Offset;

use crate::hash::KeyHasher;
use crate::memory::{Memory, ROW_BYTES};

/// A fixed-size map from record key to latest offset. It stores hashes instead of keys.
///
/// Source: `SkimpyOffsetMap` in Kafka, which stores 128-bit MD5 hashes.
///
/// # Capacity
///
/// Capacity is computed as in Kafka, so that both cover the same records in a run: one slot per 24
/// bytes, multiplied by the load factor.
///
/// An entry occupies only 16 bytes: 80 bits of a keyed 128-bit hash, and a 48-bit offset relative
/// to the base passed to [`clear`](Self::clear). The other hash bits select the slot. A full table
/// is therefore 60% occupied at a load factor of 0.9, and 67% at 1.0. [`Cleaner`](crate::Cleaner)
/// reserves a sixteenth of the memory for per-offset bitmaps, which raises this to 64% and 71%. A
/// lookup costs one cache miss. Large maps request huge pages.
///
/// # Collisions
///
/// Two keys collide if their 80 stored bits match and they share a probe sequence. Each map has a
/// random seed, so any two distinct keys of up to 64 bytes match with probability 2⁻⁸⁰. Among `n`
/// keys, the probability of any match is below `n² / 2^81`, or 10⁻¹¹ for a full 128 MiB map. If
/// keys spread evenly over `s` slots, the probability of a collision is `4 n² / (s · 2^80)`, or
/// 10⁻¹⁷. Longer keys have the bounds of `SipHash`.
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::OffsetMap;
/// use alluvium_record_format::Offset;
///
/// let mut map = OffsetMap::new(1024, 0.9);
/// assert_eq!(map.capacity(), 37); // 0.9 · 42 slots
///
/// map.clear(Offset::new(100));
/// assert!(map.put(b"key", Offset::new(100)));
/// assert!(map.put(b"key", Offset::new(107)));
/// assert_eq!(map.last_offset(b"key"), Some(Offset::new(107)));
/// assert_eq!(map.last_offset(b"other"), None);
/// ```
#[doc(alias = "SkimpyOffsetMap")]
pub struct OffsetMap {
    hasher: KeyHasher,
    entries: Memory,
    base: Offset,
    len: usize,
    capacity: usize,
}

/// The dimensions of a table. It always has more rows than keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MapSize {
    pub(crate) capacity: usize,
    rows: usize,
}

impl MapSize {
    /// Returns Kafka's capacity for `memory_bytes`, in a table of `others_bytes` less memory.
    pub(crate) fn new(memory_bytes: usize, load_factor: f64, others_bytes: usize) -> Self {
        let capacity = kafka_capacity(memory_bytes / KAFKA_SLOT_BYTES, load_factor);
        let own_bytes = memory_bytes.saturating_sub(others_bytes);
        Self { capacity, rows: (own_bytes / ROW_BYTES).max(capacity + 1) }
    }

    /// Returns a size that accepts `keys` keys and is at most half full, unless `self` is smaller.
    pub(crate) fn at_most(self, keys: usize) -> Self {
        // A map refuses even known keys once it is full.
        let capacity = self.capacity.min(keys.saturating_add(1));
        Self { capacity, rows: self.rows.min(capacity.saturating_mul(2).saturating_add(1)) }
    }

    /// Returns `true` if the 48 hash bits that select a slot can address every row.
    pub(crate) const fn is_addressable(self) -> bool {
        self.rows as u64 <= 1 << 48
    }
}

/// A key's hash, split into a tag and a starting slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHash {
    /// The 80 stored hash bits, shifted to their position in an entry.
    tag: u128,
    /// The slot where linear probing starts.
    at: usize,
}

/// The result of an insertion.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Put {
    /// The map is full, or the offset is outside its range. Nothing was inserted.
    Full,
    /// The key was not in the map.
    New,
    /// The key was in the map with this offset.
    Replaced(Offset),
}

impl OffsetMap {
    /// Creates an empty map that uses `memory_bytes` of memory.
    ///
    /// `memory_bytes` is one thread's share of `log.cleaner.dedupe.buffer.size`. `load_factor` is
    /// the usable fraction of the slots (`log.cleaner.io.buffer.load.factor`).
    ///
    /// Memory is committed on first use. If allocation fails, [`capacity`](Self::capacity) is 0.
    #[must_use]
    pub fn new(memory_bytes: usize, load_factor: f64) -> Self {
        let mut map = Self::unallocated();
        map.allocate(MapSize::new(memory_bytes, load_factor, 0));
        map
    }

    /// Creates a map with a capacity of 0.
    pub(crate) fn unallocated() -> Self {
        let secret = || RandomState::new().build_hasher().finish();
        Self {
            hasher: KeyHasher::new(secret(), secret()),
            entries: Memory::one_row(),
            base: Offset::new(0),
            len: 0,
            capacity: 0,
        }
    }

    /// Replaces the table with an empty one. Returns `false` if the allocation fails.
    pub(crate) fn allocate(&mut self, size: MapSize) -> bool {
        self.release();
        let Some(entries) = Memory::zeroed(size.rows) else { return false };
        (self.entries, self.capacity) = (entries, size.capacity);
        true
    }

    /// Frees the table, which leaves a capacity of 0.
    pub(crate) fn release(&mut self) {
        (self.entries, self.len, self.capacity) = (Memory::one_row(), 0, 0);
    }

    /// Removes all keys and sets the lowest offset that the map accepts.
    pub fn clear(&mut self, base: Offset) {
        if self.len > 0 {
            self.entries.rows_mut().fill([0; ROW_BYTES]);
            self.len = 0;
        }
        self.base = base;
    }

    /// Sets the latest offset of `key`.
    ///
    /// Returns `false` and changes nothing if the map is full. As in Kafka, this applies even if
    /// the key is already present. Also returns `false` if `offset` is below the base offset, or
    /// 2⁴⁸ − 1 or more above it.
    #[inline]
    pub fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        !matches!(self.put_at(self.place(key), offset), Put::Full)
    }

    /// Like [`put`](Self::put), for an already hashed key.
    #[inline]
    pub(crate) fn put_at(&mut self, place: KeyHash, offset: Offset) -> Put {
        if self.len >= self.capacity {
            return Put::Full;
        }
        let Some(relative) = self.relative(offset) else { return Put::Full };
        let at = self.find(place.tag, place.at);
        let entry = (place.tag | relative).to_le_bytes();
        let before =
            u128::from_le_bytes(std::mem::replace(&mut self.entries.rows_mut()[at], entry));
        self.len += usize::from(before == EMPTY);
        self.offset_in(before).map_or(Put::New, Put::Replaced)
    }

    /// Returns the offset most recently stored for `key`.
    #[inline]
    #[must_use]
    pub fn last_offset(&self, key: &[u8]) -> Option<Offset> {
        self.last_offset_at(self.place(key))
    }

    /// Like [`last_offset`](Self::last_offset), for an already hashed key.
    #[inline]
    pub(crate) fn last_offset_at(&self, place: KeyHash) -> Option<Offset> {
        self.offset_in(u128::from_le_bytes(self.entries.rows()[self.find(place.tag, place.at)]))
    }

    /// Returns the number of keys in the map.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if the map contains no keys.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the maximum number of keys that the map can hold.
    #[must_use]
    pub const fn capacity(&self) -> usize {
        self.capacity
    }

    /// Encodes `offset` relative to the base. The result is never 0, which marks an empty slot.
    fn relative(&self, offset: Offset) -> Option<u128> {
        let relative = offset.get().checked_sub(self.base.get())?.checked_add(1)?;
        u128::try_from(relative).ok().filter(|relative| (1..=OFFSET_MASK).contains(relative))
    }

    /// Decodes the offset of an entry, or returns `None` for an empty slot.
    #[inline]
    fn offset_in(&self, entry: u128) -> Option<Offset> {
        let relative = i64::try_from(entry & OFFSET_MASK).ok()?.checked_sub(1)?;
        (entry != EMPTY).then(|| Offset::new(self.base.get().saturating_add(relative)))
    }

    /// Loads the starting slots of several keys so that their cache misses overlap.
    pub(crate) fn prefetch(&self, places: impl Iterator<Item = KeyHash>) {
        let entries = self.entries.rows();
        black_box(places.fold(0, |all, place| all ^ u128::from_le_bytes(entries[place.at])));
    }

    /// Hashes a key.
    #[inline]
    pub(crate) fn place(&self, key: &[u8]) -> KeyHash {
        self.place_of(self.hasher.hash(key))
    }

    /// Returns the map's key hasher.
    pub(crate) const fn hasher(&self) -> &KeyHasher {
        &self.hasher
    }

    /// Splits a hash into its tag and starting slot.
    #[inline]
    pub(crate) fn place_of(&self, (first, second): (u64, u64)) -> KeyHash {
        let tag = (u128::from(first) << 64) | (u128::from(second & 0xffff) << OFFSET_BITS);
        let entries = self.entries.rows().len() as u128;
        let at = (u128::from(second >> 16) * entries) >> 48;
        KeyHash { tag, at: usize::try_from(at).unwrap_or(0) }
    }

    /// Returns the slot that holds `tag`, or the empty slot where it belongs. The table always has
    /// an empty slot.
    #[inline]
    fn find(&self, tag: u128, start: usize) -> usize {
        let ends_probe = |entry: &[u8; ROW_BYTES]| {
            let entry = u128::from_le_bytes(*entry);
            entry == EMPTY || entry & TAG_MASK == tag
        };
        let (before, after) = self.entries.rows().split_at(start);
        match after.iter().position(ends_probe) {
            Some(at) => start + at,
            None => before.iter().position(ends_probe).unwrap_or(0),
        }
    }
}

impl fmt::Debug for OffsetMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetMap")
            .field("len", &self.len)
            .field("capacity", &self.capacity)
            .finish_non_exhaustive()
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "truncates as Kafka does"
)]
fn kafka_capacity(slots: usize, load_factor: f64) -> usize {
    (slots as f64 * load_factor.clamp(0.0, 1.0)) as usize
}

/// Size of a slot in Kafka's map: a 16-byte hash and an 8-byte offset.
const KAFKA_SLOT_BYTES: usize = 24;

const EMPTY: u128 = 0;
const OFFSET_BITS: u32 = 48;
const OFFSET_MASK: u128 = (1 << OFFSET_BITS) - 1;
const TAG_MASK: u128 = !OFFSET_MASK;
