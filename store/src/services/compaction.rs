//! Lends the disk reserve to compaction, which cannot free a full disk without some space.

use std::sync::Arc;

use alluvium_cleaner::{CleanError, Uncleanable};
use alluvium_segment::platform::Shortage;

use super::maintenance::Maintenance;
use crate::disk::deletion_locks::Shared;
use crate::disk::partition::free_space;

/// The compaction failures that the reserve did not resolve.
#[derive(Default)]
pub(crate) struct Attempts(Vec<Arc<CleanError>>);

impl Maintenance {
    /// Compacts the logs that wait for disk space, if the reserve's space can be enough. Appends
    /// wait meanwhile.
    ///
    /// Skips the failures in `attempts`, so that the cleaner's backoff also limits these runs.
    pub(crate) fn compact_with_reserve(&self, _admitted: &Shared<'_>, attempts: &mut Attempts) {
        let cleaner = &self.cleaner;
        let is_new = |log: &Uncleanable| !attempts.0.iter().any(|it| Arc::ptr_eq(it, &log.reason));
        let mut waiting = cleaner.uncleanable();
        waiting.retain(|log| is_new(log) && self.reserve_can_help(log));
        if waiting.is_empty() {
            return;
        }
        let _paused = cleaner.pause_threads();
        self.disk.reserve.lend(|| {
            for log in &waiting {
                cleaner.clear_uncleanable(&log.partition);
            }
            // Each round compacts one log. The cleaner records the outcome.
            for _ in &waiting {
                let compacted = cleaner.tick().partition;
                if let Some(log) = compacted.and_then(|it| self.disk.manager.log(&it).ok()) {
                    drop(free_space(&log));
                }
                if !self.disk.reserve.is_disk_full() {
                    break;
                }
            }
        });
        attempts.0 = cleaner.uncleanable().into_iter().map(|log| log.reason).collect();
    }

    fn reserve_can_help(&self, log: &Uncleanable) -> bool {
        let needed_bytes = match *log.reason {
            CleanError::NoRoom { needed_bytes, .. } => needed_bytes,
            _ => 0,
        };
        log.shortage().is_some_and(Shortage::is_storage)
            && self.disk.reserve.is_disk_full()
            && needed_bytes < self.disk.reserve.held_bytes()
    }
}
