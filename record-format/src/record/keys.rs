//! Iterates over the keys of a payload.

use super::Records;
use super::fast_path::Key;
use crate::{Corruption, Offset, Timestamp};

/// The fields of a record that compaction needs, borrowed from its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordKey<'a> {
    pub(super) offset: Offset,
    pub(super) timestamp: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value_bytes: Option<usize>,
}

impl<'a> RecordKey<'a> {
    /// Returns the absolute offset.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the timestamp, like [`Record::timestamp`](crate::Record::timestamp).
    #[must_use]
    pub fn timestamp(&self) -> Option<Timestamp> {
        (self.timestamp != -1).then_some(Timestamp::new(self.timestamp))
    }

    /// Returns the key, or `None` if it is null.
    #[must_use]
    pub const fn key(&self) -> Option<&'a [u8]> {
        self.key
    }

    /// Returns the length of the value, or `None` if it is null (a tombstone).
    #[must_use]
    pub const fn value_bytes(&self) -> Option<usize> {
        self.value_bytes
    }
}

/// An iterator over the record keys of a batch, created by [`Records::keys`].
///
/// Skips values and headers after checking their lengths. It accepts the same input as [`Records`]
/// and reports the same errors.
#[derive(Clone, Debug)]
pub struct RecordKeys<'a> {
    records: Records<'a>,
}

impl<'a> RecordKeys<'a> {
    pub(super) const fn new(records: Records<'a>) -> Self {
        Self { records }
    }
}

impl<'a> Iterator for RecordKeys<'a> {
    type Item = Result<RecordKey<'a>, Corruption>;

    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let key = self.records.next_part::<Key>()?;
        Some(key.map(|(start, value_bytes)| self.records.context().key(&start, value_bytes)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.records.size_hint()
    }
}

impl core::iter::FusedIterator for RecordKeys<'_> {}
