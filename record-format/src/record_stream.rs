//! Streams the records of a batch in bounded memory.

mod body;

use alloc::vec::Vec;
use core::fmt;

use self::body::Body;

use crate::codec::decode::Decoder;
use crate::record::RecordContext;
use crate::varint::{VarintError, read_i32, read_i64};
use crate::{Batch, CorruptKind, Corruption, Offset, Position, Record, Timestamp};

/// A reader that decompresses the records of a batch on demand.
///
/// Created by [`Decompressor::records`](crate::Decompressor::records). It buffers one record and
/// one codec block, regardless of the batch's decompressed size. An uncompressed batch is read in
/// place. If the whole payload fits in memory,
/// [`Decompressor::inflate`](crate::Decompressor::inflate) is faster.
///
/// The stream ends after the first error.
///
/// Source: `DefaultRecordBatch.streamingIterator` and `skipKeyValueIterator` in Kafka.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Batch, BatchBuilder, BatchSettings, Decompressor};
/// use alluvium_record_format::{Offset, Position, SimpleRecord};
///
/// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
/// builder.append(&SimpleRecord::new().value(b"hello"))?;
/// let batch = Batch::parse(builder.finish()?, Position::new(0))?;
///
/// let mut decompressor = Decompressor::new();
/// let mut records = decompressor.records(&batch, 1 << 20)?;
/// let mut value_bytes = 0;
/// while let Some(record) = records.next_record() {
///     value_bytes += record?.value().map_or(0, <[u8]>::len);
/// }
/// assert_eq!(value_bytes, 5);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "streamingIterator")]
pub struct RecordStream<'s> {
    context: RecordContext,
    window: Window<'s>,
    position: Position,
    max_record_bytes: usize,
    count: i32,
    left: u32,
    done: bool,
}

/// The metadata of a record whose key, value and headers were skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "PartialDefaultRecord")]
pub struct PartialRecord {
    /// The record's offset.
    pub offset: Offset,
    /// The timestamp, as returned by [`Record::timestamp`].
    pub timestamp: Option<Timestamp>,
    /// The declared size of the record, including its length field.
    pub size_bytes: usize,
    /// Length of the key, or `None` if it is null.
    pub key_bytes: Option<usize>,
    /// Length of the value, or `None` if it is null.
    pub value_bytes: Option<usize>,
}

