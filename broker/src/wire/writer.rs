//! Encoding of the protocol's primitive types.

use alluvium_record_format::Uuid;
use bytes::{BufMut, BytesMut};
use integer_encoding::VarInt;

/// Appends to a buffer in the classic or flexible encoding.
#[derive(Debug)]
pub(crate) struct Writer<'a> {
    out: &'a mut BytesMut,
    is_flexible: bool,
}

impl<'a> Writer<'a> {
    pub(crate) const fn new(out: &'a mut BytesMut, is_flexible: bool) -> Self {
        Self { out, is_flexible }
    }

    pub(crate) fn i16(&mut self, value: i16) {
        self.out.put_i16(value);
    }

    pub(crate) fn i32(&mut self, value: i32) {
        self.out.put_i32(value);
    }

    pub(crate) fn i64(&mut self, value: i64) {
        self.out.put_i64(value);
    }

    pub(crate) fn uuid(&mut self, value: Uuid) {
        self.out.put_slice(&value.into_bytes());
    }

    fn unsigned_varint(&mut self, value: u32) {
        let mut bytes = [0; 5];
        let len = value.encode_var(&mut bytes);
        self.out.put_slice(&bytes[..len]);
    }

    /// Writes a nullable element or byte count.
    pub(crate) fn count(&mut self, count: Option<usize>) {
        let count = count.map(|count| u32::try_from(count).unwrap_or(u32::MAX - 1));
        if self.is_flexible {
            self.unsigned_varint(count.map_or(0, |count| count.saturating_add(1)));
        } else {
            self.i32(count.map_or(-1, |count| i32::try_from(count).unwrap_or(i32::MAX)));
        }
    }

    pub(crate) fn string(&mut self, text: &str) {
        if self.is_flexible {
            self.count(Some(text.len()));
        } else {
            self.i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
        }
        self.out.put_slice(text.as_bytes());
    }

    /// Writes a Fetch response partition's tagged fields: the diverging epoch, if any.
    pub(crate) fn diverging_epoch(&mut self, diverging: Option<(i32, i64)>) {
        let Some((epoch, end_offset)) = diverging.filter(|_| self.is_flexible) else {
            return self.no_tagged_fields();
        };
        self.out.put_slice(&[1, 0, 13]); // field count, tag, size
        self.i32(epoch);
        self.i64(end_offset);
        self.out.put_u8(0);
    }

    /// Ends a flexible struct with one tagged field, whose value `write` encodes.
    pub(crate) fn tagged_field(&mut self, tag: u8, write: impl FnOnce(&mut Writer<'_>)) {
        let mut value = BytesMut::new();
        write(&mut Writer::new(&mut value, true));
        self.out.put_slice(&[1, tag]);
        self.unsigned_varint(u32::try_from(value.len()).unwrap_or(u32::MAX));
        self.out.put_slice(&value);
    }

    /// Ends a struct that has no tagged fields.
    pub(crate) fn no_tagged_fields(&mut self) {
        if self.is_flexible {
            self.out.put_u8(0);
        }
    }
}
