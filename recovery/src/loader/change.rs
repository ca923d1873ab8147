//! The file changes that a load makes, and their reasons.

use std::fmt;

use alluvium_record_format::{Corruption, Offset};
use alluvium_segment::SegmentFileName;

use crate::QuarantinedFile;

/// One change to a partition directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum Change {
    /// Deletes a file.
    Remove(SegmentFileName),
    /// Removes the `.swap` suffix, replacing any file with the final name.
    Restore(SegmentFileName),
    /// Adds the `.deleted` suffix. The caller deletes the file after `file.delete.delay.ms`.
    MarkDeleted(SegmentFileName),
    /// Truncates a file.
    #[non_exhaustive]
    Cut {
        /// The file.
        file: SegmentFileName,
        /// The size before truncation.
        from_bytes: u64,
        /// The size after truncation.
        to_bytes: u64,
    },
    /// Creates or replaces a file.
    #[non_exhaustive]
    Write {
        /// The file.
        file: SegmentFileName,
        /// The size of the new content.
        bytes: u64,
    },
    /// Splits a segment whose offsets overflow. Its old files are renamed to `.deleted`.
    #[non_exhaustive]
    Split {
        /// The base offset of the segment.
        base: Offset,
        /// The base offsets of the new segments.
        into: Vec<Offset>,
    },
    /// Durably clears the leader epoch checkpoint.
    ClearEpochs,
    /// Fsyncs the directory.
    SyncNames,
    /// Saves bytes that contain valid batches in a quarantine file.
    #[non_exhaustive]
    Quarantine {
        /// The log file that holds the bytes.
        file: SegmentFileName,
        /// The quarantine file.
        into: QuarantinedFile,
        /// Whether the end of the file is copied before a truncation. Otherwise it is renamed.
        is_copy: bool,
    },
    /// Fsyncs the segment at this base offset and creates its corruption marker, so that every
    /// later load scans and reports it.
    MarkCorrupt(Offset),
    /// Deletes the corruption marker of a segment that was deleted or repaired.
    UnmarkCorrupt(Offset),
    /// Durably deletes the stored [`DurableOffset`](crate::DurableOffset).
    RemoveDurableOffset,
    /// Durably deletes the stored [`ResumePoint`](crate::ResumePoint).
    RemoveResumePoint,
    /// Replaces the index entries that follow the resume point.
    #[non_exhaustive]
    WriteTail {
        /// The index.
        file: SegmentFileName,
        /// The number of bytes that stay.
        position: u64,
        /// The size of the new entries.
        bytes: u64,
    },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Remove(file) => write!(f, "remove {file}"),
            Self::Restore(file) => write!(f, "rename {file} to its final name"),
            Self::MarkDeleted(file) => write!(f, "rename {file} to {file}.deleted"),
            Self::Cut { file, from_bytes, to_bytes } => {
                write!(f, "truncate {file} from {from_bytes} to {to_bytes} bytes")
            }
            Self::Write { file, bytes } => write!(f, "write {file} ({bytes} bytes)"),
            Self::Split { base, into } => {
                write!(f, "split segment {base} into {} segments", into.len())
            }
            Self::Quarantine { file, into, is_copy: true } => {
                write!(f, "copy the last {} bytes of {file} to {}", into.bytes, into.name)
            }
            Self::Quarantine { file, into, .. } => write!(f, "rename {file} to {}", into.name),
            Self::MarkCorrupt(base) => write!(f, "mark segment {base} as corrupt"),
            Self::UnmarkCorrupt(base) => {
                write!(f, "remove the corruption marker of segment {base}")
            }
            Self::RemoveDurableOffset => f.write_str("remove the stored durable offset"),
            Self::RemoveResumePoint => f.write_str("remove the resume point"),
            Self::WriteTail { file, position, bytes } => {
                write!(f, "write {bytes} bytes at position {position} of {file}")
            }
            Self::ClearEpochs => f.write_str("clear the leader epoch checkpoint"),
            Self::SyncNames => f.write_str("fsync the directory"),
        }
    }
}

