//! The result of a lookup that includes adjacent entries.

use crate::OffsetEntry;

/// The entries surrounding a target offset in a sorted offset index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetNeighbours {
    /// The number of entries at or below the target, which is the slot of [`next`](Self::next).
    pub slot: usize,
    /// The last entry at or below the target.
    pub floor: Option<OffsetEntry>,
    /// The entry after `floor`.
    pub next: Option<OffsetEntry>,
    /// The entry after `next`.
    pub after: Option<OffsetEntry>,
}

impl OffsetNeighbours {
    /// Reads the entries around `slot`, the first slot above the target.
    pub(crate) fn at(slot: usize, entry: impl Fn(usize) -> Option<OffsetEntry>) -> Self {
        Self {
            slot,
            floor: slot.checked_sub(1).and_then(&entry),
            next: entry(slot),
            after: slot.checked_add(1).and_then(&entry),
        }
    }
}
