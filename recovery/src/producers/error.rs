//! Producer validation errors.

use alluvium_record_format::{Offset, ProducerEpoch, ProducerId, Sequence};

/// The reason that a producer's batch was rejected. The state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum ProducerError {
    /// The producer is fenced by a newer epoch.
    #[error("producer {producer_id} at offset {offset}: epoch {found} is fenced by {current}")]
    #[non_exhaustive]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The offset that the batch would have.
        offset: Offset,
        /// The epoch of the batch.
        found: ProducerEpoch,
        /// The latest epoch of the producer.
        current: ProducerEpoch,
    },
    /// The sequence number does not follow the producer's last batch.
    #[error("producer {producer_id} at offset {offset}: sequence {found} cannot follow {last}")]
    #[non_exhaustive]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The offset that the batch would have.
        offset: Offset,
        /// The first sequence of the batch.
        found: Sequence,
        /// The last sequence number in this epoch, or -1 if 0 is expected.
        last: Sequence,
    },
    /// The transaction is unverified, or a non-transactional batch interrupts an open transaction.
    #[error("producer {producer_id} at offset {offset}: transaction is unverified or still open")]
    #[non_exhaustive]
    InvalidTxnState {
        /// The producer.
        producer_id: ProducerId,
        /// The offset that the batch would have.
        offset: Offset,
    },
    /// The marker's coordinator is fenced by a newer epoch.
    #[error("producer {producer_id} at offset {offset}: coordinator epoch {found} below {current}")]
    #[non_exhaustive]
    TransactionCoordinatorFenced {
        /// The producer.
        producer_id: ProducerId,
        /// The offset that the marker would have.
        offset: Offset,
        /// The epoch of the coordinator that wrote the marker.
        found: i32,
        /// The latest coordinator epoch.
        current: i32,
    },
    /// The caller gave no transaction version for a marker. Only replication may omit it.
    #[error("producer {producer_id} at offset {offset}: marker has no transaction version")]
    #[non_exhaustive]
    MissingTransactionVersion {
        /// The producer.
        producer_id: ProducerId,
        /// The offset that the marker would have.
        offset: Offset,
    },
}

impl ProducerError {
    /// Returns the Kafka protocol error code, or -1 (`UNKNOWN_SERVER_ERROR`).
    #[must_use]
    pub const fn code(&self) -> i16 {
        match self {
            Self::OutOfOrderSequence { .. } => 45,
            Self::InvalidProducerEpoch { .. } => 47,
            Self::InvalidTxnState { .. } => 48,
            Self::TransactionCoordinatorFenced { .. } => 52,
            Self::MissingTransactionVersion { .. } => -1,
        }
    }
}
