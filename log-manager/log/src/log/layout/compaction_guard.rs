//! Lets the owner of a log keep the records that its readers need from compaction.

use std::fmt;
use std::sync::{Arc, Weak};

use alluvium_record_format::{Offset, Timestamp};

use crate::hosting::{Cleaning, Hosting};
use crate::log::Shared;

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

    /// Returns the offset from which another copy of the log may lack records.
    ///
    /// From there on, the cleaner removes no tombstone or transaction marker, and starts the expiry
    /// of none. [`Log::hold_tombstones`](crate::Log::hold_tombstones) has the same effect without a
    /// guard.
    fn held_from(&self) -> Option<Offset> {
        None
    }

    /// Returns the offset after the last batch whose tombstones this guard has let the cleaner
    /// remove, if it tracks that. Each swap stores it for `Hosting::tombstones_kept_from`.
    fn tombstones_removed_below(&self) -> Option<Offset> {
        None
    }

    /// Returns a time before which no record from `offset` on was appended, if one is known.
    /// `max.compaction.lag.ms` then counts from there, even for records with older timestamps.
    fn appended_since(&self, _offset: Offset) -> Option<Timestamp> {
        None
    }
}

impl Hosting<'_> {
    /// Makes every later compaction ask `guard`. A log keeps its first guard.
    pub fn set_compaction_guard(self, guard: Weak<dyn CompactionGuard>) {
        self.log.shared.layout.compaction_guard.get_or_init(|| guard);
    }

    /// Returns the offset from which compaction has removed no expired tombstone. After a run
    /// without a guard that tracks them, that is the end of the compacted range.
    #[must_use]
    pub fn tombstones_kept_from(self) -> Offset {
        self.log.shared.tombstones_kept_from()
    }
}

impl Cleaning<'_> {
    /// Returns the guard, unless there is none or it has been dropped.
    #[must_use]
    pub fn compaction_guard(self) -> Option<Arc<dyn CompactionGuard>> {
        self.log.shared.compaction_guard()
    }
}

impl Shared {
    pub(crate) fn compaction_guard(&self) -> Option<Arc<dyn CompactionGuard>> {
        self.layout.compaction_guard.get()?.upgrade()
    }
}
