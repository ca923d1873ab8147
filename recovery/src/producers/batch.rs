//! The batch fields that affect producer state.

use alluvium_record_format::{
    Batch, BatchHeader, ControlRecord, CorruptKind, Corruption, Offset, Position, ProducerEpoch,
    ProducerId, Sequence, Timestamp, TxnOutcome,
};

use crate::BatchMetadata;

/// The source of an append, which determines how it is validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AppendOrigin {
    /// A producer writing to the leader. All checks apply.
    Client,
    /// The transaction or group coordinator. Sequence numbers are not checked.
    Coordinator,
    /// The metadata log's leader. Sequence numbers are not checked.
    RaftLeader,
    /// A follower's fetch or a log replay. Sequence numbers and epochs are accepted as they are.
    Replication,
}

/// The fields of a batch that affect producer state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerBatch {
    /// The producer.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the first record, or -1.
    pub base_sequence: Sequence,
    /// The sequence number of the last record, or -1.
    pub last_sequence: Sequence,
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// The largest timestamp, -1 for none.
    pub max_timestamp: Timestamp,
    /// Whether the batch is part of a transaction.
    pub is_transactional: bool,
    /// Whether the batch holds data or a transaction marker.
    pub content: BatchContent,
    /// The location of the batch in the log, if known.
    pub place: Option<BatchPlace>,
}

impl ProducerBatch {
    /// Extracts the fields from a batch. Returns `None` if it has no producer ID.
    ///
    /// # Errors
    ///
    /// Fails if a control batch's first record is corrupt or is not a transaction marker.
    pub fn read(batch: &Batch<'_>) -> Result<Option<Self>, Corruption> {
        let header = batch.header();
        if header.producer_id().is_none() {
            return Ok(None);
        }
        let content = if !header.attributes().is_control() {
            BatchContent::Data
        } else if let Some(marker) = read_marker(batch)? {
            BatchContent::Marker(marker)
        } else {
            BatchContent::EmptyControl
        };
        Ok(Self::from_header(header, content))
    }

    /// Extracts the fields from a header. Returns `None` if it has no producer ID.
    #[must_use]
    pub fn from_header(header: &BatchHeader, content: BatchContent) -> Option<Self> {
        let none = Sequence::new(-1);
        Some(Self {
            producer_id: header.producer_id()?,
            producer_epoch: header.producer_epoch(),
            base_sequence: header.base_sequence().unwrap_or(none),
            last_sequence: header.last_sequence().unwrap_or(none),
            base_offset: header.base_offset(),
            last_offset: header.last_offset(),
            max_timestamp: Timestamp::new(header.max_timestamp_raw()),
            is_transactional: header.attributes().is_transactional(),
            content,
            place: None,
        })
    }

    /// Returns the metadata kept for duplicate detection.
    pub(super) fn metadata(&self) -> BatchMetadata {
        let delta = self.last_offset.get().saturating_sub(self.base_offset.get());
        BatchMetadata {
            last_sequence: self.last_sequence,
            last_offset: self.last_offset,
            offset_delta: i32::try_from(delta).unwrap_or(i32::MAX),
            timestamp: self.max_timestamp,
        }
    }

    /// Sets the location of the batch.
    #[must_use]
    pub const fn at(self, place: BatchPlace) -> Self {
        Self { place: Some(place), ..self }
    }
}

/// Reads a control batch's transaction marker. Returns `None` if compaction removed it.
fn read_marker(batch: &Batch<'_>) -> Result<Option<TxnMarker>, Corruption> {
    let at = batch.payload_position();
    let Some(record) = batch.records()?.next().transpose()? else { return Ok(None) };
    let control = ControlRecord::parse(record.key(), record.value()).map_err(|e| e.at(at))?;
    let ControlRecord::EndTxn(marker) = control else {
        return Err(CorruptKind::ControlRecord.at(at));
    };
    let is_abort = marker.outcome == TxnOutcome::Abort;
    let timestamp = record.timestamp().unwrap_or(Timestamp::new(-1));
    Ok(Some(TxnMarker::new(is_abort, marker.coordinator_epoch, timestamp)))
}

/// The kind of content in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BatchContent {
    /// Data records.
    Data,
    /// A transaction marker.
    Marker(TxnMarker),
    /// A control batch that compaction has emptied. It does not affect producer state.
    EmptyControl,
}

/// A commit or abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnMarker {
    /// Whether the transaction was aborted, not committed.
    pub is_abort: bool,
    /// The epoch of the coordinator that wrote the marker.
    pub coordinator_epoch: i32,
    /// The timestamp of the control record, or -1.
    pub timestamp: Timestamp,
}

impl TxnMarker {
    /// Creates a marker.
    #[must_use]
    pub const fn new(is_abort: bool, coordinator_epoch: i32, timestamp: Timestamp) -> Self {
        Self { is_abort, coordinator_epoch, timestamp }
    }
}

/// The segment and position of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchPlace {
    /// The base offset of the segment.
    pub segment_base_offset: Offset,
    /// The first byte of the batch in the segment's log file.
    pub position: Position,
}

impl BatchPlace {
    /// Creates a location.
    #[must_use]
    pub const fn new(segment_base_offset: Offset, position: Position) -> Self {
        Self { segment_base_offset, position }
    }
}
