//! Errors of the record reader.

use std::path::{Path, PathBuf};

use alluvium_node::NodeError;
use alluvium_record_format::{Corruption, Offset};
use alluvium_recovery::FileError;
use alluvium_segment::SegmentError;

use crate::{LogError, MissingOffsets};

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
    /// A batch is corrupt or exceeds the decompression limit.
    #[error("cannot decode {}", path.display())]
    Corrupt {
        /// The segment file.
        path: PathBuf,
        /// The fault and its position.
        source: Corruption,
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
    /// A custom [`RecordSource`](crate::RecordSource) failed.
    #[error(transparent)]
    Source(Box<dyn std::error::Error + Send + Sync>),
    /// Records are lost. Seek to the end of the range to continue after them.
    #[error(transparent)]
    Missing(MissingOffsets),
}

impl ReadError {
    #[inline]
    pub(super) fn corrupt(path: &Path) -> impl Fn(Corruption) -> Self {
        move |source| Self::Corrupt { path: path.into(), source }
    }
}

fn describe_range(offset: Offset, start: Offset) -> String {
    if offset < start {
        format!("below the log start offset {start}")
    } else {
        "past the end of the log".to_owned()
    }
}
