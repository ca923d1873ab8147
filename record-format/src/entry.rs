//! Iteration over log entries: magic 2 batches, and magic 0 and 1 messages.

mod prefix;
mod walker;

use crate::{Batch, Corruption, LegacyEntry, Offset, Position};

pub use prefix::Prefix;
pub use walker::Walker;

/// A top-level entry of a log file, in any format version.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Entry<'a> {
    /// A magic 2 record batch.
    Batch(Batch<'a>),
    /// A magic 0 or 1 message.
    Legacy(LegacyEntry<'a>),
}

impl<'a> Entry<'a> {
    /// Parses the entry at the start of `bytes`. `at` is its file position, used in errors.
    ///
    /// # Errors
    ///
    /// Returns [`Truncated`](crate::CorruptKind::Truncated) if the entry extends past `bytes`, and
    /// any error from [`Prefix::parse`].
    pub fn parse(bytes: &'a [u8], at: Position) -> Result<Self, Corruption> {
        if Prefix::parse(bytes, at)?.magic() == 2 {
            Batch::parse(bytes, at).map(Self::Batch)
        } else {
            LegacyEntry::parse(bytes, at).map(Self::Legacy)
        }
    }

    /// Returns the encoded entry.
    #[must_use]
    pub const fn bytes(&self) -> &'a [u8] {
        match self {
            Self::Batch(batch) => batch.bytes(),
            Self::Legacy(entry) => entry.bytes(),
        }
    }

    /// Returns the position of the entry in its file or buffer.
    #[must_use]
    pub const fn position(&self) -> Position {
        match self {
            Self::Batch(batch) => batch.position(),
            Self::Legacy(entry) => entry.position(),
        }
    }

    /// Returns the format version: 0, 1 or 2.
    #[must_use]
    pub const fn magic(&self) -> i8 {
        match self {
            Self::Batch(_) => 2,
            Self::Legacy(entry) => entry.magic(),
        }
    }

    /// Returns the first offset. For a legacy wrapper, this decompresses up to
    /// [`LegacyEntry::MAX_WRAPPED_BYTES`].
    ///
    /// # Errors
    ///
    /// See [`LegacyEntry::inflate`].
    pub fn first_offset(&self) -> Result<Offset, Corruption> {
        match self {
            Self::Batch(batch) => Ok(batch.header().base_offset()),
            Self::Legacy(entry) => {
                let mut buffer = alloc::vec::Vec::new();
                let first = entry
                    .inflate(LegacyEntry::MAX_WRAPPED_BYTES, &mut buffer)?
                    .next()
                    .transpose()?;
                Ok(first.map_or_else(|| entry.offset(), |record| record.offset()))
            }
        }
    }

    /// Returns the last offset of the entry.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        match self {
            Self::Batch(batch) => batch.header().last_offset(),
            Self::Legacy(entry) => entry.offset(),
        }
    }

    /// Returns this entry, with its records readable whether or not the CRC matches.
    ///
    /// Use it if the CRC is already verified, or to inspect corrupt data.
    #[must_use]
    pub const fn skipping_crc(self) -> Self {
        match self {
            Self::Batch(batch) => Self::Batch(batch.skipping_crc()),
            Self::Legacy(entry) => Self::Legacy(entry.skipping_crc()),
        }
    }

    /// Verifies the stored CRC.
    ///
    /// # Errors
    ///
    /// Returns [`Crc`](crate::CorruptKind::Crc), positioned at the CRC field, if it does not match.
    pub fn verify_crc(&self) -> Result<(), Corruption> {
        match self {
            Self::Batch(batch) => batch.verify_crc(),
            Self::Legacy(entry) => entry.verify_crc(),
        }
    }
}

/// An iterator over the entries in a buffer, validated as by [`Walker`].
///
/// Yields complete entries followed by at most one error. The error is
/// [`Truncated`](crate::CorruptKind::Truncated) if the buffer ends inside an entry. A CRC is
/// verified only when the entry's records are read, or by [`Entry::verify_crc`].
///
/// # Examples
///
/// Finding the end of the last complete batch after a torn write:
///
/// ```
/// use alluvium_record_format::{BatchBuilder, BatchSettings, CorruptClass, Entries};
/// use alluvium_record_format::{Offset, Position, SimpleRecord};
///
/// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
/// builder.append(&SimpleRecord::new().value(b"v"))?;
/// let batch = builder.finish()?;
/// let log = [batch, &batch[..30]].concat();
///
/// let mut entries = Entries::new(&log, Position::new(0));
/// entries.next().unwrap()?.verify_crc()?;
/// assert_eq!(entries.next().unwrap().unwrap_err().class(), CorruptClass::Incomplete);
/// assert_eq!(entries.position(), Position::new(69));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[doc(alias("MemoryRecords", "ByteBufferLogInputStream"))]
pub struct Entries<'a> {
    rest: &'a [u8],
    walker: Walker,
}

impl<'a> Entries<'a> {
    /// Creates an iterator over `bytes`, which start at file position `at`.
    #[must_use]
    pub fn new(bytes: &'a [u8], at: Position) -> Self {
        Self { rest: bytes, walker: Walker::new(at, at.saturating_add_len(bytes.len())) }
    }

    /// Returns the position just after the last complete entry.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.walker.position()
    }

    fn read(&mut self) -> Result<Option<Entry<'a>>, Corruption> {
        let at = self.walker.position();
        let Some(prefix) = self.walker.step(self.rest)? else { return Ok(None) };
        let entry = if prefix.magic() == 2 {
            Entry::Batch(Batch::parse(self.rest, at)?)
        } else {
            Entry::Legacy(LegacyEntry::parse(self.rest, at)?)
        };
        self.rest = self.rest.get(entry.bytes().len()..).unwrap_or_default();
        Ok(Some(entry))
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, Corruption>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let entry = self.read().transpose();
        if !matches!(entry, Some(Ok(_))) {
            self.rest = &[];
        }
        entry
    }
}

impl core::iter::FusedIterator for Entries<'_> {}
