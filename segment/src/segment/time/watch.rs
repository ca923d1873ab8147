//! Detects that another program has truncated the active segment's time index while it was closed.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Compares the entry count of a reopened time index with its earlier count.
///
/// The writer would add later entries after the lost ones, and a
/// [`TimeSkip`](alluvium_sparse_index::TimeSkip) would then pass their batches.
#[derive(Debug, Default)]
pub(crate) struct TimeIndexWatch {
    /// The count when the index was last opened, or changed by the writer.
    entries: AtomicUsize,
    has_lost_entries: AtomicBool,
}

impl TimeIndexWatch {
    /// Checks the count of an index that has been opened, before lookups can see it.
    pub(crate) fn opened(&self, entries: usize) {
        if entries < self.entries.swap(entries, Ordering::AcqRel) {
            self.has_lost_entries.store(true, Ordering::Release);
        }
    }

    /// Records the count that the writer leaves, before the index can be closed.
    pub(crate) fn released(&self, entries: usize) {
        self.entries.store(entries, Ordering::Release);
    }

    /// Forgets the count and any loss, because the index has been restored or rebuilt.
    pub(crate) fn reset(&self) {
        self.entries.store(0, Ordering::Release);
        self.has_lost_entries.store(false, Ordering::Release);
    }

    pub(crate) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries.load(Ordering::Acquire)
    }
}
