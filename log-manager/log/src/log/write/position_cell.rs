//! A published position that can change with every append.

use crate::log::LogPosition;
use crate::sync::AtomicCell;

/// A position that the writer sets, and whose place a reader may fill in.
///
/// A store to an `ArcSwap` visits a slot of every thread, so its cost would grow with the disks'
/// threads. This is a seqlock.
#[derive(Debug)]
pub(super) struct PositionCell(AtomicCell<Seen>);

/// The content of a [`PositionCell`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) position: LogPosition,
    /// Counts the writer's stores. An offset can return with another place.
    version: u64,
}

impl PositionCell {
    pub(super) fn new(position: LogPosition) -> Self {
        Self(Seen { position, version: 0 }.into())
    }

    pub(super) fn load(&self) -> Seen {
        self.0.load()
    }

    /// Sets the position. The caller holds the writer lock.
    pub(super) fn store(&self, position: LogPosition) {
        self.0.store(Seen { position, version: self.load().version + 1 });
    }

    /// Replaces `seen` with its located `position`, unless the cell has changed.
    pub(super) fn fill_in(&self, seen: Seen, position: LogPosition) {
        let _concurrent_update = self.0.compare_exchange(seen, Seen { position, ..seen });
    }
}

#[cfg(not(shuttle))]
#[test]
fn a_reader_cannot_replace_a_later_store_of_the_same_offset() {
    let [inside_batch, located] = [5, 3].map(|it| LogPosition::offset_only(it.into()));
    let cell = PositionCell::new(inside_batch);
    let stale = cell.load();
    cell.store(inside_batch);
    cell.fill_in(stale, located);
    assert_eq!(cell.load().position, inside_batch);
    cell.fill_in(cell.load(), located);
    assert_eq!(cell.load().position, located);
}
