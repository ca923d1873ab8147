//! One message of magic 0 or 1.

use super::LegacyEntry;
use crate::{CorruptKind, Offset, Timestamp, TimestampType};

/// A magic 0 or 1 message, borrowed from its entry or from a decompressed wrapper.
#[derive(Clone, Copy, Debug)]
pub struct LegacyRecord<'a> {
    entry: LegacyEntry<'a>,
    offset: Offset,
    timestamp: i64,
    timestamp_type: Option<TimestampType>,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> LegacyRecord<'a> {
    /// Decodes the message in `entry`, with its stored offset and timestamp.
    pub(super) fn of(entry: LegacyEntry<'a>) -> Result<Self, CorruptKind> {
        let [key, value] = entry.fields()?;
        Ok(Self {
            entry,
            offset: entry.offset(),
            timestamp: entry.timestamp_raw(),
            timestamp_type: entry.timestamp_type(),
            key,
            value,
        })
    }

    /// Replaces the stored offset with an absolute one.
    pub(super) const fn at_offset(mut self, offset: Offset) -> Self {
        self.offset = offset;
        self
    }

    /// Applies the wrapper's timestamp type and, with `LogAppendTime`, its timestamp.
    pub(super) fn wrapped_in(mut self, wrapper: &LegacyEntry<'_>) -> Self {
        if self.timestamp_type.is_some() {
            self.timestamp_type = wrapper.timestamp_type();
        }
        if self.timestamp_type == Some(TimestampType::LogAppendTime) {
            self.timestamp = wrapper.timestamp_raw();
        }
        self
    }

    /// Returns the absolute offset.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the timestamp, or `None` if it is -1 or the magic is 0. With `LogAppendTime`, this
    /// is the wrapper's timestamp.
    #[must_use]
    pub fn timestamp(&self) -> Option<Timestamp> {
        (self.timestamp != -1).then_some(Timestamp::new(self.timestamp))
    }

    /// Returns the timestamp type, or `None` for magic 0.
    #[must_use]
    pub const fn timestamp_type(&self) -> Option<TimestampType> {
        self.timestamp_type
    }

    /// Returns the key, or `None` if it is null.
    #[must_use]
    pub const fn key(&self) -> Option<&'a [u8]> {
        self.key
    }

    /// Returns the value, or `None` if it is null (a tombstone in a compacted topic).
    #[must_use]
    pub const fn value(&self) -> Option<&'a [u8]> {
        self.value
    }

    /// Returns the format version: 0 or 1.
    #[must_use]
    pub const fn magic(&self) -> i8 {
        self.entry.magic()
    }

    /// Returns the stored CRC-32 of this message.
    #[must_use]
    pub fn crc(&self) -> u32 {
        self.entry.crc()
    }

    /// Returns `true` if the stored CRC-32 matches.
    ///
    /// Producers compute the inner CRCs, so a valid wrapper can contain invalid messages.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.entry.crc() == self.entry.compute_crc()
    }
}
