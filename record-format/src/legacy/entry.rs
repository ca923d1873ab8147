//! A top-level magic 0 or 1 entry.

use super::LegacyRecord;
use crate::{Codec, CorruptKind, Corruption, Offset, Position, Prefix, Timestamp, TimestampType};

/// A magic 0 or 1 entry: a single message, or a wrapper around a compressed message set.
///
/// Parsing checks only the magic and length. [`record`](Self::record) checks the key and value
/// lengths, and [`verify_crc`](Self::verify_crc) checks the contents.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{LegacyEntry, Offset, Position, crc32_append};
///
/// // Magic 0, no compression, a null key and the value "hi".
/// let message = b"\0\0\xff\xff\xff\xff\0\0\0\x02hi";
/// let mut bytes = 7_i64.to_be_bytes().to_vec(); // offset
/// bytes.extend(16_i32.to_be_bytes()); // length
/// bytes.extend(crc32_append(0, message).to_be_bytes());
/// bytes.extend(message);
///
/// let entry = LegacyEntry::parse(&bytes, Position::new(0))?;
/// assert_eq!(entry.offset(), Offset::new(7));
/// assert_eq!(entry.record()?.value(), Some(&b"hi"[..]));
/// # Ok::<(), alluvium_record_format::Corruption>(())
/// ```
#[derive(Clone, Copy, Debug)]
#[doc(alias = "AbstractLegacyRecordBatch")]
pub struct LegacyEntry<'a> {
    prefix: &'a Prefix,
    bytes: &'a [u8],
    position: Position,
    skips_crc: bool,
}

impl<'a> LegacyEntry<'a> {
    /// Parses the entry at the start of `bytes`, ignoring any bytes after it. `at` is its file
    /// position, used in errors.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Magic`] for magic 2, [`CorruptKind::Truncated`] if the entry extends
    /// past `bytes`, and any error from [`Prefix::parse`].
    pub fn parse(bytes: &'a [u8], at: Position) -> Result<Self, Corruption> {
        let prefix = Prefix::parse(bytes, at)?;
        if prefix.magic() == 2 {
            let magic_at = at.saturating_add_len(MAGIC_AT);
            return Err(CorruptKind::Magic { found: prefix.magic() }.at(magic_at));
        }
        let need = usize::try_from(prefix.size_bytes()).unwrap_or(usize::MAX);
        let have = bytes.len();
        let bytes = bytes.get(..need).ok_or(CorruptKind::Truncated { need, have }.at(at))?;
        Ok(Self { prefix, bytes, position: at, skips_crc: false })
    }

    /// Returns the encoded entry.
    #[must_use]
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the position of the entry in its file or buffer.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the format version: 0 or 1.
    #[must_use]
    pub const fn magic(&self) -> i8 {
        self.prefix.magic()
    }

    /// Returns the stored offset. For a wrapper, this is the offset of its last inner message.
    #[must_use]
    pub fn offset(&self) -> Offset {
        self.prefix.offset()
    }

    /// Returns the codec, or `None` for the undefined IDs 5 to 7.
    #[must_use]
    pub fn codec(&self) -> Option<Codec> {
        Codec::from_id(self.codec_id())
    }

    /// Returns the raw codec ID, from 0 to 7.
    pub(super) fn codec_id(&self) -> u8 {
        self.attributes() & CODEC_MASK
    }

