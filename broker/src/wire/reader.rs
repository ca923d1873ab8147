//! Zero-copy decoding of the protocol's primitive types.

use std::ops::Range;

use alluvium_record_format::Uuid;
use integer_encoding::VarInt;

/// A request that violates the protocol or exceeds the element limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid encoding or too many elements at byte {at}")]
pub(crate) struct Malformed {
    /// The byte position in the frame.
    pub(crate) at: usize,
}

/// A cursor over a frame that checks every length against the remaining bytes.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The remaining allowance of array elements and tagged fields.
    elements_left: usize,
    /// Whether lengths are varints, and structs end with tagged fields.
    is_flexible: bool,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8], is_flexible: bool) -> Self {
        Self { bytes, at: 0, elements_left: MAX_ELEMENTS, is_flexible }
    }

    /// Switches the length encoding, which can differ between header and body.
    pub(crate) const fn flexible(mut self, is_flexible: bool) -> Self {
        self.is_flexible = is_flexible;
        self
    }

    /// Returns the position of the next byte.
    pub(crate) const fn at(&self) -> usize {
        self.at
    }

    pub(crate) fn remaining(&self) -> usize {
        self.bytes.len().saturating_sub(self.at)
    }

    pub(crate) const fn malformed(&self) -> Malformed {
        Malformed { at: self.at }
    }

    pub(crate) fn skip(&mut self, count: usize) -> Result<Range<usize>, Malformed> {
        if count > self.remaining() {
            return Err(self.malformed());
        }
        let start = self.at;
        self.at += count;
        Ok(start..self.at)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let found = self.bytes.get(self.at..).and_then(<[u8]>::first_chunk::<N>);
        let array = *found.ok_or(Malformed { at: self.at })?;
        self.at += N;
        Ok(array)
    }

    pub(crate) fn i8(&mut self) -> Result<i8, Malformed> {
        self.array().map(i8::from_be_bytes)
    }

    pub(crate) fn i16(&mut self) -> Result<i16, Malformed> {
        self.array().map(i16::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn uuid(&mut self) -> Result<Uuid, Malformed> {
        self.array().map(Uuid::from_bytes)
    }

    #[expect(clippy::cast_possible_truncation, reason = "Kafka drops the excess bits too")]
    pub(crate) fn unsigned_varint(&mut self) -> Result<u32, Malformed> {
        let bytes = &self.bytes[self.at..][..self.remaining().min(5)];
        let decoded = u64::decode_var(bytes);
        self.at += decoded.map_or(bytes.len(), |it| it.1);
        decoded.map(|it| it.0 as u32).ok_or_else(|| self.malformed())
    }

    /// Reads a nullable count or length.
    fn length(&mut self, short: bool) -> Result<Option<usize>, Malformed> {
        let at = self.at;
        let length = if self.is_flexible {
            self.unsigned_varint()?.checked_sub(1)
        } else {
            let raw = if short { i32::from(self.i16()?) } else { self.i32()? };
            match raw {
                -1 => None,
                _ => Some(u32::try_from(raw).map_err(|_negative| Malformed { at })?),
            }
        };
        let Some(length) = length else { return Ok(None) };
        let length = usize::try_from(length).map_err(|_too_large| Malformed { at })?;
        if length > self.remaining() {
            return Err(Malformed { at });
        }
        Ok(Some(length))
    }

    /// Reads a nullable array length. Each element takes at least one byte.
    ///
    /// The total across a request's arrays is limited, because a two-byte element can take a
    /// hundred bytes of memory to decode and respond to.
    pub(crate) fn count(&mut self) -> Result<Option<usize>, Malformed> {
        let at = self.at;
        let count = self.length(false)?;
        self.spend(count.unwrap_or(0)).ok_or(Malformed { at })?;
        Ok(count)
    }

    /// Reads an array with one call of `element` per element. A null array is empty.
    pub(crate) fn list<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        (0..self.count()?.unwrap_or(0)).map(|_| element(self)).collect()
    }

    fn spend(&mut self, elements: usize) -> Option<()> {
        self.elements_left = self.elements_left.checked_sub(elements)?;
        Some(())
    }

    /// Reads a nullable bytes field and returns its range in the frame.
    pub(crate) fn bytes(&mut self) -> Result<Option<Range<usize>>, Malformed> {
        match self.length(false)? {
            Some(length) => self.skip(length).map(Some),
            None => Ok(None),
        }
    }

    /// Reads a nullable string.
    pub(crate) fn string(&mut self) -> Result<Option<&'a str>, Malformed> {
        let at = self.at;
        let Some(length) = self.length(true)? else { return Ok(None) };
        let range = self.skip(length)?;
        let bytes = self.bytes.get(range).unwrap_or_default();
        std::str::from_utf8(bytes).map(Some).map_err(|_no_text| Malformed { at })
    }

    /// Skips the tagged fields that end a struct in flexible versions.
    pub(crate) fn tagged_fields(&mut self) -> Result<(), Malformed> {
        self.tagged_field(u32::MAX).map(drop)
    }

    /// Like [`Self::tagged_fields`], but returns a reader over the field with this tag, if present.
    pub(crate) fn tagged_field(&mut self, wanted: u32) -> Result<Option<Self>, Malformed> {
        if !self.is_flexible {
            return Ok(None);
        }
        let at = self.at;
        let count = self.unsigned_varint()?;
        self.spend(usize::try_from(count).unwrap_or(usize::MAX)).ok_or(Malformed { at })?;
        let mut found = None;
        for _ in 0..count {
            let (tag, length) = (self.unsigned_varint()?, self.unsigned_varint()?);
            let range = self.skip(usize::try_from(length).unwrap_or(usize::MAX))?;
            if tag == wanted {
                found = self.bytes.get(range).map(|value| Self::new(value, true));
            }
        }
        Ok(found)
    }
}

/// Element limit per request, well above the partition count of a real client's request.
const MAX_ELEMENTS: usize = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_past_the_frame_is_rejected_before_allocation() {
        let long = [0x7f, 0xff, 0xff, 0xff, 1, 2];
        assert_eq!(Reader::new(&long, false).bytes(), Err(Malformed { at: 0 }));
        assert_eq!(Reader::new(&long, false).count(), Err(Malformed { at: 0 }));
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x0f], true).count().ok(), None);
    }

    #[test]
    fn a_varint_of_six_bytes_is_refused() {
        let six = [0x80, 0x80, 0x80, 0x80, 0x80, 1];
        assert!(Reader::new(&six, true).unsigned_varint().is_err());
    }

    #[test]
    fn null_and_empty_differ() {
        assert_eq!(Reader::new(&[0xff, 0xff], false).string(), Ok(None));
        assert_eq!(Reader::new(&[0, 0], false).string(), Ok(Some("")));
        assert_eq!(Reader::new(&[0], true).string(), Ok(None));
        assert_eq!(Reader::new(&[1], true).string(), Ok(Some("")));
    }

    #[test]
    fn tagged_fields_are_skipped() {
        let mut reader = Reader::new(&[1, 5, 2, 9, 9, 7], true);
        reader.tagged_fields().unwrap();
        assert_eq!(reader.remaining(), 1);
    }
}
