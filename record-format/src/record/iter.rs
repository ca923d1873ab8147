//! Iterates over the records of a payload.

use core::iter::FusedIterator;

use super::fast_path::{Part, Whole};
use super::{Record, RecordContext, RecordKeys};
use crate::{BatchHeader, CorruptKind, Corruption, Position};

/// A zero-copy iterator over the records of a batch. It never allocates.
///
/// Created by [`Batch::records`](crate::Batch::records) and
/// [`Batch::inflate`](crate::Batch::inflate). Ends after the first error. Bytes after the last
/// record are an error, unless the record count is zero.
///
/// Offsets are returned as stored, and may be out of order or outside the batch's range. Use
/// [`check`](Self::check) to find out.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Batch, BatchBuilder, BatchSettings};
/// use alluvium_record_format::{Offset, Position, SimpleRecord};
///
/// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
/// builder.append(&SimpleRecord::new().key(b"a").value(b"1"))?;
/// builder.append_with_offset(Offset::new(5), &SimpleRecord::new().key(b"b"))?;
/// let batch = Batch::parse(builder.finish()?, Position::new(0))?;
///
/// let records = batch.records()?.collect::<Result<Vec<_>, _>>()?;
/// assert_eq!((records[1].offset(), records[1].value()), (Offset::new(5), None));
///
/// let summary = batch.records()?.check()?;
/// assert!(summary.offsets_rise && !summary.offsets_dense);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Records<'a> {
    context: RecordContext,
    rest: &'a [u8],
    left: u32,
    location: PayloadLocation,
}

impl<'a> Records<'a> {
    /// Creates an iterator over `payload`, the complete decompressed records of a batch.
    ///
    /// `at` is the file position of the payload. For a compressed batch, all errors report that
    /// position.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::RecordCount`] if the record count is negative.
    #[inline]
    pub fn new(header: &BatchHeader, payload: &'a [u8], at: Position) -> Result<Self, Corruption> {
        let count = header.record_count();
        let Ok(left) = u32::try_from(count) else {
            return Err(CorruptKind::RecordCount { found: count }.at(at));
        };
        let rest = if left == 0 { &[] } else { payload };
        let stored_bytes = if header.attributes().codec_id() == 0 { rest.len() } else { 0 };
        let location = PayloadLocation { start: at, stored_bytes, count };
        Ok(Self { context: RecordContext::new(header), rest, left, location })
    }

    /// Converts this into an iterator over keys. Values and headers are still validated.
    #[must_use]
    pub const fn keys(self) -> RecordKeys<'a> {
        RecordKeys::new(self)
    }

    pub(super) const fn context(&self) -> &RecordContext {
        &self.context
    }

    /// Decodes the fields that `P` selects from the next record.
    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    pub(super) fn next_part<P: Part<'a>>(&mut self) -> Option<Result<P::Item, Corruption>> {
        let payload = self.rest;
        if let Some(left) = self.left.checked_sub(1)
            && let Some((found, rest)) = P::find(payload)
        {
            self.left = left;
            self.rest = rest;
            return Some(Ok(P::make(found, payload)));
        }
        if self.left == 0 && payload.is_empty() {
            return None;
        }
        // Pass the state by value so that it can stay in registers.
        let (item, rest, left) = self.location.next_slow(payload, self.left, P::read);
        self.left = left;
        self.rest = rest;
        item
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, Corruption>;

    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let fields = self.next_part::<Whole>()?;
        Some(fields.map(|fields| self.context.record(fields)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // Add one for a possible final error.
        (0, Some((self.rest.len() / MIN_RECORD_LEN).saturating_add(1)))
    }
}

impl FusedIterator for Records<'_> {}

/// A general decoder for the first record of a payload.
type Full<'a, T> = fn(&'a [u8]) -> Result<(T, &'a [u8]), CorruptKind>;

/// The location of the payload, for error reporting.
#[derive(Clone, Copy, Debug)]
struct PayloadLocation {
    start: Position,
    /// Size of the payload in the file, or 0 if it was decompressed.
    stored_bytes: usize,
    count: i32,
}

impl PayloadLocation {
    /// The slow path. Returns the next item, the remaining bytes and the remaining record count.
    #[cold]
    #[inline(never)]
    fn next_slow<'a, T>(
        self,
        rest: &'a [u8],
        left: u32,
        full: Full<'a, T>,
    ) -> (Option<Result<T, Corruption>>, &'a [u8], u32) {
        let Some(left) = left.checked_sub(1) else {
            let found = rest.len();
            let trailing = CorruptKind::TrailingBytes { found }.at(self.byte_before_end(found));
            return ((found > 0).then_some(Err(trailing)), &[], 0);
        };
        match full(rest) {
            Ok((item, rest)) => (Some(Ok(item)), rest, left),
            Err(kind) => {
                // If the payload ends at a record boundary, the record count is too high.
                let few = CorruptKind::RecordCount { found: self.count };
                let kind = if rest.is_empty() { few } else { kind };
                (Some(Err(kind.at(self.byte_before_end(rest.len())))), &[], 0)
            }
        }
    }

    /// Returns the file position `back` bytes before the end of the payload.
    fn byte_before_end(self, back: usize) -> Position {
        self.start.saturating_add_len(self.stored_bytes.saturating_sub(back))
    }
}

/// The shortest record: length, attributes, two deltas, two null fields, no headers.
const MIN_RECORD_LEN: usize = 7;
