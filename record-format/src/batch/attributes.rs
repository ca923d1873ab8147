//! The attributes field of a batch. Layout: `docs/format/record-batch.md#attributes`.

use crate::Codec;

/// The source of a batch's timestamps (bit 3 of the attributes).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum TimestampType {
    /// The producer sets a timestamp on each record.
    #[default]
    CreateTime,
    /// The broker sets one timestamp for the whole batch when it appends it.
    LogAppendTime,
}

impl TimestampType {
    /// Returns the name used by `message.timestamp.type` and `kafka-dump-log`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CreateTime => "CreateTime",
            Self::LogAppendTime => "LogAppendTime",
        }
    }
}

/// The 16-bit attributes field of a batch: codec, timestamp type and flags.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Attributes, Codec};
///
/// let attributes = Attributes::new(0x14);
/// assert_eq!(attributes.codec(), Some(Codec::Zstd));
/// assert!(attributes.is_transactional());
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Attributes(i16);

impl Attributes {
    /// Bits 0 to 2: the codec.
    pub const CODEC_MASK: i16 = 0x07;
    /// Bit 3: the timestamp type is `LogAppendTime`.
    pub const LOG_APPEND_TIME: i16 = 0x08;
    /// Bit 4: the batch is part of a transaction.
    pub const TRANSACTIONAL: i16 = 0x10;
    /// Bit 5: the batch contains control records.
    pub const CONTROL: i16 = 0x20;
    /// Bit 6: the base timestamp holds the delete horizon.
    pub const DELETE_HORIZON: i16 = 0x40;

    /// The bits that the format defines.
    const KNOWN: i16 = 0x7f;

    /// Creates attributes from the raw field.
    #[must_use]
    pub const fn new(bits: i16) -> Self {
        Self(bits)
    }

    /// Returns the raw field, including unknown bits.
    #[must_use]
    pub const fn bits(self) -> i16 {
        self.0
    }

    /// Returns the codec, or `None` for the undefined IDs 5 to 7.
    #[must_use]
    pub const fn codec(self) -> Option<Codec> {
        Codec::from_id(self.codec_id())
    }

    /// Returns the raw codec ID, from 0 to 7.
    #[must_use]
    pub const fn codec_id(self) -> u8 {
        let [_, low] = self.0.to_be_bytes();
        low & 7
    }

    /// Returns the timestamp type.
    #[must_use]
    pub const fn timestamp_type(self) -> TimestampType {
        if self.0 & Self::LOG_APPEND_TIME == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Returns `true` if the batch is part of a transaction.
    #[must_use]
    pub const fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    /// Returns `true` if the batch contains control records.
    #[must_use]
    pub const fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    /// Returns `true` if the base timestamp field holds the delete horizon.
    #[must_use]
    pub const fn has_delete_horizon(self) -> bool {
        self.0 & Self::DELETE_HORIZON != 0
    }

    /// Returns the bits that the format does not define.
    ///
    /// Unlike Kafka, this crate preserves them when it edits or rebuilds a batch, because a future
    /// format may define them.
    #[must_use]
    pub const fn unknown_bits(self) -> i16 {
        self.0 & !Self::KNOWN
    }
}
