//! A cache of the first offset in each block of a large offset index.
//!
//! A binary search over a large mapped file misses the CPU cache on nearly every probe. This array
//! is 1/64 of the index size and narrows a lookup to one block, whose probes are independent loads.

use core::sync::atomic::{AtomicU64, Ordering};
use std::ops::Range;
use std::sync::OnceLock;

use zerocopy::FromZeros;

use crate::map::View;

/// Entries per block: 512 bytes, or eight cache lines.
const BLOCK_ENTRIES: usize = 1 << BLOCK_SHIFT;

const BLOCK_SHIFT: u32 = 6;

/// The first key of each block that a lookup has probed. Allocated on first use.
///
/// A slot holds the block's first relative offset in its low half and the truncation generation in
/// its high half. A slot from another generation counts as empty, so the writer never has to
/// invalidate the cache.
#[derive(Debug)]
pub(crate) struct BlockKeys {
    slots: OnceLock<Box<[AtomicU64]>>,
    blocks: usize,
}

impl BlockKeys {
    /// Creates an empty cache for an index of at most `max_entries`.
    pub(crate) const fn new(max_entries: usize) -> Self {
        Self { slots: OnceLock::new(), blocks: max_entries.div_ceil(BLOCK_ENTRIES) }
    }

    /// Returns the block containing the last relative offset at or below `target`, or else the
    /// first block.
    pub(crate) fn find(&self, view: &View<'_>, target: i64) -> Range<usize> {
        let entries = view.words64().len();
        let slots = self.slots.get_or_init(|| zeros(self.blocks));
        let mut rest = slots.get(..entries.div_ceil(BLOCK_ENTRIES)).unwrap_or_default();
        let mut block = 0_usize;
        while rest.len() > 1 {
            let (left, right) = rest.split_at(rest.len() / 2);
            let middle = block.saturating_add(left.len());
            let is_right =
                right.first().is_some_and(|slot| first_key(view, slot, middle) <= target);
            (block, rest) = if is_right { (middle, right) } else { (block, left) };
        }
        let start = block << BLOCK_SHIFT;
        start..start.saturating_add(BLOCK_ENTRIES).min(entries)
    }
}

/// Returns the length of the prefix of `block` that satisfies `is_not_above`.
///
/// Probes every eighth word, then one group of eight, so that the CPU can overlap the loads.
pub(crate) fn count_in_block(
    block: &[AtomicU64],
    is_not_above: impl Fn(&AtomicU64) -> bool,
) -> usize {
    let (lines, rest) = block.as_chunks::<8>();
    let full = lines.iter().filter(|[.., last]| is_not_above(last)).count();
    let line = lines.get(full).map_or(rest, <[_; 8]>::as_slice);
    let in_line = line.iter().filter(|word| is_not_above(word)).count();
    full.saturating_mul(8).saturating_add(in_line)
}

/// Returns the first relative offset in `block`, using `slot` as its cache.
fn first_key(view: &View<'_>, slot: &AtomicU64, block: usize) -> i64 {
    let (generation, key) = halves(slot.load(Ordering::Relaxed));
    if generation == view.generation() && key != 0 {
        return i64::from(key.cast_signed());
    }
    read_key(view, slot, block)
}

#[cold]
fn read_key(view: &View<'_>, slot: &AtomicU64, block: usize) -> i64 {
    let Some(word) = view.words64().get(block << BLOCK_SHIFT) else { return i64::MAX };
    let (key, _position) = halves(u64::from_be(word.load(Ordering::Relaxed)));
    // After a truncation, the word may belong to a later generation than the view.
    if view.is_unchanged() {
        let high = u64::from(view.generation()) << u32::BITS;
        slot.store(high | u64::from(key), Ordering::Relaxed);
    }
    i64::from(key.cast_signed())
}

const fn halves(word: u64) -> (u32, u32) {
    let [h0, h1, h2, h3, l0, l1, l2, l3] = word.to_be_bytes();
    (u32::from_be_bytes([h0, h1, h2, h3]), u32::from_be_bytes([l0, l1, l2, l3]))
}

/// Allocates zeroed memory, which the kernel commits only as pages are touched.
fn zeros(len: usize) -> Box<[AtomicU64]> {
    <[AtomicU64]>::new_box_zeroed_with_elems(len).unwrap_or_default()
}
