//! The producers and transactions of one log.

use std::collections::HashMap;

use alluvium_record_format::{Offset, ProducerEpoch, ProducerId, Timestamp};

use super::txns::Transactions;
use super::verification::VerificationEntry;
use super::{
    BatchContent, CompletedTxn, OngoingTxn, PreparedAppend, ProducerBatch, ProducerEntry,
    ProducerError, VerificationGuard, VerificationRequest,
};

/// Producer state settings.
#[doc(alias = "ProducerStateManagerConfig")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct ProducerStateConfig {
    /// `producer.id.expiration.ms`, measured from the last record's timestamp. Defaults to one day.
    pub producer_id_expiration_ms: i64,
    /// `transaction.partition.verification.enable`: whether the coordinator must confirm a
    /// transaction before its first append. Defaults to `true`.
    pub transaction_verification: bool,
}

impl ProducerStateConfig {
    /// Returns Kafka's defaults.
    #[must_use]
    pub const fn new() -> Self {
        Self { producer_id_expiration_ms: 86_400_000, transaction_verification: true }
    }

    /// Sets `producer.id.expiration.ms`.
    #[must_use]
    pub const fn producer_id_expiration_ms(self, ms: i64) -> Self {
        Self { producer_id_expiration_ms: ms, ..self }
    }

    /// Sets `transaction.partition.verification.enable`.
    #[must_use]
    pub const fn transaction_verification(self, enabled: bool) -> Self {
        Self { transaction_verification: enabled, ..self }
    }
}

impl Default for ProducerStateConfig {
    fn default() -> Self {
        Self::new()
    }
}

/// The idempotent and transactional producers of one log.
///
/// The log owns this value under its writer lock. To append, call [`prepare`](Self::prepare), write
/// the batches, then call [`apply`](Self::apply). A failed write therefore leaves the state
/// unchanged.
///
/// Source: `ProducerStateManager` in Kafka.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{
///     Batch, BatchBuilder, BatchSettings, Offset, Position, ProducerEpoch, ProducerId, Sequence,
///     SimpleRecord,
/// };
/// use alluvium_recovery::{AppendOrigin, AppendRequest, Prepared, ProducerBatch, ProducerState};
///
/// let settings = BatchSettings::new(Offset::new(0))
///     .producer(ProducerId::new(7), ProducerEpoch::new(0), Some(Sequence::new(0)));
/// let mut builder = BatchBuilder::new(settings);
/// builder.append(&SimpleRecord::new().value(b"hello"))?;
/// let bytes = builder.finish()?.to_vec();
/// let batch = ProducerBatch::read(&Batch::parse(&bytes, Position::new(0))?)?;
///
/// let mut state = ProducerState::default();
/// let request = AppendRequest::new(AppendOrigin::Client);
/// if let Prepared::Append(prepared) = state.prepare(&request, batch)? {
///     // Write `bytes` to the log here.
///     state.apply(prepared);
///     state.set_map_end_offset(Offset::new(1));
/// }
/// assert!(matches!(state.prepare(&request, batch)?, Prepared::Duplicate(_)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "ProducerStateManager")]
#[derive(Clone, Debug, Default)]
pub struct ProducerState {
    config: ProducerStateConfig,
    producers: HashMap<ProducerId, ProducerEntry>,
    txns: Transactions,
    verifications: HashMap<ProducerId, VerificationEntry>,
    guards: u64,
    map_end_offset: Offset,
    snapshot_offset: Offset,
    /// No transaction ends at or after this offset. A snapshot omits expired producers, so this is
    /// at least the offset at which the state was loaded.
    pub(crate) markers_end: Offset,
}

