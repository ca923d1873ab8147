//! The 61-byte batch header. Layout: `docs/format/record-batch.md#header`.

use core::mem::{offset_of, size_of};

use zerocopy::big_endian::{I16, I32, I64, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Attributes;
use crate::{
    CorruptKind, Corruption, LeaderEpoch, Offset, Position, ProducerEpoch, ProducerId, Sequence,
    Timestamp, crc32c, crc32c_append,
};

/// The header of a magic 2 record batch, in its big-endian on-disk layout.
///
/// Source: `DefaultRecordBatch` in Kafka.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{BatchBuilder, BatchHeader, BatchSettings};
/// use alluvium_record_format::{Offset, Position, SimpleRecord};
///
/// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(40)));
/// builder.append(&SimpleRecord::new().value(b"v"))?;
/// let bytes = builder.finish()?;
///
/// // The header alone gives the size and offset range of the batch.
/// let header = BatchHeader::parse(&bytes[..BatchHeader::LEN], Position::new(0))?;
/// assert_eq!(header.size_bytes(), 69);
/// assert_eq!(header.next_offset(), Offset::new(41));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct BatchHeader {
    pub(super) base_offset: I64,       // 0: offset of the first record
    pub(super) batch_length: I32,      // 8: bytes after this field, so total - 12
    pub(super) leader_epoch: I32,      // 12: not covered by `crc`
    pub(super) magic: i8,              // 16: always 2
    pub(super) crc: U32,               // 17: CRC-32C of bytes 21..
    pub(super) attributes: I16,        // 21: see `Attributes`
    pub(super) last_offset_delta: I32, // 23
    pub(super) base_timestamp: I64,    // 27: ms since the Unix epoch, or the delete horizon
    pub(super) max_timestamp: I64,     // 35: ms since the Unix epoch
    pub(super) producer_id: I64,       // 43: -1 when absent
    pub(super) producer_epoch: I16,    // 51
    pub(super) base_sequence: I32,     // 53
    pub(super) record_count: I32,      // 57
}

const _: () = assert!(size_of::<BatchHeader>() == BatchHeader::LEN);
const _: () = assert!(offset_of!(BatchHeader, crc) == 17);
const _: () = assert!(offset_of!(BatchHeader, attributes) == 21);

impl BatchHeader {
    /// Size of the header in bytes.
    pub const LEN: usize = 61;

    /// The smallest value of the length field of a v2 batch.
    pub const MIN_BATCH_LENGTH: i32 = 49;

    /// Parses the header at the start of `bytes`. `at` is its file position, used in errors.
    ///
    /// Ignores the bytes after the header and does not verify the CRC. See
    /// [`Batch::verify_crc`](crate::Batch::verify_crc).
    ///
    /// # Errors
    ///
    /// - [`CorruptKind::Truncated`] if `bytes` is shorter than 61 bytes.
    /// - [`CorruptKind::Magic`] if the magic is not 2.
    /// - [`CorruptKind::BatchLength`] if the length field is below 49.
    pub fn parse(bytes: &[u8], at: Position) -> Result<&Self, Corruption> {
        let (header, _) = Self::ref_from_prefix(bytes).map_err(|_short| {
            CorruptKind::Truncated { need: Self::LEN, have: bytes.len() }.at(at)
        })?;
        if header.magic != 2 {
            let magic_at = at.saturating_add_len(offset_of!(Self, magic));
            return Err(CorruptKind::Magic { found: header.magic }.at(magic_at));
        }
        let found = header.batch_length.get();
        if found < Self::MIN_BATCH_LENGTH {
            let length_at = at.saturating_add_len(offset_of!(Self, batch_length));
            return Err(
                CorruptKind::BatchLength { found, min: Self::MIN_BATCH_LENGTH }.at(length_at)
            );
        }
        Ok(header)
    }

