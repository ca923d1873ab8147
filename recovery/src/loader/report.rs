//! The findings and changes of a load.

use std::fmt;
use std::ops::Range;

use alluvium_record_format::{Corruption, LeaderEpoch, Offset};
use alluvium_segment::SegmentFileName;

use super::{Change, Step};
use crate::{Damage, QuarantinedFile};

/// The findings and changes of a load or plan.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct LoadReport {
    /// The changes, in order.
    pub steps: Vec<Step>,
    /// The segments that were scanned, in order.
    pub recovered: Vec<RecoveredSegment>,
    /// The problems that an operator should know about.
    pub warnings: Vec<Warning>,
}

impl LoadReport {
    /// Returns the quarantine files that hold the valid batches that this load removes.
    pub fn quarantined(&self) -> impl Iterator<Item = QuarantinedFile> {
        self.steps.iter().filter_map(|step| match step.change {
            Change::Quarantine { into, .. } => Some(into),
            _ => None,
        })
    }

    /// Returns the offset ranges of the log whose records are corrupt or missing.
    pub fn unreadable(&self) -> impl Iterator<Item = Range<Offset>> {
        self.warnings.iter().filter_map(|warning| match warning {
            Warning::UnreadableOffsets { from, to } => Some(*from..*to),
            _ => None,
        })
    }

    /// Logs and records a warning once. Several passes may find the same problem.
    pub(super) fn warn(&mut self, warning: Warning) {
        if !self.warnings.contains(&warning) {
            tracing::warn!("{warning}");
            self.warnings.push(warning);
        }
    }

    /// Returns the number of bytes truncated from scanned segments. Segments that were removed
    /// entirely are not counted.
    #[must_use]
    pub fn cut_bytes(&self) -> u64 {
        let cut =
            |segment: &RecoveredSegment| segment.file_bytes.saturating_sub(segment.kept_bytes);
        self.recovered.iter().map(cut).fold(0, u64::saturating_add)
    }

    /// Returns the total size of the scanned segments.
    #[must_use]
    pub fn scanned_bytes(&self) -> u64 {
        self.recovered.iter().map(|segment| segment.file_bytes).fold(0, u64::saturating_add)
    }
}

/// One segment that was scanned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RecoveredSegment {
    /// The base offset of the segment.
    pub base_offset: Offset,
    /// The log file size before recovery, without preallocated space.
    pub file_bytes: u64,
    /// The log file size after recovery.
    pub kept_bytes: u64,
    /// The bytes below the resume point, which were not scanned.
    pub skipped_bytes: u64,
    /// The number of scanned batches that were accepted.
    pub batch_count: u64,
    /// The offset after the last accepted batch.
    pub next_offset: Offset,
    /// The first corruption found.
    pub damage: Option<Corruption>,
    /// Whether a scanned batch skips offsets.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub has_gap: bool,
}

