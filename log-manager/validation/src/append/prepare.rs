//! Validates a leader append and sets every header field except the offset.
//!
//! This work does not need the log's writer lock. Only [`Prepared::assign`] runs under it.
//!
//! Source: `LogValidator` in Kafka.

use alluvium_node::{CompressionType, LogConfig};
use alluvium_record_format::{
    Batch, BatchHeader, BatchMut, Codec, LeaderEpoch, Offset, Position, Sequence, Timestamp,
    TimestampType,
};

use super::analysis::{Analysis, analyze_produced};
use super::check::{Checked, RecordValidator};
use super::rebuild::rebuild;
use super::records::{for_each_checked, summary_of};
use super::{AppendOrigin, InvalidBatch, ValidationError};

/// The origin, leader epoch and time of an append, for [`Prepared::check`].
#[derive(Clone, Copy, Debug)]
pub struct LeaderAppend {
    pub(super) origin: AppendOrigin,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) now: Timestamp,
}

impl LeaderAppend {
    /// Describes a client's append to the leader of `leader_epoch`.
    ///
    /// `now` is the leader's time. Record timestamps are validated against it, or replaced by it if
    /// the topic uses `LogAppendTime`.
    #[must_use]
    pub const fn new(leader_epoch: LeaderEpoch, now: Timestamp) -> Self {
        Self { origin: AppendOrigin::Client, leader_epoch, now }
    }

    /// Sets the origin. The default is [`AppendOrigin::Client`].
    #[must_use]
    pub const fn origin(mut self, origin: AppendOrigin) -> Self {
        self.origin = origin;
        self
    }
}

/// A validated batch that only needs an offset before it can be appended.
#[derive(Debug)]
#[doc(alias = "LogValidator")]
pub struct Prepared<'a> {
    bytes: Bytes<'a>,
    offset_count: u32,
    max_timestamp: i64,
    append_time: Option<Timestamp>,
}

#[derive(Debug)]
enum Bytes<'a> {
    /// The caller's buffer, edited in place, and its original header. No other byte is edited.
    Sent(&'a mut [u8], [u8; BatchHeader::LEN]),
    /// A new batch: recompressed, or converted from an old format.
    Built(Vec<u8>),
}

impl Bytes<'_> {
    fn as_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Sent(bytes, _) => bytes,
            Self::Built(bytes) => bytes,
        }
    }
}

impl<'a> Prepared<'a> {
    /// Validates a batch from a client or coordinator and prepares it for the log.
    ///
    /// Returns `None` if the buffer contains no complete batch.
    ///
    /// A magic 2 batch that keeps its codec is edited in place to set the leader epoch, maximum
    /// timestamp and timestamp type. Any other batch is rebuilt with consecutive offsets. Unlike
    /// Kafka, this rejects an uncompressed client batch that is not rebuilt and has non-consecutive
    /// offsets.
    ///
    /// The data is read twice, for the CRC and for the records. A batch that stays uncompressed
    /// causes no allocation.
    ///
    /// # Errors
    ///
    /// Returns the first violation found. `buffer` is then unchanged.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_node::LogConfig;
    /// # use alluvium_validation::{LeaderAppend, Prepared};
    /// # use alluvium_record_format::{
    /// #     BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp,
    /// # };
    /// let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    /// builder.append(&SimpleRecord::new().value(b"v").timestamp(Timestamp::new(1_000)))?;
    /// let mut sent = builder.finish()?.to_vec();
    ///
    /// let append = LeaderAppend::new(LeaderEpoch::new(3), Timestamp::new(1_005));
    /// let prepared = Prepared::check(&mut sent, &LogConfig::default(), append)?;
    /// let mut prepared = prepared.expect("one whole batch");
    /// let batch = prepared.assign(Offset::new(40))?;
    /// assert_eq!(batch.header().base_offset(), Offset::new(40));
    /// batch.verify_crc()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn check(
        buffer: &'a mut [u8],
        config: &LogConfig,
        append: LeaderAppend,
    ) -> Result<Option<Self>, ValidationError> {
        let analysis = analyze_produced(buffer, append.origin, config.max_message_bytes())?;
        if analysis.valid_bytes == 0 {
            return Ok(None);
        }
        let sent = buffer.split_at_mut(analysis.valid_bytes).0;
        if analysis.batch_count > 1 && (analysis.first_magic == 2 || analysis.source != Codec::None)
        {
            return Err(InvalidBatch::MoreThanOne.at(Position::default()));
        }
        let target = match config.compression_type() {
            CompressionType::Codec(codec) => codec,
            _ => analysis.source,
        };
        if keeps_bytes(sent, &analysis, target) {
            Self::in_place(sent, config, append).map(Some)
        } else {
            Self::rebuilt(sent, config, append, target).map(Some)
        }
    }

    /// Assigns offsets starting at `next_offset` and returns the batch, ready to be written.
    ///
    /// # Errors
    ///
    /// The batch has already been validated, so an error indicates a bug in this crate.
    pub fn assign(&mut self, next_offset: Offset) -> Result<Batch<'_>, ValidationError> {
        let last = next_offset.get().wrapping_add(i64::from(self.offset_count)).wrapping_sub(1);
        let bytes = self.bytes.as_mut();
        let corrupt = |source| ValidationError::Corrupt { source };
        BatchMut::parse(bytes, Position::default())
            .map_err(corrupt)?
            .set_last_offset(Offset::new(last));
        Batch::parse(bytes, Position::default()).map_err(corrupt)
    }

    /// Replaces the leader epoch, which the CRC does not cover.
    ///
    /// # Errors
    ///
    /// See [`assign`](Self::assign).
    pub fn set_leader_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), ValidationError> {
        let batch = BatchMut::parse(self.bytes.as_mut(), Position::default());
        batch.map_err(|source| ValidationError::Corrupt { source })?.set_leader_epoch(Some(epoch));
        Ok(())
    }

    /// Undoes the edits to the caller's buffer, so that a failed append can be retried with it.
    pub fn restore(self) {
        if let Bytes::Sent(bytes, header) = self.bytes {
            bytes.split_at_mut(BatchHeader::LEN).0.copy_from_slice(&header);
        }
    }

    /// Returns the number of offsets that the batch occupies.
    #[must_use]
    pub fn offset_count(&self) -> u32 {
        self.offset_count
    }

    /// Returns the maximum timestamp that will be stored in the log.
    #[must_use]
    pub fn max_timestamp(&self) -> Option<Timestamp> {
        (self.max_timestamp != -1).then_some(Timestamp::new(self.max_timestamp))
    }

    /// Returns the timestamp assigned to every record if the topic uses `LogAppendTime`.
    #[must_use]
    pub fn append_time(&self) -> Option<Timestamp> {
        self.append_time
    }

    fn in_place(
        bytes: &'a mut [u8],
        config: &LogConfig,
        append: LeaderAppend,
    ) -> Result<Self, ValidationError> {
        let position = Position::default();
        let batch = Batch::parse(bytes, position).map_err(ValidationError::from_corruption)?;
        check_batch(batch.header(), append.origin, position)?;
        let checked = check_records(&batch, config, append)?;
        let (kind, max, append_time) = stored_time(config, append, checked);
        let max_time = (max != -1).then_some(Timestamp::new(max));
        let mut header = [0; BatchHeader::LEN];
        header.copy_from_slice(bytes.split_at(BatchHeader::LEN).0);
        let mut batch =
            BatchMut::parse(bytes, position).map_err(ValidationError::from_corruption)?;
        batch.set_leader_epoch(Some(append.leader_epoch));
        batch.set_max_timestamp(kind, max_time);
        let bytes = Bytes::Sent(bytes, header);
        Ok(Self { bytes, offset_count: checked.count, max_timestamp: max, append_time })
    }

    fn rebuilt(
        sent: &[u8],
        config: &LogConfig,
        append: LeaderAppend,
        target: Codec,
    ) -> Result<Self, ValidationError> {
        let (built, checked) = rebuild(sent, config, append, target)?;
        super::check_batch_size(built.len(), Position::default(), config.max_message_bytes())?;
        let (_, max, append_time) = stored_time(config, append, checked);
        Ok(Self {
            bytes: Bytes::Built(built),
            offset_count: checked.count,
            max_timestamp: max,
            append_time,
        })
    }
}

