//! Decides whether an append needs a sync, and lets a caller share that sync among many appends.

use std::sync::atomic::Ordering;

use alluvium_node::LogConfig;
use alluvium_record_format::Offset;

use super::Flusher;
use crate::hosting::Serving;
use crate::log::Log;

impl Serving<'_> {
    /// Returns a handle whose appends leave the sync for `flush.messages` or group commit to the
    /// caller. One thread can then append many batches, to many logs, and wait for the disk once.
    ///
    /// Commit a record before acknowledging it, unless it is below the
    /// [`acknowledgeable_offset`](Self::acknowledgeable_offset).
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_log::{AppendError, LeaderRequest, Log};
    /// fn produce(log: &Log, batches: Vec<Vec<u8>>, by: LeaderRequest) -> Result<(), AppendError> {
    ///     let deferring = log.serving().deferring_syncs();
    ///     for mut batch in batches {
    ///         deferring.append_as_leader(&mut batch, by)?;
    ///     }
    ///     if log.serving().owes_sync() {
    ///         log.commit_all()?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    #[must_use]
    pub fn deferring_syncs(self) -> Log {
        Log { defers_syncs: true, ..self.log.clone() }
    }

    /// Returns whether an append waits for a commit, or has [deferred](Self::deferring_syncs) one.
    #[must_use]
    pub fn owes_sync(self) -> bool {
        Offset::new(self.log.shared.flusher.owed.load(Ordering::Acquire))
            > self.log.durable_offset()
    }

    /// Returns the offset below which the records are as durable as the config requires: the
    /// durable offset while the log [owes a sync](Self::owes_sync), and otherwise the log end.
    #[must_use]
    pub fn acknowledgeable_offset(self) -> Offset {
        let end = self.log.log_end_offset();
        if self.owes_sync() { self.log.durable_offset().min(end) } else { end }
    }
}

impl Flusher {
    /// Returns whether `flush.messages` is reached at `end`, and records a sync that is owed.
    /// The caller holds the writer lock, and publishes `end` afterwards.
    pub(crate) fn note_end(&self, config: &LogConfig, end: Offset, defers_sync: bool) -> bool {
        // A deferred sync is a commit, which leaves the indexes to recovery.
        let from =
            if defers_sync { self.flushed().max(self.commits.durable()) } else { self.flushed() };
        let unsynced = u64::try_from(end.get().saturating_sub(from.get())).unwrap_or(0);
        let is_due = unsynced >= config.flush_messages();
        if self.commits_appends() || (defers_sync && is_due) {
            self.owed.store(end.get(), Ordering::Release);
        }
        is_due
    }
}