/// A problem found during a load.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum Warning {
    /// An unrecognized file or directory, which is ignored.
    ForeignName(String),
    /// A flushed segment is corrupt. It is left unchanged, so readers will encounter the
    /// corruption.
    #[non_exhaustive]
    DamageKept {
        /// The base offset of the segment.
        base_offset: Offset,
        /// The first corruption.
        damage: Corruption,
    },
    /// A sealed segment ends after the last segment and therefore sets the log end offset. This
    /// indicates a stray or misnamed file.
    #[non_exhaustive]
    Overlap {
        /// The base offset of the segment.
        base_offset: Offset,
        /// The offset after its last record.
        reaches: Offset,
        /// The offset after the last record of the last segment.
        end: Offset,
    },
    /// A segment overlaps the next one, which hides the overlapping records from readers. This
    /// indicates a stray or misnamed file. Only scanned segments and the last few are checked.
    #[non_exhaustive]
    Covered {
        /// The base offset of the segment.
        base_offset: Offset,
        /// The offset after its last record.
        reaches: Offset,
        /// The base offset of the next segment.
        next: Offset,
    },
    /// The leader epoch checkpoint was corrupt and was rebuilt from the log.
    EpochsRebuilt(Damage),
    /// A batch that a leader would have rejected. Producer state skips it.
    #[non_exhaustive]
    ProducerBatch {
        /// The offset of the batch.
        offset: Offset,
        /// The reason for the rejection.
        error: crate::ProducerError,
    },
    /// A `.log.swap` file failed validation and replaced nothing.
    #[non_exhaustive]
    InvalidSwap {
        /// The base offset in the file name.
        base_offset: Offset,
        /// The check that failed.
        fault: SwapFault,
    },
    /// A batch's leader epoch contradicts its neighbours. The batch is kept and its epoch is
    /// ignored. Only the first such batch of a segment is reported.
    #[non_exhaustive]
    LeaderEpochMismatch {
        /// The base offset of the batch.
        offset: Offset,
        /// The epoch in its header.
        epoch: LeaderEpoch,
    },
    /// The leader epoch checkpoint was missing or contradicted the log, and was rebuilt.
    EpochCheckpointRebuilt,
    /// The leader epoch checkpoint omits the epoch of the batch at this offset. Kafka can write
    /// such a checkpoint, so it is kept.
    EpochCheckpointMismatch(Offset),
    /// The log's last batch follows the only gap in its segment. Its base offset is corrupt, unless
    /// a follower copied it from a compacted log. The batch is kept.
    #[non_exhaustive]
    OffsetGap {
        /// The offset after the previous batch.
        expected: Offset,
        /// The base offset of the batch.
        found: Offset,
    },
    /// The checkpointed recovery point is past the log end: it is wrong, or flushed data is gone.
    #[non_exhaustive]
    RecoveryPointPastEnd {
        /// The checkpointed recovery point.
        recovery_point: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The checkpointed log start offset is past the log end. The segments are quarantined.
    #[non_exhaustive]
    LogStartPastEnd {
        /// The checkpointed log start offset.
        log_start_offset: Offset,
        /// The end offset of the segments on disk.
        end: Offset,
    },
    /// `partition.metadata` is corrupt. It is left unchanged.
    PartitionMetadataCorrupt(Damage),
    /// The records at these offsets are corrupt or missing. The log continues after them; see
    /// [`Copies::Sole`](crate::Copies::Sole).
    #[non_exhaustive]
    UnreadableOffsets {
        /// The first unreadable offset.
        from: Offset,
        /// The offset at which a consumer can resume.
        to: Offset,
    },
    /// A transaction was open before a corrupt range that may have held its commit marker. It
    /// remains open until its producer's next marker.
    #[non_exhaustive]
    TransactionInDoubt {
        /// The first offset of the transaction.
        first_offset: Offset,
    },
    /// The disk is full, so these indexes and producer snapshots were not written.
    WritesDeferred(Vec<SegmentFileName>),
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignName(name) => write!(f, "ignored unrecognized file {name}"),
            Self::DamageKept { base_offset, damage } => {
                write!(f, "segment {base_offset} is corrupt and was left unchanged: {damage}")
            }
            Self::Overlap { base_offset, reaches, end } => write!(
                f,
                "segment {base_offset} ends at offset {reaches}, past the end of the last segment \
                 ({end}); the log end offset is {reaches}"
            ),
            Self::Covered { base_offset, reaches, next } => write!(
                f,
                "segment {base_offset} ends at offset {reaches} and overlaps segment {next}"
            ),
            Self::EpochsRebuilt(damage) => {
                write!(f, "leader-epoch-checkpoint is corrupt ({damage}); rebuilt from the log")
            }
            Self::ProducerBatch { offset, error } => {
                write!(f, "producer state skips the batch at offset {offset}: {error}")
            }
            Self::InvalidSwap { base_offset, fault } => {
                write!(f, "rejected {:020}.log.swap: {fault}", base_offset.get())
            }
            Self::LeaderEpochMismatch { offset, epoch } => write!(
                f,
                "leader epoch {epoch} of the batch at offset {offset} contradicts its neighbours"
            ),
            Self::EpochCheckpointRebuilt => f.write_str(
                "leader-epoch-checkpoint is missing or contradicts the log; rebuilt from the log",
            ),
            Self::EpochCheckpointMismatch(offset) => write!(
                f,
                "leader-epoch-checkpoint omits the epoch of the batch at offset {offset}; the \
                 file was kept"
            ),
            Self::OffsetGap { expected, found } => write!(
                f,
                "the last batch starts at offset {found} instead of {expected}; unless the topic \
                 is compacted, its base offset is corrupt"
            ),
            Self::RecoveryPointPastEnd { recovery_point, end } => write!(
                f,
                "recovery point {recovery_point} is past the log end offset {end}; flushed \
                 records are missing or the checkpoint is wrong"
            ),
            Self::LogStartPastEnd { log_start_offset, end } => write!(
                f,
                "log start offset {log_start_offset} is past the log end offset {end}; the log \
                 restarts empty and its records are quarantined"
            ),
            Self::UnreadableOffsets { from, to } => write!(
                f,
                "offsets {from}..{to} are corrupt or missing; resume reading at {to}, or run \
                 `alluvium salvage`"
            ),
            Self::TransactionInDoubt { first_offset } => write!(
                f,
                "the marker of the transaction at offset {first_offset} may be in a corrupt range"
            ),
            Self::WritesDeferred(files) => {
                write!(f, "the disk is full; postponed writing {} derived files", files.len())
            }
            Self::PartitionMetadataCorrupt(damage) => write!(
                f,
                "partition.metadata is corrupt ({damage}); copy it from another partition or \
                 replica of the topic"
            ),
        }
    }
}

/// The reason that a `.log.swap` file was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum SwapFault {
    /// A batch is torn, fails its CRC or is out of order.
    #[error("{0}")]
    Corrupt(Corruption),
    /// The file is empty or ends early, and cannot be the output of a compaction.
    #[error("the file is empty or incomplete")]
    Incomplete,
    /// The batches do not come from the segments that the file would replace.
    #[error("its batches do not match the segments that it would replace")]
    Mismatch,
}