/// A fragment of a streamed record, produced by [`RecordStream::next_pieces`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "ignoring a variant would corrupt the record")]
pub enum RecordPiece<'a> {
    /// The start of a record.
    Start {
        /// The record's offset.
        offset: Offset,
        /// The timestamp, as returned by [`Record::timestamp`].
        timestamp: Option<Timestamp>,
        /// Total length of the `Key` pieces that follow, or `None` if the key is null.
        key_bytes: Option<usize>,
        /// Total length of the `Rest` pieces that follow the key.
        rest_bytes: usize,
    },
    /// A chunk of the key.
    Key(&'a [u8]),
    /// A chunk of the encoded bytes after the key: the value's length, the value and the headers.
    Rest(&'a [u8]),
}

impl<'s> RecordStream<'s> {
    pub(crate) fn new(
        batch: &Batch<'s>,
        window: Window<'s>,
        max_record_bytes: usize,
    ) -> Result<Self, Corruption> {
        let (count, position) = (batch.header().record_count(), batch.payload_position());
        let Ok(left) = u32::try_from(count) else {
            return Err(CorruptKind::RecordCount { found: count }.at(position));
        };
        let context = RecordContext::new(batch.header());
        let done = left == 0;
        Ok(Self { context, window, position, max_record_bytes, count, left, done })
    }

    /// Returns the next record, or `None` at the end of the batch.
    ///
    /// # Errors
    ///
    /// - [`CorruptKind::RecordTooLarge`] if the record exceeds the size limit.
    /// - [`CorruptKind::Compressed`] if the compressed stream is malformed.
    /// - [`CorruptKind::RecordCount`] if the payload ends before the last record.
    /// - [`CorruptKind::TrailingBytes`] if the payload continues after the last record.
    /// - Any error that [`Records`](crate::Records) yields.
    pub fn next_record(&mut self) -> Option<Result<Record<'_>, Corruption>> {
        match self.begin() {
            Ok(true) => {}
            Ok(false) => return None,
            Err(error) => return Some(Err(error)),
        }
        let loaded = self.read_length().and_then(|(found, len)| self.load_body(found, len));
        match loaded {
            Ok(body_len) => {
                let body = self.window.take(body_len);
                let record = self.context.read_body(body);
                self.done |= record.is_err();
                Some(record.map_err(|kind| kind.at(self.position)))
            }
            Err(kind) => Some(Err(self.fail(kind))),
        }
    }

    /// Returns the next record's metadata, skipping its key, value and headers without buffering
    /// them.
    ///
    /// As in Kafka, the field sizes are not checked against the record's declared length.
    ///
    /// Source: `DefaultRecord.readPartiallyFrom` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`next_record`](Self::next_record).
    #[inline]
    pub fn next_partial(&mut self) -> Option<Result<PartialRecord, Corruption>> {
        self.next_buffered().map(Ok).or_else(|| self.next_by(Self::read_partial))
    }

    /// Like [`next_partial`](Self::next_partial), but validates the record fully.
    ///
    /// Records larger than 64 KiB are not buffered, so memory use is bounded for any record size.
    ///
    /// # Errors
    ///
    /// Yields the same errors as [`next_record`](Self::next_record).
    #[inline]
    pub fn next_checked(&mut self) -> Option<Result<PartialRecord, Corruption>> {
        self.next_buffered().map(Ok).or_else(|| self.next_by(Self::read_checked))
    }

    /// Like [`next_checked`](Self::next_checked), but passes each fragment of the record to `visit`
    /// and never buffers a whole record.
    ///
    /// `visit` may receive fragments of a record that then turns out to be invalid.
    ///
    /// # Errors
    ///
    /// Yields the same errors as [`next_record`](Self::next_record).
    pub fn next_pieces(
        &mut self,
        visit: &mut dyn FnMut(RecordPiece<'_>),
    ) -> Option<Result<PartialRecord, Corruption>> {
        self.next_by(|stream| {
            let before = stream.window.taken;
            let (found, body_len) = stream.read_length()?;
            let size_bytes = stream.window.taken.wrapping_sub(before).saturating_add(body_len);
            let body = Body::new(&mut stream.window, body_len).visited(visit);
            body.check(stream.context, found, size_bytes)
        })
    }

    pub(crate) const fn context(&self) -> &RecordContext {
        &self.context
    }

    /// Consumes the next record if it is fully buffered, valid and within the size limit.
    #[inline]
    fn next_buffered(&mut self) -> Option<PartialRecord> {
        let left = self.left.checked_sub(1).filter(|_| !self.done)?;
        let record = self.context.check_first(self.window.unread())?;
        if record.size_bytes > self.max_record_bytes {
            return None;
        }
        self.left = left;
        self.window.take(record.size_bytes);
        Some(record)
    }

    fn next_by(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<PartialRecord, CorruptKind>,
    ) -> Option<Result<PartialRecord, Corruption>> {
        match self.begin() {
            Ok(true) => {}
            Ok(false) => return None,
            Err(error) => return Some(Err(error)),
        }
        let partial = read(self);
        Some(partial.map_err(|kind| self.fail(kind)))
    }

    /// Returns `true` if another record follows. After the last one, checks that the payload ends.
    fn begin(&mut self) -> Result<bool, Corruption> {
        if self.done {
            return Ok(false);
        }
        if let Some(left) = self.left.checked_sub(1) {
            self.left = left;
            return Ok(true);
        }
        self.done = true;
        self.window.fill(1).map_err(|kind| kind.at(self.position))?;
        match self.window.unread().len() {
            0 => Ok(false),
            found => Err(CorruptKind::TrailingBytes { found }.at(self.position)),
        }
    }

    #[cold]
    fn fail(&mut self, kind: CorruptKind) -> Corruption {
        self.done = true;
        kind.at(self.position)
    }

    /// Buffers the whole body of a record.
    fn load_body(&mut self, found: i32, body_len: usize) -> Result<usize, CorruptKind> {
        self.window.fill(body_len)?;
        let have = self.window.unread().len();
        if have < body_len {
            return Err(CorruptKind::RecordLength { found: i64::from(found), have });
        }
        Ok(body_len)
    }

    fn read_checked(&mut self) -> Result<PartialRecord, CorruptKind> {
        let before = self.window.taken;
        let (found, body_len) = self.read_length()?;
        let size_bytes = self.window.taken.wrapping_sub(before).saturating_add(body_len);
        if body_len > MAX_BUFFERED_RECORD_BYTES && self.window.is_compressed() {
            return Body::new(&mut self.window, body_len).check(self.context, found, size_bytes);
        }
        let body_len = self.load_body(found, body_len)?;
        let record = self.context.read_body(self.window.take(body_len))?;
        Ok(PartialRecord {
            offset: record.offset(),
            timestamp: record.timestamp(),
            size_bytes,
            key_bytes: record.key().map(<[u8]>::len),
            value_bytes: record.value().map(<[u8]>::len),
        })
    }

    fn read_partial(&mut self) -> Result<PartialRecord, CorruptKind> {
        let before = self.window.taken;
        let (_, body_len) = self.read_length()?;
        let size_bytes = self.window.taken.wrapping_sub(before).saturating_add(body_len);
        let context = self.context;
        self.skip(1)?; // attributes
        let timestamp = context.timestamp(self.varint(read_i64, 64)?);
        let offset = context.offset(self.varint(read_i32, 32)?);
        let key_bytes = self.skip_field()?;
        let value_bytes = self.skip_field()?;
        let headers = self.varint(read_i32, 32)?;
        if headers < 0 {
            return Err(self.bad_length(headers));
        }
        for _ in 0..headers {
            let key_len = self.varint(read_i32, 32)?;
            let len = usize::try_from(key_len).map_err(|_negative| self.bad_length(key_len))?;
            self.skip(len)?;
            self.skip_field()?;
        }
        let timestamp = (timestamp != -1).then_some(Timestamp::new(timestamp));
        Ok(PartialRecord { offset, timestamp, size_bytes, key_bytes, value_bytes })
    }

    /// Reads a record's length and checks the size limit. Returns it both raw and as a `usize`.
    fn read_length(&mut self) -> Result<(i32, usize), CorruptKind> {
        self.window.fill(1)?;
        if self.window.unread().is_empty() {
            return Err(CorruptKind::RecordCount { found: self.count });
        }
        let found = self.varint(read_i32, 32)?;
        let length = usize::try_from(found).map_err(|_negative| self.bad_length(found))?;
        if length > self.max_record_bytes && self.window.is_compressed() {
            return Err(CorruptKind::RecordTooLarge { length, max: self.max_record_bytes });
        }
        Ok((found, length))
    }

    /// Skips a length-prefixed field and returns its length. Any negative length means null.
    fn skip_field(&mut self) -> Result<Option<usize>, CorruptKind> {
        let len = self.varint(read_i32, 32)?;
        let Ok(len) = usize::try_from(len) else { return Ok(None) };
        self.skip(len)?;
        Ok(Some(len))
    }

    fn skip(&mut self, len: usize) -> Result<(), CorruptKind> {
        Body::unbounded(&mut self.window).skip(len)
    }

    fn varint<T>(
        &mut self,
        read: impl Fn(&[u8]) -> Result<(T, &[u8]), VarintError>,
        max_bits: u8,
    ) -> Result<T, CorruptKind> {
        Body::unbounded(&mut self.window).varint(read, max_bits)
    }

    fn bad_length(&self, found: i32) -> CorruptKind {
        CorruptKind::RecordLength { found: i64::from(found), have: self.window.unread().len() }
    }
}

impl fmt::Debug for RecordStream<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").field("left", &self.left).finish_non_exhaustive()
    }
}

