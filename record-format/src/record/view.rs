//! Zero-copy views of a record and its headers.

use core::str;

use super::decode::read_header;
use super::fast_path::short_header;
use crate::{Offset, Timestamp};

/// A record borrowed from its batch. See [`Records`](crate::Records) for an example.
#[derive(Clone, Debug)]
#[doc(alias = "DefaultRecord")]
pub struct Record<'a> {
    pub(super) offset: Offset,
    pub(super) timestamp: i64,
    pub(super) create_time: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: Headers<'a>,
}

impl<'a> Record<'a> {
    /// Returns the absolute offset.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the timestamp, or `None` if it is -1. With `LogAppendTime`, this is the batch's
    /// append time.
    #[must_use]
    pub fn timestamp(&self) -> Option<Timestamp> {
        (self.timestamp != -1).then_some(Timestamp::new(self.timestamp))
    }

    /// Returns the producer's timestamp even under `LogAppendTime`, or `None` if it is -1.
    #[must_use]
    pub fn create_time(&self) -> Option<Timestamp> {
        (self.create_time != -1).then_some(Timestamp::new(self.create_time))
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

    /// Returns an iterator over the headers in stored order. Keys may repeat.
    #[must_use]
    pub fn headers(&self) -> Headers<'a> {
        self.headers.clone()
    }
}

/// An iterator over a record's headers. They are already validated, so it cannot fail.
#[derive(Clone, Debug, Default)]
pub struct Headers<'a> {
    pub(super) count: usize,
    pub(super) bytes: &'a [u8],
}

impl Headers<'_> {
    /// Returns the number of remaining headers.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Returns `true` if no headers remain.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// A record header: a key with an optional value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "RecordHeader")]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Header<'a> {
    /// The key. It is UTF-8 by convention, but is not validated.
    pub key: &'a [u8],
    /// The value, or `None` if it is null.
    pub value: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    /// Creates a header. A `value` of `None` is stored as null.
    #[must_use]
    pub const fn new(key: &'a [u8], value: Option<&'a [u8]>) -> Self {
        Self { key, value }
    }

    /// Returns the key as a string, or `None` if it is not valid UTF-8.
    #[must_use]
    pub fn key_str(&self) -> Option<&'a str> {
        str::from_utf8(self.key).ok()
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    #[inline]
    fn next(&mut self) -> Option<Header<'a>> {
        self.count = self.count.checked_sub(1)?;
        let (header, rest) = short_header(self.bytes).or_else(|| read_header(self.bytes).ok())?;
        self.bytes = rest;
        Some(header)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Headers<'_> {}
