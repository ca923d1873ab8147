//! A batch that owns its bytes.

use bytes::Bytes;

use super::{Batch, BatchHeader};
use crate::{Corruption, Position};

/// A magic 2 batch in shared memory, with a verified CRC. Requires the `bytes` feature.
///
/// Cloning it copies no records, and it can move between threads and tasks.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, OwnedBatch, SimpleRecord};
///
/// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(7)));
/// builder.append(&SimpleRecord::new().value(b"hello"))?;
/// let mut fetched = bytes::Bytes::from(builder.finish()?.repeat(2));
///
/// while !fetched.is_empty() {
///     let batch = OwnedBatch::split_from(&mut fetched)?;
///     let record = batch.as_batch().records()?.next().unwrap()?;
///     // The value shares the buffer, and can outlive the batch.
///     assert_eq!(batch.bytes().slice_ref(record.value().unwrap()), "hello");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct OwnedBatch {
    header: BatchHeader,
    bytes: Bytes,
}

impl core::fmt::Debug for OwnedBatch {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("OwnedBatch")
            .field("offsets", &(self.header.base_offset()..=self.header.last_offset()))
            .field("size_bytes", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl OwnedBatch {
    /// Removes the first batch from `buffer`, without copying it.
    ///
    /// # Errors
    ///
    /// Fails like [`Batch::parse`] and [`Batch::verify_crc`], and leaves `buffer` unchanged. The
    /// partial batch that can end a fetch has the class [`Incomplete`](crate::CorruptClass).
    pub fn split_from(buffer: &mut Bytes) -> Result<Self, Corruption> {
        let batch = Batch::parse(buffer, Position::new(0))?;
        batch.verify_crc()?;
        let (header, len) = (*batch.header(), batch.bytes().len());
        Ok(Self { header, bytes: buffer.split_to(len) })
    }

    /// Returns a view, which reads the records.
    #[must_use]
    pub fn as_batch(&self) -> Batch<'_> {
        Batch {
            header: &self.header,
            bytes: &self.bytes,
            position: Position::new(0),
            skips_crc: false,
        }
    }

    /// Returns the header.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the encoded batch, including its header.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

/// Takes exactly one batch. Fails with `TrailingBytes` if more follows.
impl TryFrom<Bytes> for OwnedBatch {
    type Error = Corruption;

    fn try_from(mut bytes: Bytes) -> Result<Self, Corruption> {
        let batch = Self::split_from(&mut bytes)?;
        let end = Position::saturating_from_len(batch.bytes.len());
        match bytes.len() {
            0 => Ok(batch),
            found => Err(crate::CorruptKind::TrailingBytes { found }.at(end)),
        }
    }
}

impl From<OwnedBatch> for Bytes {
    fn from(batch: OwnedBatch) -> Self {
        batch.bytes
    }
}

impl AsRef<[u8]> for OwnedBatch {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