/// The reason for a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum Reason {
    /// The file is left over from an interrupted deletion, compaction or split.
    LeftOver,
    /// A `.swap` file replaces older segments.
    Swap,
    /// The index has no log file.
    Orphan,
    /// An index of the segment is missing.
    IndexMissing,
    /// An index does not match the log, is padded, or ends in a partial entry.
    IndexDamaged,
    /// The transaction index cannot be read.
    TransactionIndexDamaged,
    /// The segment was not flushed before shutdown.
    Unflushed,
    /// The log file has a corrupt or torn batch.
    Damage(Corruption),
    /// A batch repeats earlier offsets, so the log is truncated before it. Kafka empties the
    /// segment if the batch is due an index entry, and otherwise lowers the log end offset.
    #[non_exhaustive]
    OutOfOrder {
        /// The largest offset before the batch.
        last: Offset,
        /// The last offset of the batch.
        found: Offset,
    },
    /// An earlier segment was truncated at this offset. Keeping this one would leave a gap.
    AfterCut(Offset),
    /// The offset is more than `i32::MAX` above the segment's base offset.
    OffsetOverflow(Offset),
    /// The log start offset is beyond the end of the log.
    LogStartBeyondEnd,
    /// The log needs at least one segment.
    NoSegment,
    /// The producer snapshot is stale or corrupt.
    Snapshot(&'static str),
    /// The producer snapshot at this offset is missing or out of date.
    ProducerState,
    /// Earlier changes must be durable before the next ones.
    Order,
    /// A `.swap` file failed validation.
    InvalidSwap,
    /// The caller asked for all indexes to be rebuilt.
    Requested,
    /// Synced records are corrupt or missing, and the log continues after them.
    CorruptionKept,
    /// A truncation has left the log end offset after a valid gap.
    ValidGap,
    /// The end of the log file holds no records, as with preallocated space.
    Excess,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeftOver => f.write_str("left over from an interrupted operation"),
            Self::Swap => f.write_str("a segment replacement was interrupted"),
            Self::Orphan => f.write_str("the index has no log file"),
            Self::IndexMissing => f.write_str("an index is missing"),
            Self::IndexDamaged => f.write_str("an index does not match the log"),
            Self::TransactionIndexDamaged => f.write_str("the transaction index is corrupt"),
            Self::Unflushed => f.write_str("the segment was not flushed before shutdown"),
            Self::Damage(damage) => write!(f, "the segment is corrupt at {damage}"),
            Self::OutOfOrder { last, found } => {
                write!(f, "a batch that ends at offset {found} follows offset {last}")
            }
            Self::AfterCut(offset) => write!(f, "the log was truncated at offset {offset}"),
            Self::OffsetOverflow(offset) => {
                write!(f, "offset {offset} overflows the segment")
            }
            Self::LogStartBeyondEnd => f.write_str("the log start offset is past the log end"),
            Self::NoSegment => f.write_str("the log has no segment"),
            Self::Snapshot(why) => f.write_str(why),
            Self::ProducerState => f.write_str("the producer snapshot is out of date"),
            Self::InvalidSwap => f.write_str("a .swap file failed validation"),
            Self::Requested => f.write_str("an index rebuild was requested"),
            Self::CorruptionKept => f.write_str("synced records are corrupt or missing"),
            Self::ValidGap => f.write_str("the log ends after a valid gap"),
            Self::Excess => f.write_str("the space after the last batch is unused"),
            Self::Order => f.write_str("earlier changes must be durable first"),
        }
    }
}

/// A change with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Step {
    /// The change.
    pub change: Change,
    /// The reason for it.
    pub reason: Reason,
}

impl Step {
    pub(super) const fn new(change: Change, reason: Reason) -> Self {
        Self { change, reason }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.change, self.reason)
    }
}
