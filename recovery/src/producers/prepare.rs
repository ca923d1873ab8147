//! Validates an append without changing producer state.

use std::collections::BTreeMap;

use alluvium_record_format::ProducerId;

use super::check::ProducerUpdate;
use super::{
    AppendOrigin, BatchContent, CompletedTxn, ProducerBatch, ProducerError, ProducerState,
    VerificationGuard,
};
use crate::BatchMetadata;

/// The context in which an append is validated.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AppendRequest {
    /// The source of the append.
    pub origin: AppendOrigin,
    /// The guard of the verified transaction, if the append has one.
    pub verification_guard: Option<VerificationGuard>,
    /// The version of the transaction protocol, needed for markers that are not replicated.
    pub transaction_version: Option<i16>,
}

impl AppendRequest {
    /// Creates a request without a verification guard.
    #[must_use]
    pub const fn new(origin: AppendOrigin) -> Self {
        Self { origin, verification_guard: None, transaction_version: None }
    }

    /// Adds the guard of a verified transaction.
    #[must_use]
    pub const fn with_guard(self, guard: Option<VerificationGuard>) -> Self {
        Self { verification_guard: guard, ..self }
    }

    /// Adds the version of the transaction protocol.
    #[must_use]
    pub const fn with_transaction_version(self, version: i16) -> Self {
        Self { transaction_version: Some(version), ..self }
    }
}

/// The outcome of checking an append.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Prepared {
    /// The append is valid. Write the batches, then call [`ProducerState::apply`].
    Append(PreparedAppend),
    /// The append is a retry. Respond with the original offsets and write nothing.
    Duplicate(BatchMetadata),
}

/// The pending state changes of a validated append. Dropping it discards them.
#[doc(alias = "ProducerAppendInfo")]
#[derive(Clone, Debug, Default)]
pub struct PreparedAppend {
    pub(super) updates: Vec<ProducerUpdate>,
    pub(super) completed: Vec<CompletedTxn>,
}

impl PreparedAppend {
    /// Returns the transactions that the append ends.
    #[must_use]
    pub fn completed(&self) -> &[CompletedTxn] {
        &self.completed
    }
}

impl ProducerState {
    /// Validates the batches of one append that have a producer ID.
    ///
    /// Call [`apply`](Self::apply) after writing them. With no batches, this does not allocate.
    ///
    /// Source: `UnifiedLog.analyzeAndValidateProducerState` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns the first failed check. The caller must reject the whole append.
    pub fn prepare(
        &self,
        request: &AppendRequest,
        batches: impl IntoIterator<Item = ProducerBatch>,
    ) -> Result<Prepared, ProducerError> {
        let mut prepared = PreparedAppend::default();
        let mut indexes = BTreeMap::new();
        for batch in batches {
            let stored = self.producer(batch.producer_id);
            if request.origin == AppendOrigin::Client
                && let Some(known) = stored.and_then(|entry| entry.duplicate_of(&batch))
            {
                return Ok(Prepared::Duplicate(*known));
            }
            self.check_transaction(request, &batch)?;
            let append = |update: &mut ProducerUpdate| {
                update.append(&batch, request.origin, request.transaction_version)
            };
            let completed = if let Some(update) = prepared.update_of(batch.producer_id, &indexes) {
                append(update)?
            } else {
                let verification = self.verification(batch.producer_id);
                let mut update = ProducerUpdate::new(&batch, stored, verification);
                let completed = append(&mut update)?;
                if !prepared.updates.is_empty() {
                    indexes.insert(batch.producer_id, prepared.updates.len());
                }
                prepared.updates.push(update);
                completed
            };
            prepared.completed.extend(completed);
        }
        Ok(Prepared::Append(prepared))
    }

    /// Requires a new transaction to be verified. Otherwise a batch that arrives after its marker
    /// would start a hanging transaction.
    fn check_transaction(
        &self,
        request: &AppendRequest,
        batch: &ProducerBatch,
    ) -> Result<(), ProducerError> {
        let (producer_id, offset) = (batch.producer_id, batch.base_offset);
        let is_checked = matches!(request.origin, AppendOrigin::Client | AppendOrigin::Coordinator);
        let found = batch.producer_epoch;
        if !is_checked
            || !batch.is_transactional
            || self.has_ongoing_transaction(producer_id, found)
        {
            return Ok(());
        }
        let current = self.producer(producer_id).map(|entry| entry.producer_epoch);
        if let Some(current) = current.filter(|&current| found < current) {
            return Err(ProducerError::InvalidProducerEpoch {
                producer_id,
                offset,
                found,
                current,
            });
        }
        let known = self.verification(producer_id).map(|entry| entry.guard);
        let is_verified = known.is_some() && known == request.verification_guard;
        if self.config().transaction_verification
            && batch.content == BatchContent::Data
            && !is_verified
        {
            return Err(ProducerError::InvalidTxnState { producer_id, offset });
        }
        Ok(())
    }
}

impl PreparedAppend {
    /// Returns the producer's pending update.
    ///
    /// A follower's append can have thousands of producers. `indexes` locates the updates of all
    /// but the first, so that an append of one producer allocates no map.
    fn update_of(
        &mut self,
        producer_id: ProducerId,
        indexes: &BTreeMap<ProducerId, usize>,
    ) -> Option<&mut ProducerUpdate> {
        let index = indexes.get(&producer_id).copied().unwrap_or(0);
        self.updates.get_mut(index).filter(|it| it.entry.producer_id == producer_id)
    }
}
