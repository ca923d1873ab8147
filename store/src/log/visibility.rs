//! Keeps readers from seeing half of an atomic write.

use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_log_manager::Log as RawLog;
use parking_lot::{Mutex, ReentrantMutex};

use crate::values::units::from_offset;

/// What the readers of one log must wait for.
#[derive(Debug, Default)]
pub(crate) struct Visibility {
    /// Held on all logs of an atomic write while its markers and positions appear. Reentrant,
    /// because a waker can run a reader on the same thread.
    publishing: ReentrantMutex<()>,

    /// The end offset before the atomic writes that are not decided yet.
    frozen_end: Mutex<Option<u64>>,
    /// The highest end offset that a caller has learned. Later reads must reach it.
    revealed: AtomicU64,
}

impl Visibility {
    /// Waits until an atomic write that is partly visible is visible whole.
    #[inline]
    pub(crate) fn await_atomic_write(&self) {
        if self.publishing.is_locked() {
            drop(self.publishing.lock());
        }
    }

    /// Makes readers wait until the guard is dropped.
    pub(crate) fn begin_publishing(&self) -> impl Sized + '_ {
        self.publishing.lock()
    }

    /// Returns the end offset without the undecided atomic writes.
    pub(crate) fn end(&self, log: &RawLog) -> u64 {
        let frozen = self.frozen_end.lock();
        frozen.unwrap_or_else(|| from_offset(log.log_end_offset()))
    }

    pub(crate) fn freeze_end(&self, end: Option<u64>) {
        *self.frozen_end.lock() = end;
    }

    /// Makes later reads wait for the records below `end`, and returns it.
    pub(crate) fn reveal(&self, end: u64) -> u64 {
        self.revealed.fetch_max(end, Ordering::SeqCst);
        end
    }

    /// Returns the offset that a read must reach, unless a `Transaction` is open below it.
    pub(crate) fn promised_end(&self, log: &RawLog) -> u64 {
        self.revealed.load(Ordering::SeqCst).max(from_offset(log.high_watermark()))
    }
}