impl ProducerState {
    /// Creates an empty state at offset 0.
    #[must_use]
    pub fn new(config: ProducerStateConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// Applies a prepared append after its batches are written. Returns the transactions it ends.
    ///
    /// For each one, in order, add it to the transaction index with its
    /// [`last_stable_offset`](Self::last_stable_offset) if it was aborted, then call
    /// [`complete`](Self::complete). If the index write fails, skip `complete`, so that the last
    /// stable offset stays until recovery rebuilds the index.
    ///
    /// Finally, call [`set_map_end_offset`](Self::set_map_end_offset).
    pub fn apply(&mut self, prepared: PreparedAppend) -> Vec<CompletedTxn> {
        for update in prepared.updates {
            let producer_id = update.entry.producer_id;
            if update.clears_verification {
                self.verifications.remove(&producer_id);
            }
            for txn in update.started {
                self.txns.begin(txn);
            }
            match self.producers.get_mut(&producer_id) {
                Some(entry) => entry.update(&update.entry),
                None => drop(self.producers.insert(producer_id, update.entry)),
            }
        }
        for txn in &prepared.completed {
            let end = Offset::new(txn.last_offset.get().saturating_add(1));
            self.markers_end = self.markers_end.max(end);
        }
        prepared.completed
    }

    /// Completes a transaction returned by [`apply`](Self::apply). Returns `false` if it is not
    /// open.
    pub fn complete(&mut self, completed: &CompletedTxn) -> bool {
        self.txns.complete(completed)
    }

    /// Returns the last stable offset just after `completed`, as stored in the transaction index.
    #[must_use]
    pub fn last_stable_offset(&self, completed: &CompletedTxn) -> Offset {
        self.txns.last_stable_offset(completed)
    }

    /// Records that the state covers all offsets below `offset`.
    pub const fn set_map_end_offset(&mut self, offset: Offset) {
        self.map_end_offset = offset;
    }

    /// Removes the completed transactions whose marker is below the high watermark.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.txns.remove_replicated(high_watermark);
    }

    /// Handles an increase of the log start offset. `newest_snapshot` is the newest remaining one.
    ///
    /// Producers are kept until they expire, even if their records are deleted.
    pub fn on_log_start(&mut self, log_start: Offset, newest_snapshot: Option<Offset>) {
        self.txns.remove_replicated(log_start);
        self.map_end_offset = self.map_end_offset.max(log_start);
        self.snapshot_offset = newest_snapshot.unwrap_or(log_start);
    }

    /// Clears the state and positions it at `offset`. The caller must delete the snapshots.
    pub fn reset(&mut self, offset: Offset) {
        self.producers.clear();
        self.txns.clear();
        self.snapshot_offset = Offset::new(0);
        self.markers_end = offset;
        self.map_end_offset = offset;
    }

    /// Replaces the state with a snapshot's entries. Skips expired producers and returns their
    /// count.
    pub fn load(
        &mut self,
        offset: Offset,
        entries: impl IntoIterator<Item = ProducerEntry>,
        now: Timestamp,
    ) -> usize {
        self.reset(offset);
        self.snapshot_offset = offset;
        let mut expired = 0_usize;
        for entry in entries {
            if entry.is_expired(now, self.config.producer_id_expiration_ms) {
                expired = expired.saturating_add(1);
                continue;
            }
            if let Some(first_offset) = entry.current_txn_first_offset {
                let producer_id = entry.producer_id;
                self.txns.begin(OngoingTxn { producer_id, first_offset, place: None });
            }
            self.producers.insert(entry.producer_id, entry);
        }
        expired
    }

    /// Removes expired producers and verifications.
    pub fn remove_expired(&mut self, now: Timestamp) {
        let expiration_ms = self.config.producer_id_expiration_ms;
        self.producers.retain(|_, entry| !entry.is_expired(now, expiration_ms));
        self.verifications
            .retain(|_, entry| now.get().saturating_sub(entry.created.get()) < expiration_ms);
        release_spare(&mut self.producers);
        release_spare(&mut self.verifications);
    }