impl LeaderAppend {
    pub(super) const fn is_client(self) -> bool {
        matches!(self.origin, AppendOrigin::Client)
    }
}

impl InvalidBatch {
    pub(super) const fn at(self, position: Position) -> ValidationError {
        ValidationError::Batch { position, reason: self }
    }
}

/// Returns `true` if the batch can be edited in place instead of rebuilt.
fn keeps_bytes(sent: &[u8], analysis: &Analysis, target: Codec) -> bool {
    if analysis.first_magic != 2 {
        return false;
    }
    let is_control = || {
        Batch::parse(sent, Position::default())
            .is_ok_and(|batch| batch.header().attributes().is_control())
    };
    analysis.source == target || (analysis.source == Codec::None && is_control())
}

/// Returns the timestamp type, maximum timestamp and append time to store.
fn stored_time(
    config: &LogConfig,
    append: LeaderAppend,
    checked: Checked,
) -> (TimestampType, i64, Option<Timestamp>) {
    match config.message_timestamp_type() {
        TimestampType::LogAppendTime => {
            (TimestampType::LogAppendTime, append.now.get(), Some(append.now))
        }
        kind => (kind, checked.max_timestamp, None),
    }
}

/// Validates every record of a batch that is edited in place.
fn check_records(
    batch: &Batch<'_>,
    config: &LogConfig,
    append: LeaderAppend,
) -> Result<Checked, ValidationError> {
    let header = batch.header();
    let mut check = RecordValidator::new(config, header.attributes().timestamp_type(), append.now);
    let base = header.base_offset().get();
    // Like Kafka, allow offset gaps in a coordinator's uncompressed batch.
    let dense = append.is_client() || header.attributes().codec() != Some(Codec::None);
    let limit = config.max_decompressed_message_bytes();
    if let Some(checked) = check.all(&summary_of(batch, limit)?) {
        return Ok(checked);
    }
    for_each_checked(batch, limit, |record| {
        let offset = dense.then(|| record.offset.get().wrapping_sub(base));
        let timestamp = record.timestamp.map_or(-1, Timestamp::get);
        check.record(record.key_bytes.is_some(), timestamp, offset);
    })?;
    check.finish(batch.position())
}

/// Validates the header of a client's batch.
pub(super) fn check_batch(
    header: &BatchHeader,
    origin: AppendOrigin,
    position: Position,
) -> Result<(), ValidationError> {
    if origin != AppendOrigin::Client {
        return Ok(());
    }
    let count = header.record_count();
    let span = i64::from(header.last_offset_delta()) + 1;
    if span <= 0 || count <= 0 || span != i64::from(count) {
        return Err(InvalidBatch::Count { count, span }.at(position));
    }
    if header.attributes().is_control() {
        return Err(InvalidBatch::ClientControl.at(position));
    }
    if header.producer_id().is_some() {
        match header.base_sequence() {
            Some(sequence) if sequence.get() >= 0 => {}
            other => {
                let found = other.map_or(-1, Sequence::get);
                return Err(InvalidBatch::NoSequence { found }.at(position));
            }
        }
    }
    Ok(())
}
