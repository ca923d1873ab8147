//! Verified offset index entries, which let a read skip the `pread` of a batch header.
//!
//! An entry is verified when a read finds that a single batch starts at its position, covers the
//! offsets from just after the previous entry through its own, and ends at the next entry's
//! position. These three entries then give everything that a read needs from the header. Kafka
//! writes such entries for batches larger than `index.interval.bytes`.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;

#[cfg(all(test, loom))]
use loom::sync::atomic::AtomicU64;
#[cfg(not(all(test, loom)))]
use std::sync::atomic::AtomicU64;

use alluvium_record_format::Offset;
use alluvium_sparse_index::OffsetNeighbours;

use crate::headers::BatchAt;

/// A lock-free set of the verified entries of one open index, using two bits per entry.
///
/// Each word holds 32 flags and the generation in which they were set. Flags from another
/// generation are ignored. Within a generation the index only grows, so a flag stays valid and
/// relaxed ordering suffices.
///
/// Nothing is allocated until the first insertion. The set then takes 24 bytes per block of 8,192
/// index slots, plus one word per 32 slots in each block that is used.
#[derive(Debug, Default)]
pub(crate) struct VerifiedEntries {
    blocks: OnceLock<Box<[OnceLock<Box<Block>>]>>,
}

type Block = [AtomicU64];

impl VerifiedEntries {
    /// Returns whether the entry in `slot` was verified in this generation.
    pub(crate) fn contains(&self, slot: usize, generation: u32) -> bool {
        let block = self.blocks.get().and_then(|blocks| blocks.get(slot / BLOCK_ENTRIES)?.get());
        let Some(block) = block else { return false };
        let (word, bit) = place(slot);
        let Some(word) = block.get(word) else { return false };
        let found = word.load(Ordering::Relaxed);
        found >> u32::BITS == u64::from(generation) && found & bit != 0
    }

    /// Marks the entry in `slot` as verified, in an index with `capacity` slots.
    pub(crate) fn insert(&self, slot: usize, generation: u32, capacity: usize) {
        let make_all = || (0..capacity.div_ceil(BLOCK_ENTRIES)).map(|_| OnceLock::new()).collect();
        let blocks = self.blocks.get_or_init(make_all);
        let Some(block) = blocks.get(slot / BLOCK_ENTRIES) else { return };
        let make = || {
            let before = slot / BLOCK_ENTRIES * BLOCK_ENTRIES;
            let entries = capacity.max(slot + 1).saturating_sub(before).min(BLOCK_ENTRIES);
            (0..entries.div_ceil(WORD_ENTRIES)).map(|_| AtomicU64::new(0)).collect()
        };
        let (word, bit) = place(slot);
        let Some(word) = block.get_or_init(make).get(word) else { return };
        let found = word.load(Ordering::Relaxed);
        let tag = u64::from(generation) << u32::BITS;
        let kept = if found >> u32::BITS == u64::from(generation) { found } else { tag };
        // Losing a race is harmless: a later read verifies the entry again.
        let _won = word.compare_exchange(found, kept | bit, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Returns whether `batch`, found by a search for `target`, verifies the entry `near.next`.
pub(crate) fn verifies_entry(near: &OffsetNeighbours, target: Offset, batch: &BatchAt) -> bool {
    let (Some(floor), Some(next), Some(after)) = (near.floor, near.next, near.after) else {
        return false;
    };
    // A search for the entry's own offset starts at the entry and does not see earlier batches.
    let is_first = target < next.offset || batch.base_offset == batch.last_offset;
    is_first
        && batch.magic == 2
        && batch.position == next.position
        && batch.end() == after.position
        && floor.offset.checked_add(1) == Some(batch.base_offset)
        && batch.last_offset == next.offset
}

/// Returns the index of an entry's word within its block, and its bit mask.
const fn place(slot: usize) -> (usize, u64) {
    let slot = slot % BLOCK_ENTRIES;
    (slot / WORD_ENTRIES, 1 << (slot % WORD_ENTRIES))
}

const WORD_ENTRIES: usize = 32;

const BLOCK_ENTRIES: usize = 8192;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_remembered_in_its_generation_alone() {
        let verified = VerifiedEntries::default();
        assert!(!verified.contains(7, 0));
        verified.insert(7, 0, 10);
        assert!(verified.contains(7, 0));
        assert!(!verified.contains(6, 0) && !verified.contains(7 + 32, 0));
        assert!(!verified.contains(7, 2));
        verified.insert(8, 2, 10);
        assert!(verified.contains(8, 2));
        assert!(!verified.contains(7, 2) && !verified.contains(7, 0));
    }

    #[test]
    fn a_slot_that_the_index_had_no_room_for_is_not_remembered() {
        let verified = VerifiedEntries::default();
        verified.insert(1, 0, 100);
        verified.insert(BLOCK_ENTRIES, 0, 100);
        assert!(!verified.contains(BLOCK_ENTRIES, 0));
        verified.insert(128, 0, 100);
        assert!(!verified.contains(128, 0));
        verified.insert(99, 0, 100);
        assert!(verified.contains(99, 0) && verified.contains(1, 0));
    }

    #[test]
    fn an_index_takes_two_bits_for_each_entry_that_it_has_room_for() {
        let words = |capacity: usize| {
            let verified = VerifiedEntries::default();
            verified.insert(capacity - 1, 0, capacity);
            assert!(verified.contains(capacity - 1, 0));
            let blocks = verified.blocks.get().unwrap();
            blocks.iter().filter_map(OnceLock::get).map(|block| block.len()).sum::<usize>()
        };
        assert_eq!((words(3), words(32), words(33)), (1, 1, 2));
        assert_eq!((words(BLOCK_ENTRIES), words(BLOCK_ENTRIES + 3)), (256, 1));
    }

    /// An index's capacity can grow after the first insertion, and shrinks when it is sealed.
    #[test]
    fn room_that_changes_harms_nothing() {
        let verified = VerifiedEntries::default();
        verified.insert(2, 0, 3);
        verified.insert(9000, 0, 10_000);
        verified.insert(50, 0, 10_000);
        verified.insert(1, 0, 2);
        assert!(verified.contains(1, 0) && verified.contains(2, 0));
        let grown = VerifiedEntries::default();
        grown.insert(32, 0, 32);
        assert!(grown.contains(32, 0));
        assert!(!verified.contains(50, 0) && !verified.contains(9000, 0));
    }
}
