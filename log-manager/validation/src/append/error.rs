//! Errors from validating an append.

use alluvium_record_format::{Codec, CorruptClass, Corruption, LeaderEpoch, Offset, Position};

use crate::ErrorCode;

/// The reason that an append was rejected. Nothing was written to the log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "RecordValidationException")]
pub enum ValidationError {
    /// A batch has a CRC mismatch, or an invalid size or magic.
    #[error("the append contains a corrupt batch")]
    #[non_exhaustive]
    Corrupt {
        /// The corruption and its position in the buffer.
        source: Corruption,
    },
    /// A batch exceeds `max.message.bytes`.
    #[error("batch at byte {position} has {size_bytes} bytes; max.message.bytes is {max_bytes}")]
    #[non_exhaustive]
    BatchTooLarge {
        /// Position of the batch in the caller's buffer.
        position: Position,
        /// Size of the batch, after any recompression.
        size_bytes: u64,
        /// `max.message.bytes`.
        max_bytes: u32,
    },
    /// A batch as a whole is invalid.
    #[error("invalid batch at byte {position}: {reason}")]
    #[non_exhaustive]
    Batch {
        /// Position of the batch in the caller's buffer.
        position: Position,
        /// The violated rule.
        reason: InvalidBatch,
    },
    /// The records of a batch cannot be decoded.
    #[error("the append contains records that cannot be decoded")]
    #[non_exhaustive]
    Unreadable {
        /// The decoding error and its position in the buffer.
        source: Corruption,
    },
    /// Individual records violate the topic's configuration.
    #[error(
        "{} invalid record(s), first at index {}: {}",
        records.len(),
        first(records).index,
        first(records).reason
    )]
    #[non_exhaustive]
    Records {
        /// The rejected records, in order. Never empty.
        records: Vec<RecordError>,
    },
    /// The offsets of a follower or Raft leader append are not increasing.
    #[error("out-of-order offsets in the append: {offset} follows {previous}")]
    #[non_exhaustive]
    OffsetsOutOfOrder {
        /// Last offset of the previous batch.
        previous: Offset,
        /// Last offset of the out-of-order batch.
        offset: Offset,
    },
    /// The batch could not be rebuilt with the target codec.
    #[error("cannot rebuild the batch with codec {codec}")]
    #[non_exhaustive]
    Compress {
        /// The codec required by `compression.type`.
        codec: Codec,
        /// The batch builder's error.
        source: alluvium_record_format::BuildError,
    },
}

/// The reason that a whole batch was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidBatch {
    /// A client's batch has a nonzero base offset. Only the leader assigns offsets.
    #[error("a client batch must have base offset 0, found {found}")]
    #[non_exhaustive]
    BaseOffset {
        /// The base offset as sent.
        found: i64,
    },
    /// A Raft leader appended a batch from a different epoch.
    #[error("leader epoch {found} does not match the current epoch {expected}")]
    #[non_exhaustive]
    LeaderEpoch {
        /// The epoch of the batch.
        found: i32,
        /// The epoch of the leader.
        expected: LeaderEpoch,
    },
    /// The leader epoch is below -1.
    #[error("invalid leader epoch {found}")]
    #[non_exhaustive]
    NegativeEpoch {
        /// The epoch of the batch.
        found: i32,
    },
    /// A follower append to a log with a journal contains a magic 0 or 1 entry.
    #[error("replicated batches must have magic 2, found {magic}")]
    #[non_exhaustive]
    OldFormat {
        /// The magic of the batch.
        magic: i8,
    },
    /// A leader append contains more than one batch.
    #[error("a leader append must contain exactly one batch")]
    MoreThanOne,
    /// The append contains no batch.
    #[error("the append contains no batch")]
    Empty,
    /// The entries of an append have different magic values.
    #[error("magic {found} differs from the first batch's magic {first}")]
    #[non_exhaustive]
    MixedMagic {
        /// The magic of the first batch.
        first: i8,
        /// The magic of the rejected batch.
        found: i8,
    },
    /// The record count is not positive, or does not match the offset range.
    #[error("record count {count} is invalid for a range of {span} offsets")]
    #[non_exhaustive]
    Count {
        /// The record count in the header.
        count: i32,
        /// Number of offsets in the batch's range.
        span: i64,
    },
    /// The offset deltas of the records are not consecutive from 0.
    #[error("record {index} has offset delta {offset}, expected {index}")]
    #[non_exhaustive]
    InnerOffset {
        /// Zero-based index of the record.
        index: u32,
        /// Its offset minus the base offset.
        offset: i64,
    },
    /// A message inside a legacy wrapper has a CRC mismatch.
    #[error("CRC mismatch in a message inside a compressed wrapper")]
    InnerChecksum,
    /// The codec ID in the attributes is undefined.
    #[error("unknown compression codec")]
    UnknownCodec,
    /// Clients may not write control batches.
    #[error("clients may not write control batches")]
    ClientControl,
    /// A batch has a producer ID but no valid base sequence.
    #[error("invalid base sequence {found} for a batch with a producer ID")]
    #[non_exhaustive]
    NoSequence {
        /// The sequence as sent.
        found: i32,
    },
}

