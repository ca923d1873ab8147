//! Header-level validation of an append: framing, CRC and offset order.
//!
//! Source: `UnifiedLog.analyzeAndValidateRecords` in Kafka.

use alluvium_record_format::{Codec, Entry, LeaderEpoch, LegacyEntry, Offset, Position, Prefix};

use super::{AppendOrigin, InvalidBatch, ValidationError};

/// A summary of the validated batches of an append.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Analysis {
    /// Total size of the accepted batches. The rest of the buffer is ignored.
    pub valid_bytes: usize,
    /// Number of accepted batches.
    pub batch_count: usize,
    /// Base offset of the first batch. `None` if there is no batch, or for a producer's magic 0
    /// and 1 messages, where finding it may require decompression.
    pub first_offset: Option<Offset>,
    /// The last offset of the first batch.
    pub last_offset_of_first: Offset,
    /// The last offset of the last batch.
    pub last_offset: Offset,
    /// The largest timestamp in the batch headers, or -1.
    pub max_timestamp: i64,
    /// The codec of the last compressed batch.
    pub source: Codec,
    /// The magic of the first batch.
    pub first_magic: i8,
}

/// Validates batches whose offsets the leader will assign.
pub(super) fn analyze_produced(
    buffer: &[u8],
    origin: AppendOrigin,
    max_message_bytes: u32,
) -> Result<Analysis, ValidationError> {
    let mut analysis = Analysis::empty();
    while let Some(entry) = next_entry(buffer, analysis.valid_bytes)? {
        let position = Position::saturating_from_len(analysis.valid_bytes);
        if let Entry::Batch(batch) = &entry
            && origin == AppendOrigin::Client
            && batch.header().base_offset() != Offset::new(0)
        {
            let found = batch.header().base_offset().get();
            let reason = InvalidBatch::BaseOffset { found };
            return Err(ValidationError::Batch { position, reason });
        }
        check_batch_size(entry.bytes().len(), position, max_message_bytes)?;
        analysis.add(&entry)?;
    }
    Ok(analysis)
}

/// Validates batches that already have offsets, appended by a follower or a Raft leader.
///
/// A follower stops before the first batch with an epoch above `leader_epoch`, and before a magic 0
/// or 1 message that follows a v2 batch, which needs a new segment. It ignores
/// `max_message_bytes`, because it must accept whatever its leader accepted. A Raft leader's
/// batches must have exactly `leader_epoch` and respect the size limit.
///
/// # Errors
///
/// Returns the first batch that is corrupt, too large or out of order.
pub fn analyze_replicated(
    buffer: &[u8],
    leader_epoch: LeaderEpoch,
    origin: AppendOrigin,
    max_message_bytes: u32,
) -> Result<Analysis, ValidationError> {
    let is_raft = origin == AppendOrigin::RaftLeader;
    let mut analysis = Analysis::empty();
    let mut previous = Offset::new(-1);
    let (mut out_of_order, mut has_batch) = (None, false);
    while let Some(entry) = next_entry(buffer, analysis.valid_bytes)? {
        let position = Position::saturating_from_len(analysis.valid_bytes);
        let found = epoch_of(&entry);
        if is_raft && found != leader_epoch.get() {
            return Err(InvalidBatch::LeaderEpoch { found, expected: leader_epoch }.at(position));
        }
        if found > leader_epoch.get() || (has_batch && entry.magic() < 2) {
            break;
        }
        has_batch = entry.magic() >= 2;
        if is_raft {
            check_batch_size(entry.bytes().len(), position, max_message_bytes)?;
        }
        analysis.add(&entry)?;
        if found < -1 {
            return Err(InvalidBatch::NegativeEpoch { found }.at(position));
        }
        if analysis.first_offset.is_none() {
            let first = entry.first_offset();
            analysis.first_offset =
                Some(first.map_err(|source| ValidationError::Corrupt { source })?);
        }
        if analysis.last_offset <= previous {
            let offset = analysis.last_offset;
            out_of_order.get_or_insert(ValidationError::OffsetsOutOfOrder { previous, offset });
        }
        previous = analysis.last_offset;
    }
    out_of_order.map_or(Ok(analysis), Err)
}

/// Checks that the buffer ends with a complete batch, or is empty. Reads only the length fields.
///
/// # Errors
///
/// Returns `Corrupt` at the first bytes that are not a complete batch.
pub fn require_complete(buffer: &[u8]) -> Result<(), ValidationError> {
    let mut at = 0;
    while let Some(rest) = buffer.get(at..).filter(|it| !it.is_empty()) {
        let entry = Entry::parse(rest, Position::saturating_from_len(at));
        at += entry.map_err(|source| ValidationError::Corrupt { source })?.bytes().len();
    }
    Ok(())
}

