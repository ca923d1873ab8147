//! Producer state and transaction verification.

use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{
    BatchPlace, CompletedTxn, ProducerEntry, ProducerError, Replay, SnapshotStore,
    VerificationGuard, VerificationRequest, rebuild_producer_state,
};

use super::Writer;
use crate::hosting::Hosting;
use crate::log::{AppendError, Log, LogError, LogPosition, Shared};

impl Log {
    /// Starts verifying a transaction, and returns the guard to pass to the append.
    ///
    /// Returns `None` if the transaction is already open in this partition.
    ///
    /// Source: `UnifiedLog.maybeStartTransactionVerification` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns [`AppendError::Producer`] if the producer has a newer epoch.
    pub fn start_verification(
        &self,
        request: &VerificationRequest,
    ) -> Result<Option<VerificationGuard>, AppendError> {
        let shared = &*self.shared;
        let now = shared.clock.now();
        let mut writer = shared.lock_writer();
        shared.check_open()?;
        let started = writer.producers.start_verification(request, now);
        started.map_err(|source: ProducerError| AppendError::Producer { source })
    }

    /// Removes producers that have been idle for `producer.id.expiration.ms`.
    ///
    /// A manager and [`retain_in_background`](Self::retain_in_background) call this periodically.
    ///
    /// Source: `ProducerStateManager.removeExpiredProducers` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service.
    pub fn remove_expired_producers(&self) -> Result<(), LogError> {
        let shared = &*self.shared;
        let now = shared.clock.now();
        let mut writer = shared.writer.lock();
        shared.check_open()?;
        writer.producers.remove_expired(now);
        // This bounds the search's memory by the producers that remain.
        writer.retry_search = None;
        shared.note_producer_count(writer.producers.producers().len());
        drop(writer);
        // A smaller snapshot can make the backlog worth a point.
        self.shared.queue_resume_point();
        Ok(())
    }

    /// Returns the active producers in arbitrary order.
    ///
    /// Compaction must retain each one's last batch, even if empty, so that recovery can restore
    /// its sequence number.
    ///
    /// Source: `UnifiedLog.lastRecordsOfActiveProducers` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service.
    pub fn active_producers(&self) -> Result<Vec<ProducerEntry>, LogError> {
        let writer = self.shared.writer.lock();
        self.shared.check_open()?;
        Ok(writer.producers.producers().cloned().collect())
    }
}

impl Hosting<'_> {
    /// Returns when the next producer expires, unless the log changes.
    #[must_use]
    pub fn next_producer_expiry(self) -> Option<Timestamp> {
        self.log.shared.writer.lock().producers.next_expiry()
    }

    /// Returns the number of tracked producers.
    #[must_use]
    pub fn producer_count(self) -> usize {
        self.log.shared.writer.lock().producers.producers().len()
    }
}

impl Shared {
    pub(crate) fn producer_expiration_ms(&self) -> i64 {
        self.writer.lock().producers.config().producer_id_expiration_ms
    }
}

impl Writer {
    /// Publishes the first unstable offset from the producer state.
    ///
    /// Source: `UnifiedLog.maybeIncrementFirstUnstableOffset` in Kafka.
    pub(crate) fn publish_first_unstable(&mut self, shared: &Shared) {
        // Readers may resolve the published position, but never set or clear it.
        let first = self.first_unstable(shared);
        if !self.is_unstable_shown && first.is_none() {
            return;
        }
        let unstable =
            first.map(|(offset, place)| match place.filter(|_| offset >= shared.log_start()) {
                Some(place) => LogPosition::at(offset, place.segment_base_offset, place.position),
                None => self.locate_unstable(shared, offset.max(shared.log_start())),
            });
        if shared.view.first_unstable.load().as_deref() != unstable.as_ref() {
            self.is_unstable_shown = unstable.is_some();
            shared.view.first_unstable.store(unstable.map(Arc::new));
        }
    }

    /// Returns the start of the earliest transaction that holds back the last stable offset.
    fn first_unstable(&self, shared: &Shared) -> Option<(Offset, Option<BatchPlace>)> {
        let known = self.producers.first_unstable().map(|txn| (txn.first_offset, txn.place));
        if self.unindexed.is_empty() && self.deferred_aborts.is_empty() {
            return known;
        }
        let is_read = |txn: &&CompletedTxn| txn.last_offset >= shared.log_start();
        let held = self.unindexed.iter().filter(is_read).map(|txn| (txn.first_offset, None));
        let deferred = self.deferred_aborts.iter().map(|txn| (txn.first_offset, None));
        known.into_iter().chain(held).chain(deferred).min_by_key(|(offset, _)| *offset)
    }

    /// Resolves the position of a transaction that was restored from a snapshot.
    fn locate_unstable(&mut self, shared: &Shared, offset: Offset) -> LogPosition {
        match self.located_unstable {
            Some((asked, found)) if asked == offset => found,
            _ => {
                let found = shared.locate(offset).unwrap_or(LogPosition::offset_only(offset));
                // Do not cache the log end: the next batch may start after a gap.
                let is_batch = found.offset < shared.log_end();
                self.located_unstable = is_batch.then_some((offset, found));
                found
            }
        }
    }

    /// Deletes all producer state and snapshots, and restarts the state at `offset`.
    pub(super) fn forget_producers(&mut self, offset: Offset) -> Result<(), LogError> {
        let all: Vec<Offset> = self.snapshots.offsets().iter().copied().collect();
        for snapshot in all {
            self.snapshots.remove(snapshot, "the log was fully truncated")?;
        }
        self.producers.reset(offset);
        self.unindexed.clear();
        self.deferred_aborts.clear();
        Ok(())
    }

    /// Rebuilds the producer state as of `end` from snapshots and the log.
    pub(super) fn rebuild_producers(
        &mut self,
        shared: &Shared,
        end: Offset,
    ) -> Result<(), LogError> {
        let segments = self.segments.to_vec();
        let replay = Replay::new(shared.log_start(), end, shared.clock.now());
        // Other batches will take the truncated offsets.
        self.retry_search = None;
        // A transaction whose marker was truncated is open again.
        self.unindexed.retain(|txn| txn.last_offset < end);
        let (producers, snapshots) = (&mut self.producers, &mut self.snapshots);
        Ok(rebuild_producer_state(producers, snapshots, &segments, &replay)?)
    }
}