/// A sliding buffer between the decompressor and the record decoder.
pub(crate) struct Window<'s> {
    bytes: Bytes<'s>,
    /// Total number of payload bytes consumed.
    taken: usize,
    /// Read position within the buffer.
    at: usize,
}

enum Bytes<'s> {
    /// The complete payload of an uncompressed batch.
    Stored(&'s [u8]),
    /// Buffered decompressed bytes, and the decoder until it is exhausted.
    Decompressed(&'s mut Vec<u8>, Option<Decoder<'s>>),
}

impl<'s> Window<'s> {
    pub(crate) const fn stored(payload: &'s [u8]) -> Self {
        Self { bytes: Bytes::Stored(payload), taken: 0, at: 0 }
    }

    pub(crate) fn decompressed(buffer: &'s mut Vec<u8>, decoder: Decoder<'s>) -> Self {
        buffer.clear();
        Self { bytes: Bytes::Decompressed(buffer, Some(decoder)), taken: 0, at: 0 }
    }

    const fn is_compressed(&self) -> bool {
        matches!(self.bytes, Bytes::Decompressed(..))
    }

    fn unread(&self) -> &[u8] {
        let held = match &self.bytes {
            Bytes::Stored(payload) => payload,
            Bytes::Decompressed(buffer, _) => buffer.as_slice(),
        };
        held.get(self.at..).unwrap_or_default()
    }

    /// Consumes `len` bytes, which must already be buffered.
    fn take(&mut self, len: usize) -> &[u8] {
        let from = self.at;
        self.at = from.saturating_add(len);
        self.taken = self.taken.wrapping_add(len);
        let held = match &self.bytes {
            Bytes::Stored(payload) => payload,
            Bytes::Decompressed(buffer, _) => buffer.as_slice(),
        };
        held.get(from..self.at).unwrap_or_default()
    }

    /// Decompresses until `need` unread bytes are buffered or the payload ends.
    ///
    /// `need` is untrusted, so the buffer grows only as data arrives.
    #[inline]
    fn fill(&mut self, need: usize) -> Result<(), CorruptKind> {
        if self.unread().len() >= need { Ok(()) } else { self.fill_slow(need) }
    }

    fn fill_slow(&mut self, need: usize) -> Result<(), CorruptKind> {
        let Bytes::Decompressed(buffer, decoder) = &mut self.bytes else { return Ok(()) };
        let Some(source) = decoder else { return Ok(()) };
        buffer.drain(..self.at.min(buffer.len()));
        self.at = 0;
        while buffer.len() < need {
            if buffer.len() == buffer.capacity() {
                let missing = need.saturating_sub(buffer.len());
                buffer.reserve_exact(buffer.len().min(missing).max(MIN_GROWTH));
            }
            if source.pull(buffer)? == 0 {
                *decoder = None;
                break;
            }
        }
        Ok(())
    }
}

/// Minimum growth of the buffer.
const MIN_GROWTH: usize = 32 << 10;

/// Largest record that is buffered for validation. Buffering is faster for small records.
const MAX_BUFFERED_RECORD_BYTES: usize = 64 << 10;
