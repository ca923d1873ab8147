//! In-place edits of a batch header. Rules: `docs/format/record-batch.md#edits`.

use zerocopy::FromBytes;
use zerocopy::big_endian::{I16, I32, I64};

use super::{Attributes, Batch, BatchHeader, TimestampType};
use crate::{CorruptKind, Corruption, LeaderEpoch, Offset, Position, ProducerId, Timestamp};

/// A mutable view of a magic 2 batch, for editing its header in place.
///
/// Records are never decompressed or moved. The CRC does not cover the base offset or the leader
/// epoch, so setting them takes constant time. Other edits read the whole batch to recompute the
/// CRC. All edits preserve unknown attribute bits.
///
/// # Examples
///
/// Assigning offsets, the leader epoch and the append time to a produced batch:
///
/// ```
/// # use alluvium_record_format::{Batch, BatchBuilder, BatchMut, BatchSettings, SimpleRecord};
/// # use alluvium_record_format::{LeaderEpoch, Offset, Position, Timestamp, TimestampType};
/// # let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
/// # builder.append(&SimpleRecord::new().value(b"v"))?;
/// # let mut bytes = builder.finish()?.to_vec();
/// let mut batch = BatchMut::parse(&mut bytes, Position::new(0))?;
/// batch.set_last_offset(Offset::new(41));
/// batch.set_leader_epoch(Some(LeaderEpoch::new(3)));
/// batch.set_max_timestamp(TimestampType::LogAppendTime, Some(Timestamp::new(1_700_000_000_000)));
///
/// Batch::parse(&bytes, Position::new(0))?.verify_crc()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "MutableRecordBatch")]
pub struct BatchMut<'a> {
    header: &'a mut BatchHeader,
    payload: &'a mut [u8],
}

impl<'a> BatchMut<'a> {
    /// Parses the batch at the start of `bytes`, like [`Batch::parse`].
    ///
    /// Verify the CRC before editing. An edit that recomputes it would hide existing corruption.
    ///
    /// # Errors
    ///
    /// See [`Batch::parse`].
    pub fn parse(bytes: &'a mut [u8], at: Position) -> Result<Self, Corruption> {
        let size = Batch::parse(bytes, at)?.bytes().len();
        let have = bytes.len();
        let short = || CorruptKind::Truncated { need: BatchHeader::LEN, have }.at(at);
        let batch = bytes.get_mut(..size).ok_or_else(short)?;
        let (header, payload) =
            BatchHeader::mut_from_prefix(batch).map_err(|_parsed_above| short())?;
        Ok(Self { header, payload })
    }

    /// Sets the base offset, which shifts the offset of every record. The CRC is unaffected.
    pub fn set_base_offset(&mut self, base: Offset) {
        self.header.base_offset = I64::new(base.get());
    }

    /// Sets the base offset so that the batch ends at `last`. The CRC is unaffected.
    ///
    /// Source: `DefaultRecordBatch.setLastOffset` in Kafka.
    pub fn set_last_offset(&mut self, last: Offset) {
        let delta = i64::from(self.header.last_offset_delta());
        self.set_base_offset(Offset::new(last.get().wrapping_sub(delta)));
    }

    /// Sets the partition leader epoch, storing `None` as -1. The CRC is unaffected.
    pub fn set_leader_epoch(&mut self, epoch: Option<LeaderEpoch>) {
        self.header.leader_epoch = I32::new(epoch.map_or(-1, LeaderEpoch::get));
    }

    /// Sets the producer ID, and recomputes the CRC.
    pub fn set_producer_id(&mut self, id: ProducerId) {
        self.header.producer_id = I64::new(id.get());
        self.rewrite_crc();
    }

    /// Sets the timestamp type and maximum timestamp, and recomputes the CRC.
    ///
    /// Returns `false` and does nothing if both already match. `None` is stored as -1. With
    /// [`TimestampType::LogAppendTime`], `max` becomes the timestamp of every record.
    ///
    /// Source: `DefaultRecordBatch.setMaxTimestamp` in Kafka, which clears unknown attribute bits.
    pub fn set_max_timestamp(&mut self, kind: TimestampType, max: Option<Timestamp>) -> bool {
        let max = max.map_or(-1, Timestamp::get);
        let attributes = self.header.attributes();
        if attributes.timestamp_type() == kind && self.header.max_timestamp_raw() == max {
            return false;
        }
        let bits = match kind {
            TimestampType::CreateTime => attributes.bits() & !Attributes::LOG_APPEND_TIME,
            TimestampType::LogAppendTime => attributes.bits() | Attributes::LOG_APPEND_TIME,
        };
        self.header.attributes = I16::new(bits);
        self.header.max_timestamp = I64::new(max);
        self.rewrite_crc();
        true
    }

    /// Recomputes and stores the CRC.
    pub fn rewrite_crc(&mut self) {
        self.header.write_crc(self.payload);
    }

    /// Returns the header, including any edits.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        self.header
    }
}
