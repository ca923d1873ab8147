//! The input record type of the batch builder.

use super::{Encoded, Header};
use crate::Timestamp;

/// A record to append to a [`BatchBuilder`](crate::BatchBuilder), which assigns its offset.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::{Header, SimpleRecord, Timestamp};
/// let headers = [Header::new(b"trace", Some(b"1f"))];
/// let record = SimpleRecord::new()
///     .timestamp(Timestamp::new(1_700_000_000_000))
///     .key(b"user-7")
///     .value(b"left")
///     .headers(&headers);
/// // length, attributes, timestamp delta, offset delta: 4; key 7, value 5, headers 1 + 6 + 3
/// assert_eq!(record.size_bytes(0, 0), 26);
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct SimpleRecord<'a> {
    pub(crate) timestamp: Option<Timestamp>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: &'a [Header<'a>],
}

impl<'a> SimpleRecord<'a> {
    /// Creates a record with a null key and value, and no timestamp or headers.
    #[must_use]
    pub const fn new() -> Self {
        Self { timestamp: None, key: None, value: None, headers: &[] }
    }

    /// Sets the timestamp.
    #[must_use]
    pub const fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Sets the timestamp, unless the record has one. As in the format, -1 is none.
    #[must_use]
    pub const fn timestamp_or(self, timestamp: Timestamp) -> Self {
        match self.timestamp {
            Some(own) if own.get() != -1 => self,
            _ => self.timestamp(timestamp),
        }
    }

    /// Sets the key. The default is null, which is distinct from an empty key.
    #[must_use]
    pub const fn key(mut self, key: &'a [u8]) -> Self {
        self.key = Some(key);
        self
    }

    /// Sets the value. The default is null, which is a tombstone in a compacted topic.
    #[must_use]
    pub const fn value(mut self, value: &'a [u8]) -> Self {
        self.value = Some(value);
        self
    }

    /// Sets the headers. Their order is preserved and keys may repeat.
    #[must_use]
    pub const fn headers(mut self, headers: &'a [Header<'a>]) -> Self {
        self.headers = headers;
        self
    }

    /// Returns the encoded size of the record with the given deltas, including its length field.
    ///
    /// Source: `DefaultRecord.sizeInBytes` in Kafka.
    #[must_use]
    pub fn size_bytes(&self, offset_delta: i32, timestamp_delta: i64) -> usize {
        let headers = self.headers.iter().copied();
        Encoded::new(timestamp_delta, offset_delta, self.key, self.value, headers).size_bytes()
    }
}
