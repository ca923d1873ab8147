//! Turns a run of batches into a remote segment that is named after its content.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use alluvium_record_format::{Entry, LeaderEpoch, Offset, Position, Timestamp, Uuid};
use alluvium_recovery::{EpochEntry, ProducerBatch, ProducerState, encode_epochs, encode_snapshot};
use alluvium_segment::EntryHead;
use alluvium_sparse_index::{AbortedTxn, BatchInfo, IndexBuilder};
use bytes::Bytes;

use crate::{
    PartitionId, RemoteSegment, Result, SegmentIndexes, SegmentKey, SegmentState, TieredError,
};

/// Bounds the temporary file and the work that an interruption loses.
const PART_BYTES: u32 = 64 << 20;
const INDEX_INTERVAL_BYTES: u32 = 4096;

/// Bytes 4 to 7 of a part's ID. They set UUID version 8, so no random segment ID has them.
const MARKER: u32 = 0xa11b_8001;

/// Consecutive batches of one local segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) segment: Arc<RemoteSegment>,
    /// The base offset of the local segment.
    pub(super) base: Offset,
    /// Identifies the version of the local file. Empty for the active segment.
    pub(super) stamp: String,
}

/// The content of a part's ID.
#[derive(Clone, Copy, Debug)]
pub(super) struct Digest {
    /// CRC-32, which is independent of the CRC-32C values inside the batches.
    pub(super) log_crc: u32,
    pub(super) size_bytes: u32,
    pub(super) indexes_crc: u32,
}

impl Digest {
    /// Returns `None` for a segment that tiered storage uploaded.
    pub(super) fn of(key: &SegmentKey) -> Option<Self> {
        let bytes = key.id.into_bytes();
        let [log_crc, marker, size_bytes, indexes_crc] =
            std::array::from_fn(|at| u32::from_be_bytes(bytes.as_chunks().0[at]));
        (marker == MARKER).then_some(Self { log_crc, size_bytes, indexes_crc })
    }

    fn id(self) -> Uuid {
        let words = [self.log_crc, MARKER, self.size_bytes, self.indexes_crc].map(u32::to_be_bytes);
        Uuid::from_bytes(std::array::from_fn(|at| words.as_flattened()[at]))
    }
}

/// Copies batches to a temporary file, so that the broker cannot change them during the upload.
/// Builds the indexes too, because the broker's lag behind its active segment.
pub(super) struct PartWriter {
    segment: RemoteSegment,
    file: BufWriter<File>,
    crc: crc32fast::Hasher,
    indexes: IndexBuilder,
    aborted: Vec<u8>,
}

impl PartWriter {
    pub(super) fn new(partition: &PartitionId, start: Offset) -> Result<Self> {
        let key = SegmentKey::new(partition.clone(), start, Uuid::default());
        Ok(Self {
            segment: RemoteSegment { epochs: Vec::new(), ..RemoteSegment::new(key, start, 0) },
            file: BufWriter::with_capacity(256 << 10, tempfile::tempfile().map_err(spool_failed)?),
            crc: crc32fast::Hasher::new(),
            indexes: IndexBuilder::new(start, INDEX_INTERVAL_BYTES),
            aborted: Vec::new(),
        })
    }

    pub(super) const fn is_full(&self) -> bool {
        self.segment.size_bytes >= PART_BYTES
    }

    pub(super) fn push(
        &mut self,
        head: &EntryHead,
        entry: &Entry<'_>,
        producers: &mut ProducerState,
    ) -> Result<()> {
        let (segment, bytes) = (&mut self.segment, entry.bytes());
        self.file.write_all(bytes).map_err(spool_failed)?;
        self.crc.update(bytes);
        let at = Position::new(segment.size_bytes);
        let info = BatchInfo::new(head.last_offset, at, head.size_bytes, head.max_timestamp);
        self.indexes
            .push(info)
            .map_err(|why| TieredError::corrupt(segment.key.partition.dir(), why))?;
        let epoch = head.header.and_then(|it| it.leader_epoch()).unwrap_or(LeaderEpoch::new(0));
        match segment.epochs.last() {
            None => segment.epochs.push(EpochEntry::new(epoch, segment.key.start_offset)),
            Some(last) if last.epoch < epoch => {
                segment.epochs.push(EpochEntry::new(epoch, head.base_offset));
            }
            Some(_) => {}
        }
        segment.size_bytes += head.size_bytes;
        segment.end_offset = head.last_offset;
        segment.max_timestamp =
            head.max_timestamp.into_iter().fold(segment.max_timestamp, Ord::max);
        if let Entry::Batch(batch) = entry
            && let Ok(Some(batch)) = ProducerBatch::read(batch)
        {
            // Releases completed transactions, which would otherwise accumulate.
            producers.on_high_watermark(head.base_offset);
            // Recovery also skips a batch that contradicts the producer's state.
            let _ = producers.replay(batch, &mut |state, txn| {
                if txn.is_aborted {
                    let stable = state.last_stable_offset(txn);
                    let txn =
                        AbortedTxn::new(txn.producer_id, txn.first_offset, txn.last_offset, stable);
                    self.aborted.extend(txn.to_bytes());
                }
            });
        }
        Ok(())
    }

    /// Returns the arguments of the upload, or `None` if there were no batches.
    pub(super) fn finish(
        self,
        producers: &ProducerState,
        now: Timestamp,
    ) -> Result<Option<(RemoteSegment, File, SegmentIndexes)>> {
        let mut segment = self.segment;
        if segment.size_bytes == 0 {
            return Ok(None);
        }
        let built = self
            .indexes
            .finish()
            .map_err(|why| TieredError::corrupt(segment.key.partition.dir(), why))?;
        // A resumed backup must compute the same ID.
        let mut producers: Vec<_> = producers.producers().collect();
        producers.sort_by_key(|it| it.producer_id);
        let indexes = SegmentIndexes {
            offset: built.offset_index.into(),
            time: built.time_index.into(),
            producer_snapshot: encode_snapshot(producers).into(),
            leader_epochs: encode_epochs(&segment.epochs).into(),
            transaction: Some(Bytes::from(self.aborted)).filter(|it| !it.is_empty()),
        };
        let (log_crc, indexes_crc) = (self.crc.finalize(), indexes.crc());
        segment.key.id = Digest { log_crc, size_bytes: segment.size_bytes, indexes_crc }.id();
        (segment.indexes_crc, segment.has_txn_index) =
            (Some(indexes_crc), indexes.transaction.is_some());
        (segment.state, segment.event_timestamp) = (SegmentState::CopyFinished, now);
        let file = self.file.into_inner().map_err(|error| spool_failed(error.into_error()))?;
        Ok(Some((segment, file, indexes)))
    }
}

fn spool_failed(error: io::Error) -> TieredError {
    TieredError::io("write a temporary file in", &std::env::temp_dir())(error)
}
