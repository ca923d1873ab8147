//! A read-only view of a batch.

use core::mem::offset_of;

use super::BatchHeader;
use crate::{Codec, CorruptKind, Corruption, Position, Records, crc32c};

/// A zero-copy view of a complete magic 2 record batch.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Batch, BatchBuilder, BatchSettings};
/// use alluvium_record_format::{Offset, Position, SimpleRecord};
///
/// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(40)));
/// builder.append(&SimpleRecord::new().value(b"hello"))?;
///
/// let batch = Batch::parse(builder.finish()?, Position::new(0))?;
/// let record = batch.records()?.next().unwrap()?;
/// assert_eq!(record.offset(), Offset::new(40));
/// assert_eq!(record.value(), Some(&b"hello"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy)]
#[doc(alias("RecordBatch", "DefaultRecordBatch"))]
pub struct Batch<'a> {
    pub(super) header: &'a BatchHeader,
    pub(super) bytes: &'a [u8],
    pub(super) position: Position,
    pub(super) skips_crc: bool,
}

impl core::fmt::Debug for Batch<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Batch")
            .field("offsets", &(self.header.base_offset()..=self.header.last_offset()))
            .field("position", &self.position)
            .field("size_bytes", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`. `at` is its file position, used in errors.
    ///
    /// Ignores any bytes after the batch. Checks only the magic and length. Reading the records
    /// verifies the CRC; to rely on the header or the bytes, call [`verify_crc`](Self::verify_crc).
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Truncated`] if the batch extends past `bytes`, and any error from
    /// [`BatchHeader::parse`].
    pub fn parse(bytes: &'a [u8], at: Position) -> Result<Self, Corruption> {
        let header = BatchHeader::parse(bytes, at)?;
        let need = usize::try_from(header.size_bytes()).unwrap_or(usize::MAX);
        let have = bytes.len();
        let bytes = bytes.get(..need).ok_or(CorruptKind::Truncated { need, have }.at(at))?;
        Ok(Self { header, bytes, position: at, skips_crc: false })
    }

    /// Returns the header.
    #[must_use]
    pub const fn header(&self) -> &'a BatchHeader {
        self.header
    }

    /// Returns the encoded batch, including its header.
    #[must_use]
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the position of the batch in its file or buffer.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the encoded records that follow the header. They may be compressed.
    #[must_use]
    pub fn payload(&self) -> &'a [u8] {
        self.bytes.get(BatchHeader::LEN..).unwrap_or_default()
    }

    /// Returns the position of the payload in its file or buffer.
    #[must_use]
    pub fn payload_position(&self) -> Position {
        self.position.saturating_add_len(BatchHeader::LEN)
    }

    /// Computes the batch's CRC-32C.
    #[must_use]
    pub fn compute_crc(&self) -> u32 {
        let covered = offset_of!(BatchHeader, attributes);
        crc32c(self.bytes.get(covered..).unwrap_or_default())
    }

    /// Verifies the stored CRC.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Crc`], positioned at the CRC field, if it does not match.
    pub fn verify_crc(&self) -> Result<(), Corruption> {
        let (stored, computed) = (self.header.crc(), self.compute_crc());
        if stored == computed {
            return Ok(());
        }
        let at = self.position.saturating_add_len(offset_of!(BatchHeader, crc));
        Err(CorruptKind::Crc { stored, computed }.at(at))
    }

    /// Returns this batch, with its records readable whether or not the CRC matches.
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

    /// Returns an iterator over the records of an uncompressed batch.
    ///
    /// Use [`inflate`](Self::inflate) if the batch may be compressed. A batch with a record count
    /// of zero yields nothing, regardless of its codec.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Crc`] if the CRC does not match, [`CorruptKind::NotInflated`] if the
    /// batch is compressed, [`CorruptKind::UnknownCodec`] if its codec is undefined, and
    /// [`CorruptKind::RecordCount`] if its record count is negative.
    pub fn records(&self) -> Result<Records<'a>, Corruption> {
        self.check_readable()?;
        if self.header.is_empty() {
            return Records::new(self.header, &[], self.payload_position());
        }
        match self.codec()? {
            Codec::None => Records::new(self.header, self.payload(), self.payload_position()),
            codec => Err(CorruptKind::NotInflated { codec }.at(self.payload_position())),
        }
    }

    /// Returns the codec, or an `UnknownCodec` error positioned at the attributes field.
    pub(crate) fn codec(&self) -> Result<Codec, Corruption> {
        let attributes = self.header.attributes();
        attributes.codec().ok_or_else(|| {
            let at = self.position.saturating_add_len(offset_of!(BatchHeader, attributes));
            CorruptKind::UnknownCodec { id: attributes.codec_id() }.at(at)
        })
    }
}
