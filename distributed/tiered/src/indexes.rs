//! The `.indexes` object.

use alluvium_record_format::crc32c_append;
use alluvium_recovery::{ProducerSnapshot, parse_epochs};
use alluvium_sparse_index::{OffsetIndex, TimeIndex, TransactionIndex};
use bytes::Bytes;

use crate::RemoteSegment;
use crate::error::Fault;

/// The files that accompany a remote segment, in Kafka's formats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentIndexes {
    /// The `.index` file.
    pub offset: Bytes,
    /// The `.timeindex` file.
    pub time: Bytes,
    /// The `.snapshot` file at the next segment's base offset.
    pub producer_snapshot: Bytes,
    /// The leader epoch checkpoint up to the end of the segment.
    pub leader_epochs: Bytes,
    /// The `.txnindex` file, if there is one.
    pub transaction: Option<Bytes>,
}

impl SegmentIndexes {
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Bytes> {
        let required = [&self.offset, &self.time, &self.producer_snapshot, &self.leader_epochs];
        required.into_iter().chain(&self.transaction)
    }

    pub(crate) fn crc(&self) -> u32 {
        self.parts().fold(0, |crc, part| crc32c_append(crc, part))
    }

    pub(crate) fn offset_index(&self, segment: &RemoteSegment) -> OffsetIndex<'_> {
        let index = OffsetIndex::new(segment.key.start_offset, &self.offset);
        // Finding the padding takes linear time.
        if self.offset.ends_with(&[0; OffsetIndex::ENTRY_LEN]) {
            index.without_padding()
        } else {
            index
        }
    }

    pub(crate) fn time_index(&self, segment: &RemoteSegment) -> TimeIndex<'_> {
        TimeIndex::new(segment.key.start_offset, &self.time).without_padding()
    }

    pub(crate) fn txn_index(&self, segment: &RemoteSegment) -> TransactionIndex<'_> {
        let bytes = self.transaction.as_deref().unwrap_or_default();
        TransactionIndex::new(segment.key.start_offset, bytes)
    }

    /// Checks everything that can be checked without the batches. `crc` is the expected checksum.
    pub(crate) fn check(&self, segment: &RemoteSegment, crc: Option<u32>) -> Result<(), Fault> {
        let require = |part: &str, is_valid: bool| {
            if is_valid { Ok(()) } else { Err(Fault::Corrupt(format!("invalid {part}"))) }
        };
        require("checksum", crc.is_none_or(|crc| crc == self.crc()))?;
        let range = segment.key.start_offset..=segment.end_offset;
        let (offsets, times) = (self.offset_index(segment), self.time_index(segment));
        require(
            "offset index",
            offsets.iter().is_sorted_by(|a, b| a.offset < b.offset && a.position <= b.position)
                && offsets
                    .iter()
                    .all(|it| range.contains(&it.offset) && it.position.get() < segment.size_bytes),
        )?;
        require(
            "time index",
            times.iter().is_sorted_by(|a, b| a.timestamp <= b.timestamp && a.offset <= b.offset)
                && times.iter().all(|it| range.contains(&it.offset)),
        )?;
        let txns = self.txn_index(segment);
        require(
            "transaction index",
            txns.spare_bytes() == 0
                && txns.iter().all(|txn| txn.is_ok_and(|it| range.contains(&it.last_offset))),
        )?;
        let snapshot =
            ProducerSnapshot::parse(&self.producer_snapshot).and_then(|it| it.verify_crc());
        require("producer snapshot", self.producer_snapshot.is_empty() || snapshot.is_ok())?;
        require(
            "leader epochs",
            self.leader_epochs.is_empty() || parse_epochs(&self.leader_epochs).is_ok(),
        )
    }
}