/// A rejected record of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordError {
    /// Zero-based index of the record in the append.
    pub index: u32,
    /// The violated rule.
    pub reason: InvalidRecord,
}

/// The reason that a record was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidRecord {
    /// A legacy message has a different magic than its wrapper.
    #[error("magic {found} differs from the wrapper's magic {batch}")]
    #[non_exhaustive]
    Magic {
        /// The magic of the batch.
        batch: i8,
        /// The magic of the record.
        found: i8,
    },
    /// The record has no key, but the topic is compacted.
    #[error("a compacted topic requires a record key")]
    NoKey,
    /// The timestamp is outside the range allowed by `message.timestamp.before.max.ms` and
    /// `message.timestamp.after.max.ms`.
    #[error("timestamp {timestamp} is out of range ({min}..={max})")]
    #[non_exhaustive]
    Timestamp {
        /// The record's timestamp in milliseconds since the Unix epoch.
        timestamp: i64,
        /// The earliest allowed timestamp.
        min: i64,
        /// The latest allowed timestamp.
        max: i64,
    },
    /// The producer set the timestamp type to `LogAppendTime`, which only the leader may do.
    #[error("producers may not set the timestamp type to LogAppendTime")]
    TimestampType,
}

impl ValidationError {
    /// Returns the corresponding Kafka protocol error code.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Corrupt { .. } | Self::Batch { reason: InvalidBatch::InnerChecksum, .. } => {
                ErrorCode::CorruptMessage
            }
            Self::Batch { reason: InvalidBatch::OldFormat { .. }, .. } => {
                ErrorCode::UnsupportedForMessageFormat
            }
            Self::OffsetsOutOfOrder { .. }
            | Self::Compress { .. }
            | Self::Batch { reason: InvalidBatch::NegativeEpoch { .. }, .. } => {
                ErrorCode::UnknownServerError
            }
            Self::BatchTooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::Records { records } if records.iter().any(|record| record.reason.is_time()) => {
                ErrorCode::InvalidTimestamp
            }
            Self::Batch { .. } | Self::Unreadable { .. } | Self::Records { .. } => {
                ErrorCode::InvalidRecord
            }
        }
    }

    /// Returns the error for a batch whose CRC is valid, but whose records cannot be read.
    #[must_use]
    pub const fn unreadable(source: Corruption) -> Self {
        Self::Unreadable { source }
    }

    /// Distinguishes corruption in transit from malformed records sent by the producer.
    pub(crate) fn from_corruption(source: Corruption) -> Self {
        match source.class() {
            CorruptClass::Corrupt => Self::Corrupt { source },
            _ => Self::Unreadable { source },
        }
    }
}

impl InvalidRecord {
    const fn is_time(self) -> bool {
        matches!(self, Self::Timestamp { .. } | Self::TimestampType)
    }
}

fn first(records: &[RecordError]) -> RecordError {
    records.first().copied().unwrap_or(RecordError { index: 0, reason: InvalidRecord::NoKey })
}
