//! Maps Kafka's exceptions to our errors.

use alluvium_log_manager::append::ValidationError;
use alluvium_log_manager::{AppendError, LogError};
use alluvium_recovery::ProducerError;

/// The error from one of our operations.
#[derive(Debug)]
pub(super) enum Failure {
    Append(AppendError),
    Log(LogError),
}

/// A predicate on our errors.
type Test = fn(&Failure) -> bool;

/// The simple name of each exception class, and the errors that match it.
const TABLE: &[(&str, Test)] = &[
    ("CorruptRecordException", |it| {
        matches!(it.validation(), Some(ValidationError::Corrupt { .. }))
    }),
    ("InvalidRecordException", |it| {
        let Some(error) = it.validation() else { return false };
        matches!(error, ValidationError::Batch { .. } | ValidationError::Unreadable { .. })
    }),
    ("RecordValidationException", |it| {
        matches!(it.validation(), Some(ValidationError::Records { .. }))
    }),
    ("RecordTooLargeException", |it| {
        matches!(it.validation(), Some(ValidationError::BatchTooLarge { .. }))
    }),
    ("OffsetsOutOfOrderException", |it| {
        matches!(it.validation(), Some(ValidationError::OffsetsOutOfOrder { .. }))
    }),
    ("RecordBatchTooLargeException", |it| {
        matches!(it, Failure::Append(AppendError::LargerThanSegment { .. }))
    }),
    ("UnexpectedAppendOffsetException", |it| {
        matches!(it, Failure::Append(AppendError::BelowLogEnd { .. }))
    }),
    ("OutOfOrderSequenceException", |it| {
        matches!(it.producer(), Some(ProducerError::OutOfOrderSequence { .. }))
    }),
    ("InvalidProducerEpochException", |it| {
        matches!(it.producer(), Some(ProducerError::InvalidProducerEpoch { .. }))
    }),
    ("InvalidTxnStateException", |it| {
        matches!(it.producer(), Some(ProducerError::InvalidTxnState { .. }))
    }),
    ("TransactionCoordinatorFencedException", |it| {
        matches!(it.producer(), Some(ProducerError::TransactionCoordinatorFenced { .. }))
    }),
    ("IllegalArgumentException", |it| {
        matches!(it.log(), Some(LogError::IllegalOffset { .. } | LogError::NegativeEpoch { .. }))
            || matches!(it.producer(), Some(ProducerError::MissingTransactionVersion { .. }))
    }),
    // A failed append can leave a rolled segment that blocks the next roll.
    ("KafkaException", |it| matches!(it.log(), Some(LogError::SegmentExists { .. }))),
    ("OffsetOutOfRangeException", |it| {
        matches!(it, Failure::Log(LogError::OffsetOutOfRange { .. }))
    }),
    ("PolicyViolationException", |it| matches!(it, Failure::Log(LogError::NotDeletable))),
    ("KafkaStorageException", |it| {
        matches!(it.log(), Some(LogError::Closed { .. } | LogError::Offline { .. }))
    }),
];

impl Failure {
    /// Returns whether the error matches Kafka's exception class.
    pub(super) fn is(&self, class: &str) -> bool {
        TABLE.iter().any(|(name, matches)| *name == class && matches(self))
    }

    const fn validation(&self) -> Option<&ValidationError> {
        match self {
            Self::Append(AppendError::Refused { source, .. }) => Some(source),
            _ => None,
        }
    }

    const fn producer(&self) -> Option<&ProducerError> {
        match self {
            Self::Append(AppendError::Producer { source, .. }) => Some(source),
            _ => None,
        }
    }

    const fn log(&self) -> Option<&LogError> {
        match self {
            Self::Append(AppendError::Log { source, .. }) | Self::Log(source) => Some(source),
            Self::Append(_) => None,
        }
    }
}
