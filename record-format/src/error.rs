//! Errors for malformed data.

use crate::{Codec, Position};

/// An error that describes malformed data and its byte position.
///
/// It contains no file path. The layer that opened the file adds that.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Batch, CorruptClass, CorruptKind, Position};
///
/// let error = Batch::parse(&[0; 20], Position::new(4096)).unwrap_err();
/// assert_eq!(error.position(), Position::new(4096));
/// assert_eq!(error.class(), CorruptClass::Incomplete);
/// assert!(matches!(error.kind(), CorruptKind::Truncated { need: 61, have: 20, .. }));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("byte {position}: {kind}")]
#[doc(alias("CorruptRecordException", "InvalidRecordException"))]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Corruption {
    position: Position,
    kind: CorruptKind,
}

impl Corruption {
    /// Creates an error of `kind` at `position` in a file or buffer.
    #[must_use]
    pub const fn new(position: Position, kind: CorruptKind) -> Self {
        Self { position, kind }
    }

    /// Returns the position of the malformed data. For an error inside a compressed batch, this is
    /// the start of the compressed payload.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the specific cause.
    #[must_use]
    pub const fn kind(&self) -> CorruptKind {
        self.kind
    }

    /// Returns the broad category of the cause.
    #[must_use]
    pub const fn class(&self) -> CorruptClass {
        self.kind.class()
    }

    /// Returns whether the data may be valid, and only this reader cannot decode it: its codec is
    /// disabled, it was not decompressed, or it exceeds the caller's limit.
    #[must_use]
    pub const fn is_reader_limit(&self) -> bool {
        matches!(
            self.kind,
            CorruptKind::CodecDisabled { .. }
                | CorruptKind::NotInflated { .. }
                | CorruptKind::OutputLimit { .. }
                | CorruptKind::RecordTooLarge { .. }
        )
    }
}

/// The broad category of a [`Corruption`], for deciding how to handle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum CorruptClass {
    /// A size, magic or checksum is wrong, so the data differs from what was written.
    Corrupt,
    /// The framing is intact, but the contents of the batch are invalid.
    Invalid,
    /// The buffer or file ends in the middle of a structure.
    Incomplete,
    /// The data may be valid, but its codec is not compiled in. Do not truncate it.
    Unsupported,
}

/// The specific cause of a [`Corruption`], with the offending values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum CorruptKind {
    /// The buffer or file ends before the structure does.
    #[error("unexpected end of data: need {need} bytes, found {have}")]
    #[non_exhaustive]
    Truncated {
        /// Number of bytes required.
        need: usize,
        /// Number of bytes available.
        have: usize,
    },
    /// The length field of a batch is too small.
    #[error("batch length {found} is below the minimum of {min}")]
    #[non_exhaustive]
    BatchLength {
        /// The length as stored.
        found: i32,
        /// The smallest length that a batch of this magic can have.
        min: i32,
    },
    /// The batch is larger than the caller accepts.
    #[error("batch of {found} bytes is above the limit of {max}")]
    #[non_exhaustive]
    BatchTooLarge {
        /// Size of the whole batch.
        found: u64,
        /// The caller's limit in bytes.
        max: u64,
    },
    /// The magic is unknown, or is not allowed at this position.
    #[error("unexpected magic {found}")]
    #[non_exhaustive]
    Magic {
        /// The magic byte as stored.
        found: i8,
    },
    /// The checksum does not match the bytes.
    #[error("stored checksum {stored:#010x}, computed {computed:#010x}")]
    #[non_exhaustive]
    Crc {
        /// The stored checksum.
        stored: u32,
        /// The computed checksum.
        computed: u32,
    },
    /// The codec ID in the attributes is undefined.
    #[error("unknown compression codec {id}")]
    #[non_exhaustive]
    UnknownCodec {
        /// The codec ID, from 5 to 7.
        id: u8,
    },
    /// The Cargo feature for the batch's codec is disabled.
    #[error("codec {codec} is not compiled in; enable the `{codec}` Cargo feature")]
    #[non_exhaustive]
    CodecDisabled {
        /// The batch's codec.
        codec: Codec,
    },
    /// The compressed payload is not a valid stream of its codec.
    #[error("the payload is not a valid {codec} stream")]
    #[non_exhaustive]
    Compressed {
        /// The batch's codec.
        codec: Codec,
    },
    /// [`Batch::records`](crate::Batch::records) was called on a compressed batch.
    #[error("the records are compressed with {codec}; read them with `Batch::inflate`")]
    #[non_exhaustive]
    NotInflated {
        /// The batch's codec.
        codec: Codec,
    },
    /// The decompressed payload is larger than the caller allows.
    #[error("the decompressed payload exceeds the limit of {limit} bytes")]
    #[non_exhaustive]
    OutputLimit {
        /// The caller's limit in bytes.
        limit: usize,
    },
    /// A record of a compressed batch is longer than the caller allows.
    #[error("a record of {length} bytes is above the limit of {max}")]
    #[non_exhaustive]
    RecordTooLarge {
        /// The length as stored.
        length: usize,
        /// The caller's limit in bytes.
        max: usize,
    },
    /// The record count is negative or does not match the payload.
    #[error("invalid record count {found}")]
    #[non_exhaustive]
    RecordCount {
        /// The count as stored.
        found: i32,
    },
    /// A varint is too long or overflows its type.
    #[error("varint overflows {max_bits} bits")]
    #[non_exhaustive]
    Varint {
        /// Width of the type: 32 or 64.
        max_bits: u8,
    },
    /// A length inside a record is negative or points past the end of the record.
    #[error("invalid length {found} in a record ({have} bytes remaining)")]
    #[non_exhaustive]
    RecordLength {
        /// The length as stored.
        found: i64,
        /// Number of bytes remaining.
        have: usize,
    },
    /// A record ends inside one of its fields.
    #[error("record ends in the middle of a field")]
    RecordCut,
    /// A record's fields are shorter than its declared length.
    #[error("record declares {length} bytes, but its fields occupy {used}")]
    #[non_exhaustive]
    RecordSize {
        /// The length as stored.
        length: usize,
        /// Total size of the fields.
        used: usize,
    },
    /// Bytes are left over after the last record of a batch.
    #[error("{found} bytes are left after the last record")]
    #[non_exhaustive]
    TrailingBytes {
        /// Number of trailing bytes.
        found: usize,
    },
    /// A control record's key or value is truncated, invalid, or has a negative version.
    #[error("malformed control record key or value")]
    ControlRecord,
    /// A compressed magic 0 or 1 wrapper message is invalid.
    #[error("malformed compressed message set (magic 0 or 1)")]
    LegacyWrapper,
    /// An index file's size is not a multiple of its entry size, or exceeds 2 GiB.
    #[error("index size {found} is not a multiple of {entry_bytes} bytes or exceeds 2 GiB")]
    #[non_exhaustive]
    IndexLength {
        /// Size of the file.
        found: u64,
        /// Size of one entry.
        entry_bytes: usize,
    },
    /// An index entry is out of order.
    #[error("index entry {found} is out of order (expected at least {bound})")]
    #[non_exhaustive]
    IndexOrder {
        /// The offset or timestamp as stored.
        found: i64,
        /// The smallest value allowed at this position.
        bound: i64,
    },
    /// An entry of a transaction index has an unknown version.
    #[error("unknown transaction index entry version {found}")]
    #[non_exhaustive]
    IndexVersion {
        /// The version as stored.
        found: i16,
    },
    /// An offset, timestamp or size is out of range.
    #[error("value {found} is out of range")]
    #[non_exhaustive]
    OutOfRange {
        /// The value as stored or computed.
        found: i64,
    },
}

