//! The loader's error type.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use alluvium_segment::SegmentError;

use crate::FileError;

/// An error that stops a load. Corrupt batches and derived files are repaired or reported instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// A file could not be read or changed.
    #[error("cannot load the log in {}", dir.display())]
    #[non_exhaustive]
    File {
        /// The partition directory.
        dir: PathBuf,
        /// The cause.
        source: FileError,
    },
    /// A segment could not be opened or replaced.
    #[error("cannot load the log in {}", dir.display())]
    #[non_exhaustive]
    Segment {
        /// The partition directory.
        dir: PathBuf,
        /// The cause.
        source: SegmentError,
    },
    /// The directory has another program's files. Nothing was changed.
    #[error("{} is not a Kafka segment: it has no record batch; use another directory", path.display())]
    #[non_exhaustive]
    Foreign {
        /// The first such file.
        path: PathBuf,
    },
    /// The progress callback cancelled the load. It is safe to load again.
    #[error("the load of {} was interrupted", dir.display())]
    #[non_exhaustive]
    Interrupted {
        /// The partition directory.
        dir: PathBuf,
    },
    /// The directory changed after the plan was made. The plan was not applied.
    #[error("{} has changed since the plan was made", dir.display())]
    #[non_exhaustive]
    Changed {
        /// The partition directory.
        dir: PathBuf,
    },
}

impl LoadError {
    /// Returns whether the disk or quota is full. No valid batch is lost: free space and retry.
    #[must_use]
    pub fn is_storage_full(&self) -> bool {
        std::iter::successors(self.source(), |error| (*error).source())
            .filter_map(|error| error.downcast_ref::<io::Error>())
            .any(|error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
    }

    pub(super) fn file(dir: &Path, source: FileError) -> Self {
        Self::File { dir: dir.to_path_buf(), source }
    }

    pub(super) fn segment(dir: &Path, source: SegmentError) -> Self {
        Self::Segment { dir: dir.to_path_buf(), source }
    }
}