impl Analysis {
    /// Fails if the batches start with a magic 0 or 1 message.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidBatch::OldFormat`].
    pub const fn require_v2(&self) -> Result<(), ValidationError> {
        match self.first_magic {
            magic @ ..2 => Err(InvalidBatch::OldFormat { magic }.at(Position::new(0))),
            _ => Ok(()),
        }
    }

    const fn empty() -> Self {
        Self {
            valid_bytes: 0,
            batch_count: 0,
            first_offset: None,
            last_offset_of_first: Offset::new(-1),
            last_offset: Offset::new(-1),
            max_timestamp: -1,
            source: Codec::None,
            first_magic: 2,
        }
    }

    /// Verifies an entry's CRC and adds it to the summary.
    fn add(&mut self, entry: &Entry<'_>) -> Result<(), ValidationError> {
        let info = match entry {
            Entry::Batch(batch) => {
                batch.verify_crc().map_err(|source| ValidationError::Corrupt { source })?;
                let header = batch.header();
                let Some(codec) = header.attributes().codec() else {
                    return Err(unknown_codec(batch.position()));
                };
                EntryInfo {
                    first_offset: Some(header.base_offset()),
                    last_offset: header.last_offset(),
                    max_timestamp: header.max_timestamp_raw(),
                    codec,
                    magic: 2,
                }
            }
            Entry::Legacy(entry) => EntryInfo::of_legacy(entry)?,
            _ => return Ok(()),
        };
        if self.batch_count == 0 {
            self.first_offset = info.first_offset;
            self.last_offset_of_first = info.last_offset;
            self.first_magic = info.magic;
        }
        self.batch_count += 1;
        self.valid_bytes += entry.bytes().len();
        self.last_offset = info.last_offset;
        self.max_timestamp = self.max_timestamp.max(info.max_timestamp);
        if info.codec != Codec::None {
            self.source = info.codec;
        }
        Ok(())
    }
}

/// Returns the leader epoch of an entry, or -1 if it has none.
fn epoch_of(entry: &Entry<'_>) -> i32 {
    match entry {
        Entry::Batch(batch) => batch.header().leader_epoch_raw(),
        _ => -1,
    }
}

fn unknown_codec(position: Position) -> ValidationError {
    InvalidBatch::UnknownCodec.at(position)
}

struct EntryInfo {
    first_offset: Option<Offset>,
    last_offset: Offset,
    max_timestamp: i64,
    codec: Codec,
    magic: i8,
}

impl EntryInfo {
    fn of_legacy(entry: &LegacyEntry<'_>) -> Result<Self, ValidationError> {
        entry.verify_crc().map_err(|source| ValidationError::Corrupt { source })?;
        let Some(codec) = entry.codec() else { return Err(unknown_codec(entry.position())) };
        Ok(Self {
            first_offset: None,
            last_offset: entry.offset(),
            max_timestamp: entry.timestamp_raw(),
            codec,
            magic: entry.magic(),
        })
    }
}

/// Returns the entry at byte `at`, or `None` if no complete entry remains.
///
/// A truncated last batch is not an error, because a fetch response can end at any byte.
///
/// Source: `ByteBufferLogInputStream` in Kafka.
pub(super) fn next_entry(buffer: &[u8], at: usize) -> Result<Option<Entry<'_>>, ValidationError> {
    let rest = buffer.get(at..).unwrap_or_default();
    let position = Position::saturating_from_len(at);
    let Some(length) = rest.get(8..12).and_then(|bytes| bytes.try_into().ok()) else {
        return Ok(None);
    };
    let corrupt = |source| ValidationError::Corrupt { source };
    let length = i32::from_be_bytes(length);
    if length < Prefix::MIN_LENGTH {
        return Prefix::parse(rest, position).map(|_| None).map_err(corrupt);
    }
    if rest.len() < Prefix::LEN {
        return Ok(None);
    }
    if !matches!(rest[MAGIC_AT], 0..=2) {
        return Prefix::parse(rest, position).map(|_| None).map_err(corrupt);
    }
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    match rest.get(..length.saturating_add(Prefix::OVERHEAD)) {
        Some(bytes) => Entry::parse(bytes, position).map(Some).map_err(corrupt),
        None => Ok(None),
    }
}

/// Checks the size of a batch against `max.message.bytes`. `position` is used in the error.
///
/// # Errors
///
/// Returns [`ValidationError::BatchTooLarge`].
pub fn check_batch_size(
    size_bytes: usize,
    position: Position,
    max_bytes: u32,
) -> Result<(), ValidationError> {
    let size_bytes = u64::try_from(size_bytes).unwrap_or(u64::MAX);
    if size_bytes > u64::from(max_bytes) {
        return Err(ValidationError::BatchTooLarge { position, size_bytes, max_bytes });
    }
    Ok(())
}

/// Position of the magic byte in every entry format.
const MAGIC_AT: usize = 16;
