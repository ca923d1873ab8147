//! Replays `__transaction_state` into the latest state of each transactional id.

use std::collections::BTreeMap;

use alluvium_record_format::{ProducerEpoch, ProducerId, Timestamp};

use crate::{Coordinator, FieldError, MetadataError, Struct};

/// The state of a transactional id at its coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionState {
    /// No transaction has started.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The coordinator is writing commit markers.
    PrepareCommit,
    /// The coordinator is writing abort markers.
    PrepareAbort,
    /// All commit markers are written.
    CompleteCommit,
    /// All abort markers are written.
    CompleteAbort,
    /// The transactional id has expired.
    Dead,
    /// The coordinator is fencing the producer.
    PrepareEpochFence,
}

impl TransactionState {
    pub(crate) const fn from_id(id: i64) -> Option<Self> {
        Some(match id {
            0 => Self::Empty,
            1 => Self::Ongoing,
            2 => Self::PrepareCommit,
            3 => Self::PrepareAbort,
            4 => Self::CompleteCommit,
            5 => Self::CompleteAbort,
            6 => Self::Dead,
            7 => Self::PrepareEpochFence,
            _ => return None,
        })
    }
}

impl std::fmt::Display for TransactionState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The variants have Kafka's names.
        write!(f, "{self:?}")
    }
}

/// The coordinator's latest record for a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionMetadata {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The current producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The state.
    pub state: TransactionState,
    /// The partitions of the transaction, by topic.
    pub partitions: BTreeMap<String, Vec<i32>>,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// The time of the last change, by the broker's clock.
    pub updated: Timestamp,
}

impl TransactionMetadata {
    /// Returns whether the coordinator will still write a marker to this partition.
    #[must_use]
    pub fn owes_marker(&self, topic: &str, partition: i32) -> bool {
        use TransactionState::{Ongoing, PrepareAbort, PrepareCommit, PrepareEpochFence};
        matches!(self.state, Ongoing | PrepareCommit | PrepareAbort | PrepareEpochFence)
            && self.partitions.get(topic).is_some_and(|indexes| indexes.contains(&partition))
    }
}

/// The result of replaying the transaction log.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::{Message, TransactionsImage, schemas};
///
/// let key = Message::new(&schemas::TRANSACTION_LOG_KEY).with("TransactionalId", "checkout");
/// let value = Message::new(&schemas::TRANSACTION_LOG_VALUE).with("ProducerId", 7);
/// let mut image = TransactionsImage::default();
/// image.apply(&key.encode()?, Some(&value.encode()?))?;
/// assert_eq!(image.finish().next().unwrap().producer_id.get(), 7);
/// # Ok::<(), alluvium_metadata::MetadataError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct TransactionsImage(BTreeMap<String, TransactionMetadata>);

impl TransactionsImage {
    /// Applies the next record.
    ///
    /// # Errors
    ///
    /// Fails if the record is malformed, or its type, version or state is unknown.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), MetadataError> {
        let record = Coordinator::Transaction.decode(key, value)?;
        let id: String = record.key.get("TransactionalId")?;
        let Some(value) = record.value else {
            self.0.remove(&id);
            return Ok(());
        };
        let field = "TransactionStatus";
        let unknown = MetadataError::InvalidField { field, problem: FieldError::OutOfRange };
        let topics: Option<Vec<&Struct>> = value.get("TransactionPartitions")?;
        let mut partitions = BTreeMap::new();
        for topic in topics.unwrap_or_default() {
            partitions.insert(topic.get("Topic")?, topic.get("PartitionIds")?);
        }
        let metadata = TransactionMetadata {
            transactional_id: id.clone(),
            producer_id: ProducerId::new(value.get("ProducerId")?),
            producer_epoch: ProducerEpoch::new(value.get("ProducerEpoch")?),
            state: TransactionState::from_id(value.get(field)?).ok_or(unknown)?,
            partitions,
            timeout_ms: value.get("TransactionTimeoutMs")?,
            updated: Timestamp::new(value.get("TransactionLastUpdateTimestampMs")?),
        };
        self.0.insert(id, metadata);
        Ok(())
    }

    /// Returns the transactional ids that have not expired, in order.
    pub fn finish(self) -> impl Iterator<Item = TransactionMetadata> {
        self.0.into_values()
    }
}
