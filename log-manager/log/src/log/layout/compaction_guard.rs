//! Lets the owner of a log keep the records that its readers need from compaction.

use std::fmt;
use std::sync::{Arc, Weak};

use alluvium_record_format::Offset;

use crate::log::Log;

/// Limits the compaction of one open log. The cleaner calls it without the log's writer lock.
///
/// A truncation or deletion of the log waits for the cleaner, so a method must not wait for either.
pub trait CompactionGuard: fmt::Debug + Send + Sync {
    /// Returns the offset from which records must not supersede older ones.
    ///
    /// The cleaner calls this after it has read the last stable offset, which also bounds the run.
    fn compactable_below(&self, first_dirty: Offset) -> Offset;

    /// Returns whether the cleaner may remove the expired tombstones of the batch that ends at
    /// `last_offset`. They take about `bytes`. Otherwise the next run asks again.
    fn may_remove_tombstones(&self, last_offset: Offset, bytes: u64) -> bool;
}

impl Log {
    /// Makes every later compaction ask `guard`. A log keeps its first guard.
    pub fn set_compaction_guard(&self, guard: Weak<dyn CompactionGuard>) {
        self.shared.layout.compaction_guard.get_or_init(|| guard);
    }

    /// Returns the guard, unless there is none or it has been dropped.
    #[must_use]
    pub fn compaction_guard(&self) -> Option<Arc<dyn CompactionGuard>> {
        self.shared.layout.compaction_guard.get()?.upgrade()
    }
}
