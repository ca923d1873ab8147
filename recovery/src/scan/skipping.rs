//! Walks a log file past corruption, and ends the transactions whose marker is corrupt.

use alluvium_record_format::{
    BatchHeader, Offset, Position, ProducerId, Sequence, Timestamp, crc32c,
};
use alluvium_segment::{CorruptRange, SkippingWalker, Span};
use alluvium_sparse_index::AbortedTxn;

use super::{FoundBatch, LogFile, Walk};
use crate::{BatchContent, FileError, ProducerBatch, ProducerState, TxnMarker};

/// The size of a transaction marker batch.
const MARKER_BYTES: usize = 78;

/// The position of the low byte of a marker's type: 0 for abort and 1 for commit.
const TYPE_AT: usize = 69;

/// One part of a log file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Batch(FoundBatch),
    Corrupt(CorruptRange),
}

/// Walks a whole log file and verifies every CRC.
pub(crate) struct SkippingWalk<'f> {
    spans: SkippingWalker,
    markers: Walk<'f>,
}

impl<'f> SkippingWalk<'f> {
    /// Starts a walk. See [`SkippingWalker`] for `limit` and `boundary`.
    pub(crate) fn new(
        file: &'f LogFile,
        base: Offset,
        limit: Option<Offset>,
        boundary: Option<Offset>,
    ) -> Self {
        Self::at(file, base, (0, base), limit, boundary)
    }

    /// Starts a walk at the batch with this position and expected offset.
    pub(crate) fn at(
        file: &'f LogFile,
        base: Offset,
        (position, offset): (u32, Offset),
        limit: Option<Offset>,
        boundary: Option<Offset>,
    ) -> Self {
        let mut walker = file.walker();
        walker.seek(Position::new(position));
        let spans = SkippingWalker::new(walker, base, offset).limit(limit).boundary(boundary);
        Self { spans, markers: Walk::headers(file, 0) }
    }

    pub(crate) fn next_part(&mut self) -> Result<Option<Part>, FileError> {
        Ok(match self.spans.next_span().map_err(|e| self.markers.file().error(e))? {
            Some(Span::Batch(head)) => Some(Part::Batch(self.markers.describe(&head)?)),
            Some(Span::Corrupt(range)) => Some(Part::Corrupt(range)),
            None => None,
        })
    }
}

/// Returns the markers that `range` is known to have held, in order. It ends before offset `end`.
///
/// Without them, a transaction would take the outcome of its producer's next one. `indexed` is the
/// segment's existing transaction index.
pub(crate) fn lost_markers(
    file: &LogFile,
    (range, end): (&CorruptRange, Offset),
    indexed: &[AbortedTxn],
    state: &ProducerState,
) -> Result<Vec<ProducerBatch>, FileError> {
    let first = range.first_offset;
    let aborts = indexed.iter().filter(|txn| (first..end).contains(&txn.last_offset));
    let mut markers: Vec<_> = aborts.map(|txn| (txn.producer_id, txn.last_offset, true)).collect();
    let mut bytes = [0; MARKER_BYTES];
    if markers.iter().all(|(_, offset, _)| *offset != first)
        && file.read_at(&mut bytes, range.start.get())? == MARKER_BYTES
        && let Some((producer, is_abort)) = decipher_marker(bytes, state)
    {
        markers.insert(0, (producer, first, is_abort));
    }
    Ok(markers.into_iter().filter_map(|marker| marker_batch(marker, state)).collect())
}

/// Returns the producer of a marker with one corrupt field, and whether the marker is an abort.
fn decipher_marker(bytes: [u8; MARKER_BYTES], state: &ProducerState) -> Option<(ProducerId, bool)> {
    let open = || state.ongoing_transactions().map(|txn| txn.producer_id);
    let with = |producer: ProducerId, is_abort: bool| {
        let mut bytes = bytes;
        bytes[43..51].copy_from_slice(&producer.get().to_be_bytes());
        bytes[TYPE_AT] = u8::from(!is_abort);
        bytes
    };
    let candidates = || open().flat_map(|producer| [(producer, true), (producer, false)]);
    // The CRC confirms the two fields if they are the only corrupt ones that it covers.
    let confirmed = candidates().find(|(producer, is_abort)| {
        crc32c(&with(*producer, *is_abort)[21..]).to_be_bytes() == bytes[17..21]
    });
    // Otherwise the corruption is elsewhere, so the stored fields count if the rest looks right.
    let is_control = BatchHeader::parse(&bytes, Position::new(0)).is_ok_and(|header| {
        header.size_bytes() == 78
            && (header.attributes().is_control() || header.base_sequence().is_none())
    });
    // A zeroed end would read as an abort. The length of the marker's value rules that out.
    let has_record = bytes[TYPE_AT..] != [0; 9];
    let mut stored = candidates().filter(|_| is_control && has_record);
    confirmed.or_else(|| stored.find(|(producer, is_abort)| with(*producer, *is_abort) == bytes))
}

fn marker_batch(
    (producer_id, offset, is_abort): (ProducerId, Offset, bool),
    state: &ProducerState,
) -> Option<ProducerBatch> {
    let entry = state.producer(producer_id)?;
    let timestamp: Timestamp = entry.last_timestamp;
    let marker = TxnMarker::new(is_abort, entry.coordinator_epoch.unwrap_or(0), timestamp);
    Some(ProducerBatch {
        producer_id,
        producer_epoch: entry.producer_epoch,
        base_sequence: Sequence::new(-1),
        last_sequence: Sequence::new(-1),
        base_offset: offset,
        last_offset: offset,
        max_timestamp: timestamp,
        is_transactional: true,
        content: BatchContent::Marker(marker),
        place: None,
    })
}
