//! The error type for building and editing batches.

use crate::CompressError;

/// A record or setting that Kafka's builder would reject, or that the format cannot represent.
///
/// Source: `MemoryRecordsBuilder` in Kafka; `docs/format/record-batch.md#building`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// An offset is not greater than the previous one.
    #[error("offset {offset} is not greater than the previous offset {last}")]
    #[non_exhaustive]
    OffsetOrder {
        /// The rejected offset.
        offset: i64,
        /// The last offset of the batch so far.
        last: i64,
    },
    /// An offset is below the base offset, or more than `i32::MAX` above it.
    #[error("offset {offset} must be 0 to 2147483647 above the base offset {base}")]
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
    #[error("cannot mix control and data records (control batch: {control_batch})")]
    #[non_exhaustive]
    ControlMix {
        /// Whether the batch is a control batch.
        control_batch: bool,
    },
    /// A control record of an unknown type cannot be encoded.
    #[error("cannot encode unknown control record type {type_id}")]
    #[non_exhaustive]
    UnknownControl {
        /// The type of the record.
        type_id: i16,
    },
    /// The batch would not fit into its 32-bit length field.
    #[error("batch size {size_bytes} exceeds the maximum of 2147483647 bytes")]
    #[non_exhaustive]
    TooLarge {
        /// The size that the batch would have.
        size_bytes: u64,
    },
    /// A transactional batch has no producer ID.
    #[error("a transactional batch requires a producer ID")]
    NoProducerId,
    /// A batch has a producer ID but no producer epoch.
    #[error("a batch with a producer ID requires a producer epoch")]
    NoProducerEpoch,
    /// A data batch has a producer ID but no base sequence.
    #[error("a batch with a producer ID requires a base sequence")]
    NoSequence,
    /// Compression failed, the level is invalid, or the codec is disabled.
    #[error("cannot compress the records")]
    #[non_exhaustive]
    Compress {
        /// The compressor's error.
        #[from]
        source: CompressError,
    },
    /// A streamed record is incomplete.
    #[error("the last record is incomplete: {missing_bytes} bytes are missing")]
    #[non_exhaustive]
    PieceMissing {
        /// Number of bytes still expected.
        missing_bytes: usize,
    },
    /// A piece extends past the end of its record.
    #[error("piece of {found} bytes exceeds the {missing_bytes} bytes left in the record")]
    #[non_exhaustive]
    PieceTooLong {
        /// Number of bytes still expected.
        missing_bytes: usize,
        /// Length of the piece.
        found: usize,
    },
    /// An earlier error left a streamed batch incomplete. Reset the builder.
    #[error("the batch is incomplete after an earlier error; reset the builder")]
    Broken,
}