    /// Returns the timestamp type, or `None` for magic 0, which has no timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> Option<TimestampType> {
        let append_time = self.attributes() & APPEND_TIME != 0;
        let kind =
            if append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
        (self.magic() == 1).then_some(kind)
    }

    /// Returns the timestamp, or `None` if it is -1 or the magic is 0. A wrapper stores the largest
    /// timestamp of its inner messages.
    #[must_use]
    pub fn timestamp(&self) -> Option<Timestamp> {
        Some(self.timestamp_raw()).filter(|raw| *raw != -1).map(Timestamp::new)
    }

    /// Returns the raw timestamp field, or -1 for magic 0.
    #[must_use]
    pub fn timestamp_raw(&self) -> i64 {
        let stored = self.bytes.get(TIMESTAMP_AT..).and_then(<[u8]>::first_chunk);
        stored.filter(|_| self.magic() == 1).map_or(-1, |bytes| i64::from_be_bytes(*bytes))
    }

    /// Returns the stored CRC-32, which covers the magic byte and everything after it.
    #[must_use]
    pub fn crc(&self) -> u32 {
        self.prefix.legacy_crc()
    }

    /// Computes the entry's CRC-32.
    #[must_use]
    pub fn compute_crc(&self) -> u32 {
        crc32fast::hash(self.bytes.get(MAGIC_AT..).unwrap_or_default())
    }

    /// Verifies the stored CRC.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Crc`], positioned at the CRC field, if it does not match.
    pub fn verify_crc(&self) -> Result<(), Corruption> {
        let (stored, computed) = (self.crc(), self.compute_crc());
        if stored == computed {
            return Ok(());
        }
        let at = self.position.saturating_add_len(CRC_AT);
        Err(CorruptKind::Crc { stored, computed }.at(at))
    }

    /// Returns this entry, with its records readable whether or not the CRC matches.
    ///
    /// Use it if the CRC is already verified, or to inspect corrupt data.
    #[must_use]
    pub const fn skipping_crc(self) -> Self {
        Self { skips_crc: true, ..self }
    }

    /// Verifies the CRC before records are read, unless the caller skips that.
    pub(crate) fn check_readable(&self) -> Result<(), Corruption> {
        if self.skips_crc { Ok(()) } else { self.verify_crc() }
    }

    /// Returns the outer message.
    ///
    /// A wrapper's value is its compressed message set. Use [`inflate`](Self::inflate) to read the
    /// inner messages.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Crc`] if the CRC does not match, and [`CorruptKind::RecordLength`] or
    /// [`CorruptKind::RecordCut`] if the key or value extends past the entry.
    pub fn record(&self) -> Result<LegacyRecord<'a>, Corruption> {
        self.check_readable()?;
        LegacyRecord::of(*self).map_err(|kind| kind.at(self.position))
    }

    /// Returns the key and value.
    pub(super) fn fields(&self) -> Result<[Option<&'a [u8]>; 2], CorruptKind> {
        let at = if self.magic() == 0 { TIMESTAMP_AT } else { TIMESTAMP_AT + 8 };
        let (key, rest) = read_field(self.bytes.get(at..).unwrap_or_default())?;
        // Like Kafka, ignore any bytes after the value.
        let (value, _rest) = read_field(rest)?;
        Ok([key, value])
    }

    fn attributes(&self) -> u8 {
        self.bytes.get(ATTRIBUTES_AT).copied().unwrap_or(0)
    }
}

/// Reads a field with a 32-bit length prefix. Any negative length means null.
fn read_field(bytes: &[u8]) -> Result<(Option<&[u8]>, &[u8]), CorruptKind> {
    let (length, rest) = bytes.split_first_chunk().ok_or(CorruptKind::RecordCut)?;
    let length = i32::from_be_bytes(*length);
    let Ok(len) = usize::try_from(length) else { return Ok((None, rest)) };
    let bad = CorruptKind::RecordLength { found: i64::from(length), have: rest.len() };
    let (field, rest) = rest.split_at_checked(len).ok_or(bad)?;
    Ok((Some(field), rest))
}

/// Byte positions of the fields in an entry.
const CRC_AT: usize = 12;
const MAGIC_AT: usize = 16;
const ATTRIBUTES_AT: usize = 17;
const TIMESTAMP_AT: usize = 18;

/// Masks for the attributes byte.
const CODEC_MASK: u8 = 0x07;
const APPEND_TIME: u8 = 0x08;
