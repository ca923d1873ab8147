//! The general record decoder, which accepts every valid encoding and reports precise errors.

use super::fast_path::{Key, Part};
use super::{Header, Headers, Record, RecordKey};
use crate::varint::{VarintError, read_i32, read_i64};
use crate::{BatchHeader, CorruptKind, Offset, PartialRecord, TimestampType};

/// The batch header fields needed to resolve record offsets and timestamps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordContext {
    base_offset: i64,
    base_timestamp: i64,
    append_time: Option<i64>,
}

impl RecordContext {
    #[inline]
    pub(crate) fn new(header: &BatchHeader) -> Self {
        let append_time = match header.attributes().timestamp_type() {
            TimestampType::LogAppendTime => Some(header.max_timestamp_raw()),
            TimestampType::CreateTime => None,
        };
        Self {
            base_offset: header.base_offset().get(),
            base_timestamp: header.base_timestamp_raw(),
            append_time,
        }
    }

    /// Decodes and validates a record from the bytes after its length field.
    pub(crate) fn read_body<'b>(&self, body: &'b [u8]) -> Result<Record<'b>, CorruptKind> {
        Fields::read_body(body).map(|fields| self.record(fields))
    }

    /// Validates the first record of `payload` on the fast path, which may decline any record.
    #[inline]
    pub(crate) fn check_first(&self, payload: &[u8]) -> Option<PartialRecord> {
        let (layout, rest) = Key::find(payload)?;
        let (start, value_bytes) = Key::make(layout, payload);
        let record = self.key(&start, value_bytes);
        Some(PartialRecord {
            offset: record.offset(),
            timestamp: record.timestamp(),
            size_bytes: payload.len().wrapping_sub(rest.len()),
            key_bytes: start.key.map(<[u8]>::len),
            value_bytes,
        })
    }

    /// Builds a [`Record`] from decoded fields.
    #[inline]
    pub(super) fn record<'b>(&self, fields: Fields<'b>) -> Record<'b> {
        Record {
            offset: self.offset(fields.start.offset_delta),
            timestamp: self.timestamp(fields.start.timestamp_delta),
            create_time: self.base_timestamp.wrapping_add(fields.start.timestamp_delta),
            key: fields.start.key,
            value: fields.value,
            headers: fields.headers,
        }
    }

    /// Builds a [`RecordKey`] from decoded fields.
    #[inline]
    pub(super) fn key<'b>(&self, start: &Start<'b>, value_bytes: Option<usize>) -> RecordKey<'b> {
        RecordKey {
            offset: self.offset(start.offset_delta),
            timestamp: self.timestamp(start.timestamp_delta),
            key: start.key,
            value_bytes,
        }
    }

    /// Resolves an offset delta. Wraps on overflow.
    #[inline]
    pub(crate) fn offset(&self, delta: i32) -> Offset {
        Offset::new(self.base_offset.wrapping_add(i64::from(delta)))
    }

    /// Resolves a timestamp delta. A result of -1 means no timestamp.
    #[inline]
    pub(crate) fn timestamp(&self, delta: i64) -> i64 {
        self.append_time.unwrap_or(self.base_timestamp.wrapping_add(delta))
    }
}

/// The fields of a record as stored.
pub(super) struct Fields<'b> {
    pub(super) start: Start<'b>,
    pub(super) value: Option<&'b [u8]>,
    pub(super) headers: Headers<'b>,
}

impl<'b> Fields<'b> {
    /// Decodes the first record of `payload` and returns the remaining bytes.
    pub(super) fn read(payload: &'b [u8]) -> Result<(Self, &'b [u8]), CorruptKind> {
        let (body, rest) = read_record(payload)?;
        Ok((Self::read_body(body)?, rest))
    }

    fn read_body(body: &'b [u8]) -> Result<Self, CorruptKind> {
        let (start, rest) = Start::read(body)?;
        let (value, rest) = read_field(rest)?;
        let headers = read_headers(body, rest)?;
        Ok(Self { start, value, headers })
    }
}

/// The leading fields of a record, up to and including the key.
pub(super) struct Start<'b> {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<&'b [u8]>,
}

impl<'b> Start<'b> {
    fn read(body: &'b [u8]) -> Result<(Self, &'b [u8]), CorruptKind> {
        let (_attributes, rest) = body.split_first().ok_or(CorruptKind::RecordCut)?;
        let (timestamp_delta, rest) = read_i64(rest).map_err(varint64)?;
        let (offset_delta, rest) = read_i32(rest).map_err(varint32)?;
        let (key, rest) = read_field(rest)?;
        Ok((Self { timestamp_delta, offset_delta, key }, rest))
    }
}

/// Splits `payload` into the body of its first record and the remaining bytes.
fn read_record(payload: &[u8]) -> Result<(&[u8], &[u8]), CorruptKind> {
    let (length, rest) = read_i32(payload).map_err(varint32)?;
    split(rest, length)
}

/// Checks the headers in `rest`, which must end where `body` does.
fn read_headers<'b>(body: &[u8], rest: &'b [u8]) -> Result<Headers<'b>, CorruptKind> {
    let (header_count, rest) = read_i32(rest).map_err(varint32)?;
    let bad = CorruptKind::RecordLength { found: i64::from(header_count), have: rest.len() };
    let count = usize::try_from(header_count).map_err(|_negative| bad)?;
    if count > rest.len() {
        return Err(bad);
    }
    let mut after = rest;
    for _ in 0..count {
        (_, after) = read_header(after)?;
    }
    if after.is_empty() {
        return Ok(Headers { count, bytes: rest });
    }
    let used = body.len().saturating_sub(after.len());
    Err(CorruptKind::RecordSize { length: body.len(), used })
}

pub(super) fn read_header(bytes: &[u8]) -> Result<(Header<'_>, &[u8]), CorruptKind> {
    let (length, rest) = read_i32(bytes).map_err(varint32)?;
    let (key, rest) = split(rest, length)?;
    let (value, rest) = read_field(rest)?;
    Ok((Header { key, value }, rest))
}

/// Reads a field with a varint length prefix. Any negative length means null.
fn read_field(bytes: &[u8]) -> Result<(Option<&[u8]>, &[u8]), CorruptKind> {
    let (length, rest) = read_i32(bytes).map_err(varint32)?;
    if length < 0 {
        return Ok((None, rest));
    }
    let (field, rest) = split(rest, length)?;
    Ok((Some(field), rest))
}

/// Splits off the first `length` bytes.
fn split(bytes: &[u8], length: i32) -> Result<(&[u8], &[u8]), CorruptKind> {
    let cut = usize::try_from(length).ok().and_then(|length| bytes.split_at_checked(length));
    cut.ok_or(CorruptKind::RecordLength { found: i64::from(length), have: bytes.len() })
}

#[cold]
fn varint32(error: VarintError) -> CorruptKind {
    match error {
        VarintError::TooLong => CorruptKind::Varint { max_bits: 32 },
        VarintError::Ended => CorruptKind::RecordCut,
    }
}

#[cold]
fn varint64(error: VarintError) -> CorruptKind {
    match error {
        VarintError::TooLong => CorruptKind::Varint { max_bits: 64 },
        VarintError::Ended => CorruptKind::RecordCut,
    }
}
