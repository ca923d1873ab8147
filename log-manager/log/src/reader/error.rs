//! Errors of the record reader.

use std::ops::Range;
use std::path::{Path, PathBuf};

use alluvium_node::NodeError;
use alluvium_record_format::{Corruption, Offset};
use alluvium_recovery::FileError;
use alluvium_segment::SegmentError;
use alluvium_validation::ErrorCode;

use super::{BatchMeta, after};
use crate::LogError;
use crate::read::MissingOffsets;

/// An error from a [`RecordReader`](crate::RecordReader).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The offset is outside the log. If it is below `start`, seek there to accept the loss.
    #[error("offset {offset} is {}", describe_range(*offset, *start))]
    OutOfRange {
        /// The reader's position.
        offset: Offset,
        /// The first offset that can be read.
        start: Offset,
    },
    /// Records that the reader has already passed were truncated.
    #[error(
        "the log was truncated below the read position {offset}; continue at an earlier offset"
    )]
    #[doc(alias = "LogTruncationException")]
    Truncated {
        /// The reader's position.
        offset: Offset,
    },
    /// Compaction has removed tombstones that the reader has not seen, so its copy of the table may
    /// hold deleted keys. See [`ReadOptions::skip_deletes`](crate::ReadOptions::skip_deletes).
    #[error(
        "compaction has removed tombstones between the read position {offset} and offset {below}; \
         discard the copy of the table and read from the start, or set `skip_deletes`"
    )]
    #[non_exhaustive]
    MissedDeletes {
        /// The reader's position.
        offset: Offset,
        /// The offset after the last removed tombstone.
        below: Offset,
    },
    /// A backward read has ended, but lacks the keys that compaction has moved past its range.
    #[error(
        "compaction has replaced records with newer ones past offset {offset} during the backward \
         read; read again"
    )]
    #[non_exhaustive]
    Overtaken {
        /// The end of the range.
        offset: Offset,
    },
    /// A read without a start offset would leave out records that are only in tiered storage.
    #[error(
        "offsets {}..{end} are only in tiered storage; read them through a `TieredLog` or a \
         store, or start at offset {end}",
        offsets.start,
        end = offsets.end
    )]
    #[non_exhaustive]
    Remote {
        /// The offsets from the log start to the first local segment.
        offsets: Range<Offset>,
    },
    /// A batch is corrupt or exceeds the decompression limit. Seek to the
    /// [`resume_offset`](Self::resume_offset) to continue after it.
    #[error(
        "cannot decode {}{}",
        path.display(),
        resume_offset.map(|it| format!("; resume at offset {it}")).unwrap_or_default()
    )]
    #[non_exhaustive]
    Corrupt {
        /// The segment file.
        path: PathBuf,
        /// The fault and its position.
        source: Corruption,
        /// The offset after the batch, if a later batch can be reached.
        resume_offset: Option<Offset>,
    },
    /// The segment files changed during every attempt to read them.
    #[error("the segments of {} keep changing; try again", path.display())]
    Unstable {
        /// The partition directory.
        path: PathBuf,
    },
    /// The path is not a partition directory.
    #[error("{} is not a partition directory", path.display())]
    NotAPartition {
        /// The path as given.
        path: PathBuf,
    },
    /// The log is closed or offline, or failed to read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A segment cannot be read.
    #[error(transparent)]
    Segment(#[from] SegmentError),
    /// A file or directory cannot be opened.
    #[error(transparent)]
    File(#[from] FileError),
    /// The path cannot be resolved.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A custom [`RecordSource`](crate::read::RecordSource) failed.
    #[error(transparent)]
    Source(Box<dyn std::error::Error + Send + Sync>),
    /// Records are lost. Seek to the end of the range to continue after them.
    #[error(transparent)]
    Missing(MissingOffsets),
}

impl ReadError {
    /// Returns the Kafka protocol error code.
    ///
    /// After `OffsetOutOfRange`, the reader must choose another position. After `CorruptMessage`,
    /// it can continue at the [`resume_offset`](Self::resume_offset). A `KafkaStorageError` may
    /// pass, so the same read can be retried, unless the log is closed or offline.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. }
            | Self::Truncated { .. }
            | Self::MissedDeletes { .. }
            | Self::Overtaken { .. }
            | Self::Remote { .. } => ErrorCode::OffsetOutOfRange,
            Self::Corrupt { .. }
            | Self::Missing(_)
            | Self::Segment(SegmentError::Corrupt { .. }) => ErrorCode::CorruptMessage,
            Self::NotAPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::Log(error) => error.code(),
            Self::Unstable { .. }
            | Self::Segment(_)
            | Self::File(_)
            | Self::Node(_)
            | Self::Source(_) => ErrorCode::KafkaStorageError,
        }
    }

    /// Returns the offset at which reading can continue after lost records or a corrupt batch.
    ///
    /// To make every reader skip the records, pass the range from the reader's position to this
    /// offset to [`Log::accept_missing`](crate::Log::accept_missing). If the error has a
    /// [`lost_marker`](MissingOffsets::lost_marker), pass that range instead: the batch at the
    /// position is intact.
    ///
    /// Returns `None` for any other error, and if no later batch can be reached.
    #[must_use]
    pub fn resume_offset(&self) -> Option<Offset> {
        match self {
            Self::Missing(missing) => Some(missing.offsets.end),
            Self::Corrupt { resume_offset, .. } => *resume_offset,
            Self::Log(error) => error.resume_offset(),
            _ => None,
        }
    }

    /// Returns the corrupt file and its fault.
    pub(super) fn corruption(&self) -> Option<(&Path, Corruption)> {
        match self {
            Self::Corrupt { path, source, .. }
            | Self::Segment(SegmentError::Corrupt { path, source, .. })
            | Self::Log(LogError::Segment { source: SegmentError::Corrupt { path, source, .. } }) => {
                Some((path, *source))
            }
            _ => None,
        }
    }

    /// Returns a corruption, whichever layer found it, as `Corrupt` with its resume offset.
    pub(super) fn resuming_at(self, offset: Offset) -> Self {
        let Some((path, source)) = self.corruption() else { return self };
        Self::Corrupt { path: path.into(), source, resume_offset: Some(offset) }
    }

    /// Returns the error for a batch with a valid CRC, whose records cannot be decoded.
    #[inline]
    pub(super) fn undecodable<'a>(
        path: &'a Path,
        batch: &'a BatchMeta,
    ) -> impl Fn(Corruption) -> Self {
        move |source| Self::corrupt(path)(source).resuming_at(after(batch.last_offset))
    }

    #[inline]
    pub(super) fn corrupt(path: &Path) -> impl Fn(Corruption) -> Self {
        move |source| Self::Corrupt { path: path.into(), source, resume_offset: None }
    }
}

fn describe_range(offset: Offset, start: Offset) -> String {
    if offset < start {
        format!("below the log start offset {start}")
    } else {
        "past the end of the log".to_owned()
    }
}
