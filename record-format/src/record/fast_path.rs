//! The fast path of the record decoder. It handles common encodings and produces no errors.
//!
//! It falls back to [`Fields::read`], so it may decline any record, but must never accept one that
//! `Fields::read` rejects. A single exit for all uncommon cases keeps the loop state in registers.
//! See `benches/records.rs`.

use super::decode::{Fields, Start};
use crate::varint::{unzigzag32, unzigzag64};
use crate::{CorruptKind, Header, Headers};

/// Selects the fields to decode from each record.
pub(super) trait Part<'a> {
    /// The positions and lengths found by the fast path.
    ///
    /// Separate from `Item`, because nested `Option`s would be spilled to memory.
    type Found;
    /// The decoded fields.
    type Item;

    /// Locates the fields of the first record of `payload` and returns the remaining bytes.
    fn find(payload: &'a [u8]) -> Option<(Self::Found, &'a [u8])>;

    /// Builds the item from the result of `find`.
    fn make(found: Self::Found, payload: &'a [u8]) -> Self::Item;

    /// Decodes the first record of `payload` with the general decoder.
    fn read(payload: &'a [u8]) -> Result<(Self::Item, &'a [u8]), CorruptKind>;
}

/// Selects all fields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Whole;

impl<'a> Part<'a> for Whole {
    type Found = (Layout, Headers<'a>);
    type Item = Fields<'a>;

    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn find(payload: &'a [u8]) -> Option<(Self::Found, &'a [u8])> {
        let layout = Layout::read(payload)?;
        let (headers, next) = layout.headers(payload)?;
        Some(((layout, headers), next))
    }

    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn make((layout, headers): Self::Found, payload: &'a [u8]) -> Fields<'a> {
        let value = field(payload, layout.value_at, layout.value_length);
        Fields { start: layout.start(payload), value, headers }
    }

    fn read(payload: &'a [u8]) -> Result<(Fields<'a>, &'a [u8]), CorruptKind> {
        Fields::read(payload)
    }
}

/// Selects the leading fields and the value's length. Headers are only validated.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key;

impl<'a> Part<'a> for Key {
    type Found = Layout;
    type Item = KeyFields<'a>;

    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn find(payload: &'a [u8]) -> Option<(Layout, &'a [u8])> {
        let layout = Layout::read(payload)?;
        let (_headers, next) = layout.headers(payload)?;
        Some((layout, next))
    }

    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn make(layout: Layout, payload: &'a [u8]) -> KeyFields<'a> {
        let value_bytes = (layout.value_length & 1 == 0).then(|| size(layout.value_length));
        (layout.start(payload), value_bytes)
    }

    fn read(payload: &'a [u8]) -> Result<(KeyFields<'a>, &'a [u8]), CorruptKind> {
        let (Fields { start, value, .. }, next) = Fields::read(payload)?;
        Ok(((start, value.map(<[u8]>::len)), next))
    }
}

/// A record's leading fields and the length of its value.
type KeyFields<'a> = (Start<'a>, Option<usize>);

/// The positions of a record's fields, relative to its first byte. Deltas and lengths are still
/// ZigZag-encoded. Positions and lengths are small enough that their sums cannot overflow.
pub(super) struct Layout {
    timestamp_delta: u64,
    offset_delta: u32,
    key_at: usize,
    key_length: u32,
    value_at: usize,
    value_length: u32,
    end: u32,
}

impl Layout {
    /// Locates all fields except the headers. Does not check that they end within the record.
    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn read(payload: &[u8]) -> Option<Self> {
        let head: &[u8; 16] = payload.first_chunk()?;
        let bits = u64::from_le_bytes(*head.first_chunk()?);
        // One test for a two-byte record length, one-byte deltas and a non-null key below 64 bytes.
        if bits & 0x8180_8000_8081 == 0x80 {
            let [low, high, _attributes, time, offset, key, ..] = bits.to_le_bytes();
            let end = (u32::from(low & 0x7f) >> 1 | u32::from(high) << 6).wrapping_add(2);
            // The mask lets the compiler drop the null test.
            let key = (6, u32::from(key & 0x7e));
            return Self::after_key(payload, (time.into(), offset.into()), key, end);
        }
        let (body_bytes, body_at) = length(u32::from_le_bytes(*head.first_chunk()?))?;
        let end = body_at.wrapping_add(body_bytes);
        let fields_at = body_at.wrapping_add(1); // after the attributes
        let bits = u64::from_le_bytes(*head.get(index(fields_at)..)?.first_chunk()?);
        let mut word = Word { bits, at: fields_at };
        let timestamp_delta = if let Some(delta) = word.take3() {
            u64::from(delta)
        } else {
            let (delta, after) = long_varint(payload, word.at)?;
            word = after;
            delta
        };
        let offset_delta = word.take3()?;
        let key_length = word.take2()?;
        Self::after_key(payload, (timestamp_delta, offset_delta), (index(word.at), key_length), end)
    }

    /// Completes the layout by reading the value's length, which follows the key.
    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn after_key(
        payload: &[u8],
        (timestamp_delta, offset_delta): (u64, u32),
        (key_at, key_length): (usize, u32),
        end: u32,
    ) -> Option<Self> {
        let value_length_at = key_at.wrapping_add(size(key_length));
        let second = *payload.get(value_length_at.wrapping_add(1))?;
        let first = *payload.get(value_length_at)?;
        let (value_length, length_bytes) = short_varint(first, second)?;
        let value_at = value_length_at.wrapping_add(index(length_bytes));
        Some(Self {
            timestamp_delta,
            offset_delta,
            key_at,
            key_length,
            value_at,
            value_length,
            end,
        })
    }

    /// Returns the position just after the value.
    #[inline]
    fn value_end(&self) -> usize {
        self.value_at.wrapping_add(size(self.value_length))
    }

    /// Decodes the leading fields. `payload` must be the one that this layout was read from.
    #[inline]
    fn start<'b>(&self, payload: &'b [u8]) -> Start<'b> {
        Start {
            timestamp_delta: unzigzag64(self.timestamp_delta),
            offset_delta: unzigzag32(self.offset_delta),
            key: field(payload, self.key_at, self.key_length),
        }
    }

