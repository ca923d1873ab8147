//! Opening and closing a log, and whether it is in service.

pub(super) mod close;
pub(super) mod health;
mod open;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_segment::Owner;

use super::{LogError, Shared};
use crate::sync::AtomicBool;

/// Whether a log is open, and what its close must do.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    is_closed: AtomicBool,
    /// Whether the log was closed for a deletion or a failure, so that its files may be gone.
    is_abandoned: AtomicBool,
    /// Whether the directory is being deleted.
    is_removed: AtomicBool,
    /// Whether the partition continues in another log, as after a move to another disk.
    is_replaced: AtomicBool,
    /// Whether no further record can become visible.
    has_ended: AtomicBool,
    /// `None` once the log is closed.
    owner: parking_lot::Mutex<Option<Arc<Owner>>>,
    /// Set after a failure that only recovery can repair. Makes the shutdown unclean.
    needs_recovery: AtomicBool,
    /// Whether the manager, instead of the last clone, waits for background tasks.
    is_detached: AtomicBool,
    /// Whether a close has made the final producer snapshot durable.
    has_final_state: AtomicBool,
}

impl Lifecycle {
    pub(super) fn needs_recovery(&self) -> bool {
        self.needs_recovery.load(Ordering::Acquire)
    }

    pub(super) fn require_recovery(&self) {
        self.needs_recovery.store(true, Ordering::Release);
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.is_removed.load(Ordering::Acquire) && !self.is_replaced()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    pub(super) fn has_final_state(&self) -> bool {
        self.has_final_state.load(Ordering::Acquire)
    }
}

impl Shared {
    /// Fails if the log is closed or its log directory is offline.
    pub(super) fn check_open(&self) -> Result<(), LogError> {
        self.health.check()?;
        if self.lifecycle.is_closed.load(Ordering::Acquire) { Err(self.closed()) } else { Ok(()) }
    }

    /// Like [`check_open`](Self::check_open), but passes after a close that keeps the files.
    pub(super) fn check_not_abandoned(&self) -> Result<(), LogError> {
        self.health.check()?;
        let is_abandoned = self.lifecycle.is_abandoned.load(Ordering::Acquire);
        if is_abandoned { Err(self.closed()) } else { Ok(()) }
    }

    /// Wakes the waiters for the last time.
    fn notify_end(&self) {
        self.lifecycle.has_ended.store(true, Ordering::Release);
        self.notifier.notify();
    }

    pub(super) fn closed(&self) -> LogError {
        LogError::Closed { path: self.public_path(), is_deleted: self.lifecycle.is_deleted() }
    }

    pub(super) fn owner(&self) -> Result<Arc<Owner>, LogError> {
        self.lifecycle.owner.lock().clone().ok_or_else(|| self.closed())
    }
}
