//! A log's background work: deferred steps, retries and file deletions.

pub(super) mod effects;
pub(super) mod in_flight;
mod pending_deletions;
pub(super) mod periodic;
mod retention_timer;
mod retry;
mod unblock;

use std::io;
use std::sync::Arc;

use self::in_flight::InFlight;
use self::pending_deletions::PendingDeletions;
pub(super) use self::pending_deletions::offer_untracked;
use self::periodic::Periodic;
use self::retention_timer::RetentionTimer;
use crate::hosting::Lease;
use crate::sync::{AtomicBool, AtomicU32};
use crate::tasks::{Background, Disk};

/// The executor of a log, and the work that is running or waiting.
#[derive(Debug)]
pub(super) struct Tasks {
    disk: Disk,
    background: Lease,
    in_flight: Arc<InFlight>,
    pending_deletions: PendingDeletions,
    is_retry_scheduled: AtomicBool,
    /// The number of retry timers since the last complete run.
    failures: AtomicU32,
    periodic: Periodic,
    retention: RetentionTimer,
}

impl Tasks {
    pub(super) fn new(disk: Disk, background: Option<Arc<dyn Background>>) -> io::Result<Self> {
        let background = Lease::on_disk(background, &disk)?;
        let (in_flight, pending_deletions, is_retry_scheduled, failures) = Default::default();
        let retention = RetentionTimer::default();
        Ok(Self {
            disk,
            background,
            in_flight,
            pending_deletions,
            is_retry_scheduled,
            failures,
            periodic: Periodic::default(),
            retention,
        })
    }

    pub(super) const fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(super) const fn background(&self) -> &Lease {
        &self.background
    }

    pub(super) const fn in_flight(&self) -> &Arc<InFlight> {
        &self.in_flight
    }

    /// Leaves the files that await deletion to the next open.
    pub(super) fn release_deletions(&self) {
        self.pending_deletions.release();
    }
}
