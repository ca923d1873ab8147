//! The prefix common to all entry formats. Layout: `docs/format/record-batch.md#entries`.

use core::mem::{offset_of, size_of};

use zerocopy::big_endian::{I32, I64, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{BatchHeader, CorruptKind, Corruption, Offset, Position};

/// The first 17 bytes of an entry, which give its offset, size and magic in every format.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Prefix {
    offset: I64,       // 0: base offset (v2), offset of the last message (v0, v1)
    length: I32,       // 8: bytes after this field
    epoch_or_crc: U32, // 12: leader epoch (v2), CRC-32 (v0, v1)
    magic: i8,         // 16
}

const _: () = assert!(size_of::<Prefix>() == Prefix::LEN);

impl Prefix {
    /// Size of the prefix in bytes.
    pub const LEN: usize = 17;

    /// Size of the offset and length fields, which the length field does not count.
    pub const OVERHEAD: usize = 12;

    /// The smallest length field of any entry: a message of magic 0 without key and value.
    pub const MIN_LENGTH: i32 = 14;

    /// The smallest length field of a message of magic 1.
    pub const MIN_LENGTH_V1: i32 = 22;

    /// Parses the prefix at the start of `bytes`. `at` is its file position, used in errors.
    ///
    /// # Errors
    ///
    /// - [`CorruptKind::Truncated`] if `bytes` is shorter than 17 bytes.
    /// - [`CorruptKind::BatchLength`] if the length field is too small for the magic.
    /// - [`CorruptKind::Magic`] if the magic is not 0, 1 or 2.
    pub fn parse(bytes: &[u8], at: Position) -> Result<&Self, Corruption> {
        let (prefix, _) = Self::ref_from_prefix(bytes).map_err(|_short| {
            CorruptKind::Truncated { need: Self::LEN, have: bytes.len() }.at(at)
        })?;
        let min = match prefix.magic {
            1 => Self::MIN_LENGTH_V1,
            2 => BatchHeader::MIN_BATCH_LENGTH,
            _ => Self::MIN_LENGTH,
        };
        let found = prefix.length.get();
        if found < min {
            let length_at = at.saturating_add_len(offset_of!(Self, length));
            return Err(CorruptKind::BatchLength { found, min }.at(length_at));
        }
        match prefix.magic {
            0..=2 => Ok(prefix),
            _ => Err(prefix.magic_error(at)),
        }
    }

    /// Returns a `Magic` error for the entry at `at`.
    pub(super) fn magic_error(&self, at: Position) -> Corruption {
        let magic_at = at.saturating_add_len(offset_of!(Self, magic));
        CorruptKind::Magic { found: self.magic }.at(magic_at)
    }

    /// Returns the base offset of a magic 2 batch, or the last offset of a magic 0 or 1 entry.
    #[must_use]
    pub fn offset(&self) -> Offset {
        Offset::new(self.offset.get())
    }

    /// Returns the size of the whole entry.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        u64::try_from(self.length.get()).unwrap_or(0).saturating_add(12)
    }

    /// Returns the format version: 0, 1 or 2.
    #[must_use]
    pub const fn magic(&self) -> i8 {
        self.magic
    }

    /// Returns the stored CRC-32 of a magic 0 or 1 entry.
    #[must_use]
    pub fn legacy_crc(&self) -> u32 {
        self.epoch_or_crc.get()
    }
}
