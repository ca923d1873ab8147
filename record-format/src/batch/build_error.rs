//! The error type for building and editing batches.

use crate::CompressError;

/// A record or setting that Kafka's builder would reject, or that the format cannot represent.
///
/// Source: `MemoryRecordsBuilder` in Kafka; `docs/format/record-batch.md#building`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// An offset is not greater than the previous one.
    #[error("offset {offset} does not follow {last}")]
    #[non_exhaustive]
    OffsetOrder {
        /// The rejected offset.
        offset: i64,
        /// The last offset of the batch so far.
        last: i64,
    },
    /// An offset is below the base offset, or more than `i32::MAX` above it.
    #[error("offset {offset} is not within 2147483647 of the base offset {base}")]
    #[non_exhaustive]
    OffsetRange {
        /// The rejected offset.
        offset: i64,
        /// The base offset of the batch.
        base: i64,
    },
    /// A timestamp is negative. Use `None` for a missing timestamp.
    #[error("timestamp {found} is negative")]
    #[non_exhaustive]
    Timestamp {
        /// The rejected timestamp in milliseconds.
        found: i64,
    },
    /// A control record was appended to a data batch, or a data record to a control batch.
    #[error("control records and other records do not mix (control batch: {control_batch})")]
    #[non_exhaustive]
    ControlMix {
        /// Whether the batch is a control batch.
        control_batch: bool,
    },
    /// A control record of an unknown type cannot be encoded.
    #[error("control record type {type_id} cannot be written")]
    #[non_exhaustive]
    UnknownControl {
        /// The type of the record.
        type_id: i16,
    },
    /// The batch would not fit into its 32-bit length field.
    #[error("the batch would take {size_bytes} bytes, above 2147483647")]
    #[non_exhaustive]
    TooLarge {
        /// The size that the batch would have.
        size_bytes: u64,
    },
    /// A transactional batch has no producer ID.
    #[error("a transactional batch without a producer id")]
    NoProducerId,
    /// A batch has a producer ID but no producer epoch.
    #[error("a batch with a producer id, without a producer epoch")]
    NoProducerEpoch,
    /// A data batch has a producer ID but no base sequence.
    #[error("a batch with a producer id, without a base sequence")]
    NoSequence,
    /// Compression failed, the level is invalid, or the codec is disabled.
    #[error("cannot compress the records")]
    #[non_exhaustive]
    Compress {
        /// The compressor's error.
        source: CompressError,
    },
    /// A streamed record is incomplete.
    #[error("the last record lacks {missing_bytes} of its bytes")]
    #[non_exhaustive]
    PieceMissing {
        /// Number of bytes still expected.
        missing_bytes: usize,
    },
    /// A piece extends past the end of its record.
    #[error("a piece of {found} bytes, where the record lacks {missing_bytes}")]
    #[non_exhaustive]
    PieceTooLong {
        /// Number of bytes still expected.
        missing_bytes: usize,
        /// Length of the piece.
        found: usize,
    },
    /// An earlier error left a streamed batch incomplete. Reset the builder.
    #[error("the batch is incomplete after an earlier error")]
    Broken,
    /// Changing the base timestamp in place would change the records' timestamps.
    #[error("a new base timestamp would move the times of {record_count} records")]
    #[non_exhaustive]
    RecordTimes {
        /// Number of records in the batch.
        record_count: i32,
    },
}

impl From<CompressError> for BuildError {
    fn from(source: CompressError) -> Self {
        Self::Compress { source }
    }
}
