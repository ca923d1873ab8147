//! Detects a log directory that has stopped completing operations. It stays online.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use alluvium_log::tasks::Disk;
use parking_lot::Mutex;

/// The age of a pending operation from which a directory counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Stall {
    is_stalled: AtomicBool,
    warned: Mutex<Option<Instant>>,
}

impl Stall {
    /// Records the age of the oldest pending operation of `dir`, and warns of a stall.
    pub(super) fn observe(&self, dir: &Path, pending: Duration) {
        let is_stalled = pending >= STALLED_AFTER;
        self.is_stalled.store(is_stalled, Ordering::Release);
        let mut warned = self.warned.lock();
        if is_stalled && warned.is_none_or(|it| it.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(dir = %dir.display(), ?pending, "log directory is slow or stalled");
        }
    }

    /// Returns whether the last observed stall of `disk` continues.
    pub(super) fn is_stalled(&self, disk: &Disk) -> bool {
        self.is_stalled.load(Ordering::Acquire) && disk.oldest_pending() >= Some(STALLED_AFTER)
    }
}
