//! Errors of tiered storage.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use alluvium_log_manager::{LogError, Offset, ReadError};
use alluvium_recovery::FileError;
use alluvium_segment::SegmentError;

/// A result with a [`TieredError`].
pub type Result<T, E = TieredError> = std::result::Result<T, E>;

/// An error from tiered storage. It never contains credentials.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TieredError {
    /// The bucket's URL or settings are invalid.
    #[error("cannot open the bucket: {reason}")]
    Url {
        /// What is wrong.
        reason: String,
    },
    /// A request failed, after any retries.
    #[error("request for {object} failed: {reason}")]
    Request {
        /// The object's URL.
        object: String,
        /// The client's message, redacted.
        reason: String,
    },
    /// A request did not finish in time.
    #[error("request for {object} timed out after {timeout:?}")]
    Timeout {
        /// The object's URL.
        object: String,
        /// The limit.
        timeout: Duration,
    },
    /// The bucket is unmounted, missing or unreadable. Its objects may still exist.
    #[error("bucket {bucket} is unavailable")]
    #[non_exhaustive]
    Unavailable {
        /// The bucket's URL.
        bucket: String,
        /// The cause.
        source: io::Error,
    },
    /// An object does not exist, although the bucket is available.
    #[error("object {object} is missing")]
    Missing {
        /// The object's URL.
        object: String,
    },
    /// An object or the catalog is malformed, or exceeds a size limit.
    #[error("{object} is corrupt: {reason}")]
    Corrupt {
        /// The URL or path.
        object: String,
        /// What is wrong.
        reason: String,
    },
    /// The plugin encrypted the segment.
    #[error("{object} describes an encrypted segment, which is not supported; read it with Kafka")]
    Encrypted {
        /// The manifest's URL.
        object: String,
    },
    /// The bucket has no object of the log's newest remote segment, or of those to be deleted.
    #[error(
        "this is not the bucket that the log was tiered to: {object} is missing; check the URL \
         and any mount"
    )]
    WrongBucket {
        /// The URL of one missing object.
        object: String,
    },
    /// An offset within the log is in neither tier.
    #[error("offset {offset} of {partition} is neither on the local disk nor in a remote segment")]
    Gap {
        /// The partition.
        partition: String,
        /// The first missing offset.
        offset: Offset,
    },
    /// The offset is below the log start offset.
    #[error("offset {offset} is below the log start offset {start}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
    },
    /// The local log and the catalog do not match.
    #[error("cannot tier {partition}: {reason}")]
    Inconsistent {
        /// The partition.
        partition: String,
        /// The mismatch.
        reason: String,
    },
    /// The catalog has not caught up yet.
    #[error("the remote log metadata is not up to date yet; try again")]
    NotReady,
    /// The bucket is closed.
    #[error("the bucket is closed")]
    Closed,
    /// A custom [`Catalog`](crate::Catalog) failed.
    #[error(transparent)]
    Catalog(Box<dyn std::error::Error + Send + Sync>),
    /// A local operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// Its subject.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The local log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A local segment cannot be read.
    #[error(transparent)]
    Segment(#[from] SegmentError),
    /// A local state file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// Another backup has taken the lease of the location.
    #[error("another backup has taken the lease of {bucket}, so this one stops")]
    #[non_exhaustive]
    LeaseLost {
        /// The bucket's URL.
        bucket: String,
    },
}

impl TieredError {
    /// Returns whether the bucket answered, but cannot supply what the log needs.
    pub(crate) const fn is_loss(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Corrupt { .. } | Self::Gap { .. })
    }

    pub(crate) fn corrupt(object: impl Display, reason: impl Display) -> Self {
        Self::Corrupt { object: object.to_string(), reason: reason.to_string() }
    }

    pub(crate) fn io(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { action, path: path.into(), source }
    }

    pub(crate) fn inconsistent(partition: &str, reason: impl Into<String>) -> Self {
        Self::Inconsistent { partition: partition.into(), reason: reason.into() }
    }
}

impl From<TieredError> for ReadError {
    fn from(error: TieredError) -> Self {
        match error {
            TieredError::OutOfRange { offset, start } => Self::OutOfRange { offset, start },
            TieredError::Log(error) => Self::Log(error),
            error => Self::Source(Box::new(error)),
        }
    }
}

/// A failed request, before its object is named. Readers that share a request each get a clone.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    Request(String),
    /// The error number of a system call that lacked a resource.
    Shortage(i32),
    Timeout(Duration),
    Missing,
    Corrupt(String),
    Encrypted,
    Closed,
}

impl Fault {
    pub(crate) fn corrupt(reason: impl Display) -> Self {
        Self::Corrupt(format!("{reason}"))
    }

    pub(crate) fn at(self, object: String) -> TieredError {
        match self {
            Self::Request(reason) => TieredError::Request { object, reason },
            Self::Shortage(errno) => {
                TieredError::io("access", object.as_ref())(io::Error::from_raw_os_error(errno))
            }
            Self::Timeout(timeout) => TieredError::Timeout { object, timeout },
            Self::Missing => TieredError::Missing { object },
            Self::Corrupt(reason) => TieredError::Corrupt { object, reason },
            Self::Encrypted => TieredError::Encrypted { object },
            Self::Closed => TieredError::Closed,
        }
    }
}
