//! The maintenance pass, and the thread that repeats it.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_cleaner::LogCleaner;

use super::compaction::Attempts;
use super::indexing::Indexing;
use crate::disk::Disk;
use crate::disk::partition::free_space;
use crate::disk::tiering::Tiering;
use crate::log::OpenLog;
use crate::log::duties::Pass;
use crate::log::registry::Registry;
use crate::values::error::{Error, Result};
use crate::values::units::signed;

/// The background work of one store.
pub(crate) struct Maintenance {
    pub(super) disk: Arc<Disk>,
    pub(super) logs: Arc<Registry>,
    pub(crate) cleaner: LogCleaner,
}

/// The maintenance thread. Dropping the sender stops it.
pub(super) struct Timer(Sender<()>, JoinHandle<()>);

impl Timer {
    pub(super) fn start(work: Arc<Maintenance>, interval: Duration) -> Result<Self> {
        let (period, interval_ms) =
            (interval.min(Duration::from_secs(1)), signed(interval.as_millis()));
        let ((sender, stopped), mut retained_ms) =
            (mpsc::channel(), work.disk.clock.monotonic_ms());
        let thread = thread::Builder::new().name("store-maintenance".into()).spawn(move || {
            let (mut attempts, mut indexing) = (Attempts::default(), Indexing::default());
            while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                let now_ms = work.disk.clock.monotonic_ms();
                let is_due = now_ms.abs_diff(retained_ms) >= interval_ms.unsigned_abs();
                if is_due {
                    retained_ms = now_ms;
                }
                // Each step has reported its own failure.
                let (logs, _) = work.run_pass(&Pass::begin(&work.disk, is_due));
                indexing.start(&work.logs, &logs, interval_ms);
                let Some(_no_backup) = work.disk.deletions.try_exclude_backup() else { continue };
                let admitted = work.disk.deletions.admit();
                work.compact_with_reserve(&admitted, &mut attempts);
                work.release_idle(&logs, interval_ms);
            }
        })?;
        Ok(Self(sender, thread))
    }

    /// Signals the thread to stop, and returns its handle.
    pub(super) fn signal(self) -> JoinHandle<()> {
        drop(self.0);
        self.1
    }
}

impl Maintenance {
    /// Maintains the active logs. Returns them, and the first failure.
    fn run_pass(&self, pass: &Pass<'_>) -> (Vec<Arc<OpenLog>>, Result<()>) {
        let (logs, mut result) = (self.logs.due_logs(), Ok(()));
        for log in &logs {
            result = result.and(log.maintain(pass));
        }
        self.disk.manager.tick();
        let shrunk = self.disk.shrink_state(&pass.admitted).inspect_err(|error| {
            tracing::warn!(%error, "cannot rewrite the state log; will retry");
        });
        self.disk.reserve.try_refill();
        (logs, result.and(shrunk).and(self.disk.clear_journal()))
    }

    /// Runs a pass, and the work of the tiering and cleaner threads. Returns the first failure.
    pub(crate) fn run_now(&self) -> Result<()> {
        let (disk, cleaner) = (&self.disk, &self.cleaner);
        let uploaded = disk.tiering().map_or(Ok(()), Tiering::run);
        let (_no_backup, pass) = (disk.deletions.exclude_backup(), Pass::begin(disk, true));
        // `tick` skips a log that a background thread is compacting.
        let _paused = cleaner.pause_threads();
        let removed = disk.manager.hosting().remove_deleted_logs().map_err(Error::from);
        let (logs, mut result) = self.run_pass(&pass);
        for waiting in cleaner.uncleanable() {
            cleaner.clear_uncleanable(&waiting.partition);
        }
        // Each round compacts one log.
        let _rounds = logs.iter().take_while(|_| !cleaner.tick().is_idle()).count();
        self.compact_with_reserve(&pass.admitted, &mut Attempts::default());
        for log in &logs {
            result = result.and(free_space(&log.raw));
        }
        uploaded.and(removed).and(result)?;
        cleaner.uncleanable().into_iter().next().map_or(Ok(()), |it| {
            Err(Error::caused(format!("cannot compact log `{}`", it.partition.topic()), it.reason))
        })
    }
}
