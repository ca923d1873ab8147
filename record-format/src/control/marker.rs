//! Transaction markers.

use super::ControlRecord;

/// A control record that commits or aborts the transaction of its batch's producer.
///
/// A marker is the only record in its 78-byte batch. See
/// [`BatchSettings::end_txn`](crate::BatchSettings::end_txn) for an example.
///
/// Source: `EndTransactionMarker` in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "EndTransactionMarker")]
pub struct EndTxnMarker {
    /// Whether the transaction was committed or aborted.
    pub outcome: TxnOutcome,
    /// Epoch of the transaction coordinator. A higher epoch fences a lower one.
    pub coordinator_epoch: i32,
}

impl EndTxnMarker {
    /// Creates a marker.
    #[must_use]
    pub const fn new(outcome: TxnOutcome, coordinator_epoch: i32) -> Self {
        Self { outcome, coordinator_epoch }
    }
}

impl From<EndTxnMarker> for ControlRecord {
    fn from(marker: EndTxnMarker) -> Self {
        Self::EndTxn(marker)
    }
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "TransactionResult")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum TxnOutcome {
    /// The transaction was aborted. `read_committed` consumers skip its records.
    Abort,
    /// The transaction was committed.
    Commit,
}

impl TxnOutcome {
    /// Returns the control record type ID.
    #[must_use]
    pub const fn type_id(self) -> i16 {
        match self {
            Self::Abort => 0,
            Self::Commit => 1,
        }
    }

    /// Returns the name printed by `kafka-dump-log`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Abort => "ABORT",
            Self::Commit => "COMMIT",
        }
    }
}