    /// Returns the size of the whole batch, including the header.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        u64::try_from(self.batch_length.get()).unwrap_or(0).saturating_add(12)
    }

    /// Returns the first offset of the batch's range. Compaction does not change it.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        Offset::new(self.base_offset.get())
    }

    /// Returns the last offset of the batch's range. Compaction does not change it.
    ///
    /// Wraps on overflow, which only a corrupt header can cause.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        Offset::new(self.base_offset.get().wrapping_add(i64::from(self.last_offset_delta.get())))
    }

    /// Returns the offset after the batch's range. Wraps on overflow.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        Offset::new(self.last_offset().get().wrapping_add(1))
    }

    /// Returns the stored difference between the last offset and the base offset.
    #[must_use]
    pub fn last_offset_delta(&self) -> i32 {
        self.last_offset_delta.get()
    }

    /// Returns the partition leader epoch, or `None` if the field is negative.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let raw = self.leader_epoch.get();
        (raw >= 0).then_some(LeaderEpoch::new(raw))
    }

    /// Returns the raw leader epoch field, which is -1 if absent.
    #[must_use]
    pub fn leader_epoch_raw(&self) -> i32 {
        self.leader_epoch.get()
    }

    /// Returns the stored CRC-32C, which covers the attributes and everything after them.
    #[must_use]
    pub fn crc(&self) -> u32 {
        self.crc.get()
    }

    /// Returns the codec, timestamp type and flags.
    #[must_use]
    pub fn attributes(&self) -> Attributes {
        Attributes::new(self.attributes.get())
    }

    /// Returns the raw base timestamp field: the first record's timestamp, the delete horizon, or
    /// -1.
    #[must_use]
    pub fn base_timestamp_raw(&self) -> i64 {
        self.base_timestamp.get()
    }

    /// Returns the raw maximum timestamp field, which is -1 if absent.
    #[must_use]
    pub fn max_timestamp_raw(&self) -> i64 {
        self.max_timestamp.get()
    }

    /// Returns the largest timestamp in the batch, or `None` if the field is -1.
    #[must_use]
    pub fn max_timestamp(&self) -> Option<Timestamp> {
        let raw = self.max_timestamp.get();
        (raw != -1).then_some(Timestamp::new(raw))
    }

    /// Returns the time at which compaction may remove the batch's tombstones and transaction
    /// markers, if the cleaner has set one.
    #[must_use]
    pub fn delete_horizon(&self) -> Option<Timestamp> {
        self.attributes().has_delete_horizon().then(|| Timestamp::new(self.base_timestamp.get()))
    }

    /// Returns the ID of the idempotent or transactional producer, or `None` if it is negative.
    #[must_use]
    pub fn producer_id(&self) -> Option<ProducerId> {
        let raw = self.producer_id.get();
        (raw > -1).then_some(ProducerId::new(raw))
    }

    /// Returns the raw producer ID field, which is -1 if absent.
    #[must_use]
    pub fn producer_id_raw(&self) -> i64 {
        self.producer_id.get()
    }

    /// Returns the producer epoch, which is -1 if absent.
    #[must_use]
    pub fn producer_epoch(&self) -> ProducerEpoch {
        ProducerEpoch::new(self.producer_epoch.get())
    }

    /// Returns the sequence number at the base offset, or `None` if the field is -1.
    #[must_use]
    pub fn base_sequence(&self) -> Option<Sequence> {
        let raw = self.base_sequence.get();
        (raw != -1).then_some(Sequence::new(raw))
    }

    /// Returns the sequence number at the last offset. Compaction does not change it.
    #[must_use]
    pub fn last_sequence(&self) -> Option<Sequence> {
        self.base_sequence().map(|base| base.wrapping_add(self.last_offset_delta.get()))
    }

    /// Returns the sequence number of the record at `offset`, or `None` if there is no base
    /// sequence. `offset` must be within the batch.
    #[must_use]
    pub fn sequence_of(&self, offset: Offset) -> Option<Sequence> {
        let base = self.base_sequence().filter(|base| base.get() >= 0)?;
        let delta = offset.get().wrapping_sub(self.base_offset.get());
        i32::try_from(delta).ok().map(|delta| base.wrapping_add(delta))
    }

    /// Returns the stored record count.
    ///
    /// After compaction it can be smaller than the offset range. In a corrupt batch it can be
    /// negative.
    #[must_use]
    pub fn record_count(&self) -> i32 {
        self.record_count.get()
    }

    /// Returns `true` if the record count is zero. Readers ignore the payload of such a batch.
    ///
    /// Compaction leaves empty batches to preserve a producer's sequence or the log end offset.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.record_count.get() == 0
    }

    /// Returns the encoded header.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; Self::LEN] {
        zerocopy::transmute_ref!(self)
    }

    /// Returns a copy of this header that is a complete batch with no records.
    ///
    /// Keeps the offsets, producer fields, flags, timestamp type, maximum timestamp and unknown
    /// attribute bits. Clears the codec and the delete horizon.
    ///
    /// Source: `DefaultRecordBatch.writeEmptyHeader` in Kafka;
    /// `docs/format/record-batch.md#empty-batches`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_record_format::{Batch, BatchBuilder, BatchSettings, Offset, Position};
    /// # use alluvium_record_format::SimpleRecord;
    /// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(7)));
    /// builder.append(&SimpleRecord::new().value(b"gone soon"))?;
    /// let batch = Batch::parse(builder.finish()?, Position::new(0))?;
    ///
    /// let empty = batch.header().to_empty();
    /// let kept = Batch::parse(empty.as_bytes(), Position::new(0))?;
    /// kept.verify_crc()?;
    /// assert_eq!(kept.header().next_offset(), Offset::new(8));
    /// assert_eq!(kept.records()?.count(), 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn to_empty(&self) -> Self {
        let gone = Attributes::CODEC_MASK | Attributes::DELETE_HORIZON;
        let mut empty = Self {
            batch_length: I32::new(Self::MIN_BATCH_LENGTH),
            attributes: I16::new(self.attributes.get() & !gone),
            base_timestamp: I64::new(-1),
            record_count: I32::new(0),
            ..*self
        };
        empty.write_crc(&[]);
        empty
    }

    /// Stores the CRC of this header followed by `payload`.
    pub(super) fn write_crc(&mut self, payload: &[u8]) {
        let covered = self.as_bytes().get(offset_of!(Self, attributes)..).unwrap_or_default();
        self.crc = U32::new(crc32c_append(crc32c(covered), payload));
    }
}
