//! Iterates over a range in either direction.

use std::ops::Range;

use super::Cursor;
use super::backward::Backward;
use crate::values::error::Result;
use crate::values::stored_record::StoredRecord;

/// A cursor that can also be read from its end.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) cursor: Cursor,
    back: Backward,
    is_exhausted: bool,
}

impl Scan {
    pub(crate) fn new(cursor: Cursor) -> Self {
        Self { cursor, back: Backward::default(), is_exhausted: false }
    }

    pub(crate) fn newest(self, count: usize) -> Result<Vec<StoredRecord>> {
        let mut records = self.rev().take(count).collect::<Result<Vec<_>>>()?;
        records.reverse();
        Ok(records)
    }

    pub(crate) fn unreadable(mut self) -> Result<Vec<Range<u64>>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        self.cursor.skip_corrupt();
        for error in self.filter_map(Result::err) {
            let range = error.unreadable_offsets().ok_or(error)?;
            match ranges.last_mut() {
                Some(last) if last.end >= range.start => last.end = range.end,
                _ => ranges.push(range),
            }
        }
        Ok(ranges)
    }

    /// Releases the hold of an iterator that has ended, because the caller may keep it.
    #[inline]
    fn note_end(&mut self, is_exhausted: bool) {
        self.is_exhausted = is_exhausted;
        self.cursor.hold.take_if(|_| is_exhausted || self.cursor.is_finished);
    }
}

impl Iterator for Scan {
    type Item = Result<StoredRecord>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.is_exhausted {
            return None;
        }
        let item = self.cursor.next().or_else(|| self.back.next(&mut self.cursor));
        self.note_end(item.is_none());
        item
    }
}

impl DoubleEndedIterator for Scan {
    fn next_back(&mut self) -> Option<Self::Item> {
        let item = (!self.is_exhausted).then(|| self.back.next_back(&mut self.cursor)).flatten();
        self.note_end(item.is_none());
        item
    }
}
