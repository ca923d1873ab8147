//! Kafka protocol error codes.

use std::fmt;

/// A Kafka protocol error code that the storage layer can produce.
///
/// # Examples
///
/// ```
/// use alluvium_validation::ErrorCode;
///
/// assert_eq!(ErrorCode::OffsetOutOfRange.code(), 1);
/// assert_eq!(ErrorCode::OffsetOutOfRange.name(), "OFFSET_OUT_OF_RANGE");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "Errors")]
pub enum ErrorCode {
    /// -1: an error with no specific code.
    UnknownServerError,
    /// 1: an offset below the log start or above the log end.
    OffsetOutOfRange,
    /// 2: a batch fails its checksum or has an impossible size.
    CorruptMessage,
    /// 10: a batch is above `max.message.bytes`.
    MessageTooLarge,
    /// 18: an append is larger than a segment.
    RecordListTooLarge,
    /// 32: a record's timestamp is too far from the leader's clock.
    InvalidTimestamp,
    /// 43: the operation does not support the batch's message format.
    UnsupportedForMessageFormat,
    /// 44: the topic's settings forbid the operation.
    PolicyViolation,
    /// 45: a producer's sequence does not follow its last.
    OutOfOrderSequenceNumber,
    /// 47: the producer was fenced by a newer epoch.
    InvalidProducerEpoch,
    /// 48: the write is invalid in the transaction's current state.
    InvalidTxnState,
    /// 52: the transaction coordinator was fenced by a newer epoch.
    TransactionCoordinatorFenced,
    /// 56: the disk failed, or the log is closed.
    KafkaStorageError,
    /// 87: a record or batch failed validation.
    InvalidRecord,
    /// 103: the directory belongs to another topic of the same name.
    InconsistentTopicId,
    /// 17: the topic name or partition number is invalid.
    InvalidTopic,
    /// 3: the topic or partition does not exist.
    UnknownTopicOrPartition,
    /// 40: a config key or value is invalid.
    InvalidConfig,
    /// 36: a topic with this name exists.
    TopicAlreadyExists,
    /// 37: the number of partitions is invalid.
    InvalidPartitions,
}

impl ErrorCode {
    /// Returns the numeric code used in the protocol.
    #[must_use]
    pub const fn code(self) -> i16 {
        match self {
            Self::UnknownServerError => -1,
            Self::OffsetOutOfRange => 1,
            Self::CorruptMessage => 2,
            Self::MessageTooLarge => 10,
            Self::RecordListTooLarge => 18,
            Self::InvalidTimestamp => 32,
            Self::UnsupportedForMessageFormat => 43,
            Self::PolicyViolation => 44,
            Self::OutOfOrderSequenceNumber => 45,
            Self::InvalidProducerEpoch => 47,
            Self::InvalidTxnState => 48,
            Self::TransactionCoordinatorFenced => 52,
            Self::KafkaStorageError => 56,
            Self::InvalidRecord => 87,
            Self::InconsistentTopicId => 103,
            Self::InvalidTopic => 17,
            Self::UnknownTopicOrPartition => 3,
            Self::InvalidConfig => 40,
            Self::TopicAlreadyExists => 36,
            Self::InvalidPartitions => 37,
        }
    }

    /// Returns the name used in Kafka's `Errors` enum.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnknownServerError => "UNKNOWN_SERVER_ERROR",
            Self::OffsetOutOfRange => "OFFSET_OUT_OF_RANGE",
            Self::CorruptMessage => "CORRUPT_MESSAGE",
            Self::MessageTooLarge => "MESSAGE_TOO_LARGE",
            Self::RecordListTooLarge => "RECORD_LIST_TOO_LARGE",
            Self::InvalidTimestamp => "INVALID_TIMESTAMP",
            Self::UnsupportedForMessageFormat => "UNSUPPORTED_FOR_MESSAGE_FORMAT",
            Self::PolicyViolation => "POLICY_VIOLATION",
            Self::OutOfOrderSequenceNumber => "OUT_OF_ORDER_SEQUENCE_NUMBER",
            Self::InvalidProducerEpoch => "INVALID_PRODUCER_EPOCH",
            Self::InvalidTxnState => "INVALID_TXN_STATE",
            Self::TransactionCoordinatorFenced => "TRANSACTION_COORDINATOR_FENCED",
            Self::KafkaStorageError => "KAFKA_STORAGE_ERROR",
            Self::InvalidRecord => "INVALID_RECORD",
            Self::InconsistentTopicId => "INCONSISTENT_TOPIC_ID",
            Self::InvalidTopic => "INVALID_TOPIC_EXCEPTION",
            Self::UnknownTopicOrPartition => "UNKNOWN_TOPIC_OR_PARTITION",
            Self::InvalidConfig => "INVALID_CONFIG",
            Self::TopicAlreadyExists => "TOPIC_ALREADY_EXISTS",
            Self::InvalidPartitions => "INVALID_PARTITIONS",
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.code())
    }
}
