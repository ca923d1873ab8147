//! The error type of the offline tools.

use std::io;
use std::path::{Path, PathBuf};

use alluvium_log::LogError;
use alluvium_node::NodeError;
use alluvium_recovery::FileError;
use alluvium_segment::SegmentError;

/// A path could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// A system call failed.
    #[error("cannot {action} {}", path.display())]
    #[non_exhaustive]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The path is not one that Kafka writes.
    #[error("{} is not a Kafka file, partition or log directory", .0.display())]
    NotKafka(PathBuf),
    /// The path is named like a segment file, but has the file type in the second field.
    #[error("{} is {}, not a regular file", .0.display(), .1)]
    NotAFile(PathBuf, &'static str),
    /// The partition has no quarantined data to salvage.
    #[error("{} has no quarantine files", .0.display())]
    NoQuarantine(PathBuf),
    /// The records of this `.swap` file have replaced a segment, but are not in the log yet.
    #[error("{}: interrupted compaction; run `alluvium recover` first", .0.display())]
    PendingSwap(PathBuf),
    /// A checkpoint, snapshot or metadata file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A directory could not be classified.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A segment could not be read.
    #[error(transparent)]
    Segment(#[from] SegmentError),
    /// The salvaged log could not be written.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl RepairError {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_path_buf(), source }
    }

    /// Returns whether the file is missing.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}