    /// Checks that the headers end exactly with the record. Returns them and the remaining bytes.
    #[expect(clippy::inline_always, reason = "twice as slow when not inlined")]
    #[inline(always)]
    fn headers<'b>(&self, payload: &'b [u8]) -> Option<(Headers<'b>, &'b [u8])> {
        let (record, next) = payload.split_at_checked(index(self.end))?;
        let at = self.value_end();
        if at.wrapping_add(1) == record.len() && record.last() == Some(&0) {
            return Some((Headers::default(), next));
        }
        Some((read_headers(record, at)?, next))
    }
}

/// Eight record bytes in a register, consumed from the low end.
struct Word {
    bits: u64,
    /// Position of the first unconsumed byte.
    at: u32,
}

impl Word {
    /// Consumes a varint of one or two bytes.
    #[inline]
    fn take2(&mut self) -> Option<u32> {
        let bits = self.bits;
        if bits & 0x80 == 0 {
            return Some(self.consume(1, bits & 0x7f));
        }
        if bits & 0x8000 == 0 {
            return Some(self.consume(2, bits & 0x7f | bits >> 1 & 0x3f80));
        }
        None
    }

    /// Consumes a varint of one to three bytes.
    #[inline]
    fn take3(&mut self) -> Option<u32> {
        if let Some(value) = self.take2() {
            return Some(value);
        }
        let bits = self.bits;
        if bits & 0x80_0000 == 0 {
            return Some(self.consume(3, bits & 0x7f | bits >> 1 & 0x3f80 | bits >> 2 & 0x1f_c000));
        }
        None
    }

    #[inline]
    fn consume(&mut self, bytes: u32, value: u64) -> u32 {
        self.bits = self.bits.wrapping_shr(bytes.wrapping_mul(8));
        self.at = self.at.wrapping_add(bytes);
        u32::try_from(value).unwrap_or(u32::MAX)
    }
}

/// Reads a varint of up to nine bytes at `at`, and loads the following word.
#[cold]
#[inline(never)]
fn long_varint(payload: &[u8], at: u32) -> Option<(u64, Word)> {
    let mut value = 0;
    for (seven, byte) in (0_u32..9).zip(payload.get(index(at)..)?) {
        value |= u64::from(byte & 0x7f).wrapping_shl(seven.wrapping_mul(7));
        if *byte < 0x80 {
            let at = at.wrapping_add(seven).wrapping_add(1);
            let bits = u64::from_le_bytes(*payload.get(index(at)..)?.first_chunk()?);
            return Some((value, Word { bits, at }));
        }
    }
    None
}

