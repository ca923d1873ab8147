//! Verification of a transaction with its coordinator before the first append (KIP-890).

use alluvium_record_format::{ProducerEpoch, ProducerId, Sequence, Timestamp};

/// A token issued when verification starts. Pass it to the append once the coordinator confirms the
/// transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VerificationGuard(pub(super) u64);

/// A request to start verifying a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerificationRequest {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// The base sequence of the pending batch.
    pub sequence: Sequence,
    /// Whether every transaction bumps the producer epoch (transaction version 2).
    pub supports_epoch_bump: bool,
}

impl VerificationRequest {
    /// Creates a request for a pending batch.
    #[must_use]
    pub const fn new(
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        sequence: Sequence,
    ) -> Self {
        Self { producer_id, producer_epoch, sequence, supports_epoch_bump: false }
    }

    /// Declares that every transaction bumps the producer epoch.
    #[must_use]
    pub const fn with_epoch_bump(self) -> Self {
        Self { supports_epoch_bump: true, ..self }
    }
}

/// A verification in progress. It is not persisted.
///
/// Source: `VerificationStateEntry` in Kafka.
#[derive(Clone, Copy, Debug)]
pub(super) struct VerificationEntry {
    pub(super) guard: VerificationGuard,
    pub(super) created: Timestamp,
    pub(super) lowest_sequence: Sequence,
    pub(super) producer_epoch: ProducerEpoch,
    pub(super) supports_epoch_bump: bool,
}

impl VerificationEntry {
    /// Merges another request from the same producer.
    pub(super) fn note(&mut self, request: &VerificationRequest) {
        if request.producer_epoch == self.producer_epoch {
            self.lowest_sequence = self.lowest_sequence.min(request.sequence);
        } else if request.producer_epoch > self.producer_epoch {
            self.producer_epoch = request.producer_epoch;
            self.lowest_sequence = request.sequence;
        }
    }
}
