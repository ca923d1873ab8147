//! Finds the end offsets and producer state of a partition without loading it.

use std::collections::BTreeMap;

use alluvium_record_format::{BatchHeader, Offset, ProducerId, Timestamp};
use alluvium_recovery::{
    BatchContent, ProducerBatch, ProducerState, ProducerStateConfig, TxnMarker, read_snapshot,
};
use alluvium_segment::Io;

use crate::{LogFile, Partition, RepairError, Scanner};

/// The state of a partition after its last batch.
#[derive(Debug)]
#[non_exhaustive]
pub struct LogEnd {
    /// The log end offset.
    pub end: Offset,
    /// The first offset of the earliest open transaction, or `end`.
    pub last_stable: Offset,
    /// The first offset of each open transaction.
    pub open: BTreeMap<ProducerId, Offset>,
    /// All producers, including expired ones. Coordinator epochs are those of the snapshot.
    pub producers: ProducerState,
}

impl Partition {
    /// Reads the batch headers of the last segment and those after the newest valid producer
    /// snapshot. Unlike recovery, this continues past corruption.
    pub fn log_end(&self, log_start: Offset) -> Result<LogEnd, RepairError> {
        let mut end = log_start;
        if self.is_live {
            // Uncached reads make a second pass over the active segment expensive.
            end = end.max(self.end_offset()?);
        } else if let Some((segment, log)) = self.logs().next_back() {
            end = end.max(segment.base);
            let mut walk = Scanner::new(&LogFile::open(&log.path)?, 0);
            while let Some(head) = walk.next_head()? {
                end = end.max(head.last_offset.checked_add(1).unwrap_or(Offset::MAX));
            }
        }
        let producers = self.producers(end)?;
        let open: BTreeMap<_, _> =
            producers.ongoing_transactions().map(|it| (it.producer_id, it.first_offset)).collect();
        let last_stable = open.values().min().map_or(end, |first| (*first).clamp(log_start, end));
        Ok(LogEnd { end, last_stable, open, producers })
    }

    fn producers(&self, end: Offset) -> Result<ProducerState, RepairError> {
        let (from, entries) = self
            .snapshots
            .iter()
            .rev()
            .filter(|(offset, _)| *offset <= end)
            .find_map(|(offset, file)| Some((*offset, read_snapshot(&Io::new(), &file.path).ok()?)))
            .unwrap_or_default();
        let mut state = ProducerState::new(ProducerStateConfig::new());
        state.load(from, entries, Timestamp::new(i64::MIN));
        let first = self.logs().filter(|(files, _)| files.base <= from).count().saturating_sub(1);
        for (_, log) in self.logs().skip(first).filter(|_| from < end) {
            let mut walk = Scanner::new(&LogFile::open(&log.path)?, 0);
            while let Some(head) = walk.next_head()? {
                if let Some(header) = head.header.filter(|_| head.base_offset >= from) {
                    replay(&header, &mut state);
                }
            }
        }
        Ok(state)
    }
}

/// Replays a batch from its header alone: commit and abort markers have the same effect here.
fn replay(header: &BatchHeader, state: &mut ProducerState) {
    let Some(mut batch) = ProducerBatch::from_header(header, BatchContent::Data) else { return };
    if header.attributes().is_control() {
        if header.record_count() == 0 {
            return;
        }
        let epoch = state.producer(batch.producer_id).and_then(|known| known.coordinator_epoch);
        let marker = TxnMarker::new(false, epoch.unwrap_or(-1), batch.max_timestamp);
        batch.content = BatchContent::Marker(marker);
        // Releases completed transactions, which would otherwise accumulate.
        state.on_high_watermark(batch.base_offset);
    }
    // Recovery also skips a batch that contradicts the producer's state.
    let _ = state.replay(batch, &mut |_, _| {});
}

#[cfg(test)]
mod tests {
    use alluvium_record_format::Position;

    use super::*;

    /// Returns a header for offsets 100 and 101, producer 7, epoch 3 and timestamp 5.
    fn head(attributes: u8, record_count: u8) -> BatchHeader {
        let mut bytes = [0; 61];
        bytes[7] = 100;
        bytes[11] = 49;
        bytes[16] = 2;
        bytes[22] = attributes;
        bytes[26] = 1;
        bytes[42] = 5;
        bytes[50] = 7;
        bytes[52] = 3;
        bytes[60] = record_count;
        *BatchHeader::parse(&bytes, Position::new(0)).unwrap()
    }

    /// Returns the producer's last data offset and the start of its open transaction.
    fn after(batches: &[BatchHeader]) -> Option<(Option<Offset>, Option<Offset>)> {
        let mut state = ProducerState::new(ProducerStateConfig::new());
        for batch in batches {
            replay(batch, &mut state);
        }
        let known = state.producer(ProducerId::new(7))?;
        Some((known.last_batch().map(|it| it.last_offset), known.current_txn_first_offset))
    }

    const TRANSACTIONAL: u8 = 0x10;
    const MARKER: u8 = 0x30;

    #[test]
    fn a_marker_ends_the_transaction_that_data_began() {
        let open = after(&[head(TRANSACTIONAL, 2)]).unwrap();
        assert_eq!(open.1, Some(Offset::new(100)));
        let ended = after(&[head(TRANSACTIONAL, 2), head(MARKER, 1)]).unwrap();
        assert_eq!(ended, (open.0, None));
    }

    #[test]
    fn an_emptied_marker_has_no_effect() {
        let open = after(&[head(TRANSACTIONAL, 2)]);
        assert_eq!(after(&[head(TRANSACTIONAL, 2), head(MARKER, 0)]), open);
        assert_eq!(after(&[head(MARKER, 0)]), None);
    }

    #[test]
    fn data_outside_of_transactions_opens_none() {
        let known = after(&[head(0, 2)]).unwrap();
        assert_eq!(known, (Some(Offset::new(101)), None));
    }
}