/// Decodes a non-negative record length from four bytes. Returns it and its encoded size.
#[inline]
const fn length(bits: u32) -> Option<(u32, u32)> {
    // Each mask tests the continuation bits and the ZigZag sign bit together.
    if bits & 0x8081 == 0x80 {
        Some((bits >> 1 & 0x3f | bits >> 2 & 0x1fc0, 2))
    } else if bits & 0x81 == 0 {
        Some((bits >> 1 & 0x3f, 1))
    } else if bits & 0x80_8081 == 0x8080 {
        Some((bits >> 1 & 0x3f | bits >> 2 & 0x1fc0 | bits >> 3 & 0xf_e000, 3))
    } else {
        None
    }
}

/// Decodes a varint of one or two bytes. Returns its raw value and encoded size.
#[inline]
fn short_varint(first: u8, second: u8) -> Option<(u32, u32)> {
    // Branch-free, because value sizes vary unpredictably.
    let is_wide = u32::from(first >> 7);
    let high = u32::from(second).wrapping_mul(is_wide);
    (high < 0x80).then_some((u32::from(first & 0x7f) | high << 7, is_wide.wrapping_add(1)))
}

/// Converts a ZigZag-encoded length to a size, which is 0 for null.
#[inline]
fn size(length: u32) -> usize {
    if length & 1 == 0 { index(length >> 1) } else { 0 }
}

/// Slices an already validated field. A negative length means null.
#[inline]
fn field(record: &[u8], at: usize, length: u32) -> Option<&[u8]> {
    if length & 1 != 0 {
        return None;
    }
    record.get(at..at.wrapping_add(size(length)))
}

#[inline]
fn index(at: u32) -> usize {
    usize::try_from(at).unwrap_or(usize::MAX)
}

/// Validates headers that start at `count_at` and must end exactly with `record`.
#[expect(clippy::inline_always, reason = "a call spills the record loop's registers")]
#[inline(always)]
fn read_headers(record: &[u8], count_at: usize) -> Option<Headers<'_>> {
    let count = *record.get(count_at)?;
    // Each mask tests a continuation bit and a sign bit. This declines 64 or more headers.
    if count & 0x81 != 0 {
        return None;
    }
    let (count, first_at) = (usize::from(count >> 1), count_at.wrapping_add(1));
    let after = |at: usize, length: u8| at.wrapping_add(usize::from(length) >> 1).wrapping_add(1);
    let mut at = first_at;
    for _ in 0..count {
        let key_length = *record.get(at)?;
        let key_end = after(at, key_length);
        let value_length = *record.get(key_end)?;
        at = if (key_length | value_length) & 0x81 == 0 {
            after(key_end, value_length)
        } else {
            record.len().wrapping_sub(skip_header(record.get(at..)?)?.len())
        };
    }
    (at == record.len()).then_some(Headers { count, bytes: record.get(first_at..)? })
}

/// Decodes a header whose key and non-null value are each shorter than 64 bytes.
#[inline]
pub(super) fn short_header(bytes: &[u8]) -> Option<(Header<'_>, &[u8])> {
    let key_length = *bytes.first()?;
    let key_end = usize::from(key_length >> 1).wrapping_add(1);
    let value_length = *bytes.get(key_end)?;
    // Tests both continuation bits and both sign bits.
    if (key_length | value_length) & 0x81 != 0 {
        return None;
    }
    let after = bytes.get(key_end.wrapping_add(1)..)?;
    let (value, rest) = after.split_at_checked(usize::from(value_length >> 1))?;
    Some((Header::new(bytes.get(1..key_end)?, Some(value)), rest))
}

/// Validates a header with a longer field or a null value, and returns the remaining bytes.
#[cold]
fn skip_header(bytes: &[u8]) -> Option<&[u8]> {
    let (key_length, after) = header_length(bytes)?;
    if key_length & 1 != 0 {
        return None;
    }
    let (value_length, after) = header_length(after.get(size(key_length)..)?)?;
    after.get(size(value_length)..)
}

#[inline]
fn header_length(bytes: &[u8]) -> Option<(u32, &[u8])> {
    match bytes {
        [a, rest @ ..] if *a < 0x80 => Some((u32::from(*a), rest)),
        [a, b, rest @ ..] => {
            let (length, _two) = short_varint(*a, *b)?;
            Some((length, rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