impl CorruptKind {
    /// Returns the broad category of this cause.
    #[must_use]
    pub const fn class(self) -> CorruptClass {
        match self {
            Self::Truncated { .. } => CorruptClass::Incomplete,
            Self::BatchLength { .. }
            | Self::BatchTooLarge { .. }
            | Self::Magic { .. }
            | Self::Crc { .. }
            | Self::IndexLength { .. }
            | Self::IndexOrder { .. }
            | Self::IndexVersion { .. } => CorruptClass::Corrupt,
            Self::CodecDisabled { .. } => CorruptClass::Unsupported,
            _ => CorruptClass::Invalid,
        }
    }

    /// Creates a [`Truncated`](Self::Truncated) error.
    #[must_use]
    pub const fn truncated(need: usize, have: usize) -> Self {
        Self::Truncated { need, have }
    }

    /// Creates an [`IndexLength`](Self::IndexLength) error.
    #[must_use]
    pub const fn index_length(found: u64, entry_bytes: usize) -> Self {
        Self::IndexLength { found, entry_bytes }
    }

    /// Creates an [`IndexOrder`](Self::IndexOrder) error.
    #[must_use]
    pub const fn index_order(found: i64, bound: i64) -> Self {
        Self::IndexOrder { found, bound }
    }

    /// Creates an [`IndexVersion`](Self::IndexVersion) error.
    #[must_use]
    pub const fn index_version(found: i16) -> Self {
        Self::IndexVersion { found }
    }

    /// Creates a [`Crc`](Self::Crc) error.
    #[must_use]
    pub const fn crc(stored: u32, computed: u32) -> Self {
        Self::Crc { stored, computed }
    }

    /// Creates a [`RecordCount`](Self::RecordCount) error.
    #[must_use]
    pub const fn record_count(found: i32) -> Self {
        Self::RecordCount { found }
    }

    /// Creates an [`OutOfRange`](Self::OutOfRange) error.
    #[must_use]
    pub const fn out_of_range(found: i64) -> Self {
        Self::OutOfRange { found }
    }

    /// Creates a [`BatchTooLarge`](Self::BatchTooLarge) error.
    #[must_use]
    pub fn too_large(found: usize, max: usize) -> Self {
        let bytes = |len: usize| u64::try_from(len).unwrap_or(u64::MAX);
        Self::BatchTooLarge { found: bytes(found), max: bytes(max) }
    }

    /// Creates a [`Magic`](Self::Magic) error.
    #[must_use]
    pub const fn magic(found: i8) -> Self {
        Self::Magic { found }
    }

    /// Attaches a byte position, producing a [`Corruption`].
    #[must_use]
    pub const fn at(self, position: Position) -> Corruption {
        Corruption::new(position, self)
    }
}
