//! Records read from a log, in owned and borrowed form.

use std::fmt;
use std::time::SystemTime;

use alluvium_log_manager::OwnedRecord;
use alluvium_record_format::{Headers, Record, Timestamp};

use super::units::{from_millis, from_offset};

/// A record read from a log. `Debug` prints valid UTF-8 as text.
#[derive(Clone, PartialEq, Eq)]
#[doc(alias = "ConsumerRecord")]
#[non_exhaustive]
pub struct StoredRecord {
    /// The position in the log. Transactions and compaction leave gaps between offsets.
    pub offset: u64,
    /// Milliseconds since the Unix epoch. Only records from other writers can lack a timestamp.
    pub timestamp_ms: Option<i64>,
    /// The key, if any.
    pub key: Option<Vec<u8>>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The header names and values, in order.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl StoredRecord {
    /// Returns the key, or `None` if it is absent or not UTF-8.
    #[must_use]
    pub fn key_str(&self) -> Option<&str> {
        str::from_utf8(self.key.as_deref()?).ok()
    }

    /// Returns the value, or `None` if it is absent or not UTF-8.
    #[must_use]
    pub fn value_str(&self) -> Option<&str> {
        str::from_utf8(self.value.as_deref()?).ok()
    }

    /// Returns the value of the last header called `name`.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|(key, _)| key == name.as_bytes())?.1.as_deref()
    }

    /// Returns the timestamp as a `SystemTime`.
    #[must_use]
    pub fn timestamp(&self) -> Option<SystemTime> {
        from_millis(self.timestamp_ms?)
    }

    pub(crate) fn copy_of(record: &Record<'_>) -> Self {
        let copy = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        Self {
            offset: from_offset(record.offset()),
            timestamp_ms: record.timestamp().map(Timestamp::get),
            key: copy(record.key()),
            value: copy(record.value()),
            headers: record.headers().map(|it| (it.key.to_vec(), copy(it.value))).collect(),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let len = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|it| size_of_val(it) + it.0.len() + len(&it.1));
        size_of_val(self) + len(&self.key) + len(&self.value) + headers.sum::<usize>()
    }

    #[inline]
    pub(crate) fn new(record: OwnedRecord) -> Self {
        let OwnedRecord { offset, timestamp, key, value, headers, .. } = record;
        let timestamp_ms = timestamp.map(Timestamp::get);
        Self { offset: from_offset(offset), timestamp_ms, key, value, headers }
    }
}

impl fmt::Debug for StoredRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headers =
            self.headers.iter().map(|(key, value)| (Text(Some(key)), Text(value.as_deref())));
        f.debug_struct("StoredRecord")
            .field("offset", &self.offset)
            .field("timestamp_ms", &self.timestamp_ms)
            .field("key", &Text(self.key.as_deref()))
            .field("value", &Text(self.value.as_deref()))
            .field("headers", &headers.collect::<Vec<_>>())
            .finish()
    }
}

/// Formats bytes as a string literal, or as a byte string literal if they are not UTF-8.
pub(crate) struct Text<'a>(pub(crate) Option<&'a [u8]>);

impl fmt::Debug for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(bytes) = self.0 else { return f.write_str("None") };
        match str::from_utf8(bytes) {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "b\"{}\"", bytes.escape_ascii()),
        }
    }
}

/// A [`StoredRecord`] that borrows from the read buffer. See [`Log::scan`](crate::Log::scan).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RecordRef<'a> {
    /// The position in the log.
    pub offset: u64,
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: Option<i64>,
    /// The key, if any.
    pub key: Option<&'a [u8]>,
    /// The value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// An iterator over the headers.
    pub headers: Headers<'a>,
}