    /// Returns when the next producer expires. One with an open transaction never does.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Timestamp> {
        let idle = self.producers.values().filter(|it| it.current_txn_first_offset.is_none());
        let oldest = idle.map(|it| it.last_timestamp).min()?;
        Some(Timestamp::new(oldest.get().saturating_add(self.config.producer_id_expiration_ms)))
    }

    /// Starts or joins the verification of a transaction. Returns `None` if it is already open.
    ///
    /// # Errors
    ///
    /// Returns [`ProducerError::InvalidProducerEpoch`] if the producer is fenced.
    pub fn start_verification(
        &mut self,
        request: &VerificationRequest,
        now: Timestamp,
    ) -> Result<Option<VerificationGuard>, ProducerError> {
        let VerificationRequest { producer_id, producer_epoch: found, .. } = *request;
        if self.has_ongoing_transaction(producer_id, found) {
            return Ok(None);
        }
        let current = self.producer(producer_id).map(|entry| entry.producer_epoch);
        if let Some(current) = current.filter(|&current| found < current) {
            let offset = self.map_end_offset;
            return Err(ProducerError::InvalidProducerEpoch {
                producer_id,
                offset,
                found,
                current,
            });
        }
        self.guards = self.guards.wrapping_add(1);
        let guard = VerificationGuard(self.guards);
        let entry = self.verifications.entry(producer_id).or_insert(VerificationEntry {
            guard,
            created: now,
            lowest_sequence: request.sequence,
            producer_epoch: found,
            supports_epoch_bump: request.supports_epoch_bump,
        });
        entry.note(request);
        Ok(Some(entry.guard))
    }

    /// Returns the settings.
    #[must_use]
    pub const fn config(&self) -> &ProducerStateConfig {
        &self.config
    }

    /// Returns the state of one producer.
    #[must_use]
    pub fn producer(&self, producer_id: ProducerId) -> Option<&ProducerEntry> {
        self.producers.get(&producer_id)
    }

    /// Iterates over the producers in arbitrary order.
    #[must_use]
    pub fn producers(&self) -> impl ExactSizeIterator<Item = &ProducerEntry> {
        self.producers.values()
    }

    /// Iterates over the open transactions, ordered by first offset.
    pub fn ongoing_transactions(&self) -> impl Iterator<Item = &OngoingTxn> {
        self.txns.ongoing()
    }

    /// Returns whether the producer has an open transaction in this epoch.
    #[must_use]
    pub fn has_ongoing_transaction(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> bool {
        self.producer(producer_id).is_some_and(|entry| {
            entry.current_txn_first_offset.is_some() && entry.producer_epoch == epoch
        })
    }

    /// Returns the first transaction that is open or whose marker is not yet replicated. It bounds
    /// the last stable offset.
    #[must_use]
    pub fn first_unstable(&self) -> Option<&OngoingTxn> {
        self.txns.first_unstable()
    }

    /// Returns the first offset that the state does not cover.
    #[must_use]
    pub const fn map_end_offset(&self) -> Offset {
        self.map_end_offset
    }

    /// Returns the offset of the newest snapshot.
    #[must_use]
    pub const fn snapshot_offset(&self) -> Offset {
        self.snapshot_offset
    }

    /// Returns whether the state has advanced since the newest snapshot.
    #[must_use]
    pub fn is_snapshot_due(&self) -> bool {
        self.map_end_offset > self.snapshot_offset
    }

    /// Applies a known producer's replicated, non-transactional batch without preparing it. Returns
    /// `false` if the batch needs the full checks.
    pub(crate) fn apply_plain(&mut self, batch: &ProducerBatch) -> bool {
        let is_plain = batch.content == BatchContent::Data && !batch.is_transactional;
        match self.producers.get_mut(&batch.producer_id).filter(|_| is_plain) {
            Some(entry)
                if entry.current_txn_first_offset.is_none()
                    && entry.producer_epoch <= batch.producer_epoch =>
            {
                entry.add_batch(batch.producer_epoch, batch.metadata());
                true
            }
            _ => false,
        }
    }

    /// Returns whether there are no producers and no unreplicated transactions.
    pub(crate) fn is_empty(&self) -> bool {
        self.producers.is_empty() && !self.txns.has_unreplicated()
    }

    pub(crate) const fn set_snapshot_offset(&mut self, offset: Offset) {
        self.snapshot_offset = offset;
    }

    pub(super) fn verification(&self, producer_id: ProducerId) -> Option<&VerificationEntry> {
        self.verifications.get(&producer_id)
    }
}

/// Shrinks a map that is mostly empty. It keeps room to double, so a steady load never reallocates.
fn release_spare<T>(map: &mut HashMap<ProducerId, T>) {
    if map.len() <= map.capacity() / 4 {
        map.shrink_to(map.len().saturating_mul(2));
    }
}

#[test]
fn a_map_releases_its_memory_once_it_is_mostly_empty() {
    let mut map: HashMap<_, _> = (0..10_000).map(|id| (ProducerId::new(id), id)).collect();
    let mut capacity_with = |count| {
        map.retain(|_, id| *id < count);
        release_spare(&mut map);
        map.capacity()
    };
    assert!(capacity_with(5000) >= 10_000);
    assert!((200..1000).contains(&capacity_with(100)));
    assert_eq!(capacity_with(0), 0);
}
