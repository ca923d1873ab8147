//! Error types.

use std::io;
use std::path::{Path, PathBuf};

use alluvium_record_format::{Corruption, Offset, Position, Timestamp};

/// An error from reading or modifying an index file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IndexError {
    /// The file is corrupt. Rebuild the index from the log.
    #[error("{} is corrupt", path.display())]
    #[non_exhaustive]
    Corrupt {
        /// The path of the index file.
        path: PathBuf,
        /// The kind and position of the corruption.
        source: Corruption,
    },
    /// A system call failed. The file may be intact, and a retry may succeed.
    #[error("cannot {action} {} at byte {position}", path.display())]
    #[non_exhaustive]
    Io {
        /// The operation: `create`, `open`, `map`, `read`, `write`, `extend`, `resize` or `flush`.
        action: &'static str,
        /// The path of the index file.
        path: PathBuf,
        /// The byte at which the operation began.
        position: Position,
        /// The underlying error.
        source: io::Error,
    },
    /// The disk is full or the quota is exhausted. The entry was not added.
    #[error("no space to extend {} at byte {position}", path.display())]
    #[non_exhaustive]
    DiskFull {
        /// The path of the index file.
        path: PathBuf,
        /// The position at which allocation failed.
        position: Position,
        /// The underlying error.
        source: io::Error,
    },
    /// The file was resized externally while the index was open.
    #[error("{} was resized externally from {expected} to {found} bytes", path.display())]
    #[non_exhaustive]
    Changed {
        /// The path of the index file.
        path: PathBuf,
        /// The length in bytes that this index last set or observed.
        expected: u64,
        /// The current length in bytes.
        found: u64,
    },
    /// The file was replaced while the index was open.
    #[error("{} was replaced while the index was open", path.display())]
    #[non_exhaustive]
    Replaced {
        /// The path of the index file.
        path: PathBuf,
    },
    /// The operation would violate an index invariant. The index is unchanged.
    #[error("cannot change {}", path.display())]
    #[non_exhaustive]
    Refused {
        /// The path of the index file.
        path: PathBuf,
        /// The violated invariant.
        source: Refusal,
    },
}

/// The reason that an index rejected an entry or a new length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The index has no free slot (`IllegalArgumentException` in Kafka).
    #[error("the index is full with {entries} entries")]
    #[non_exhaustive]
    Full {
        /// Entries in the index.
        entries: usize,
    },
    /// The offset is out of order (`InvalidOffsetException` in Kafka).
    #[error("offset {found} is out of order: the last indexed offset is {last}")]
    #[non_exhaustive]
    OutOfOrder {
        /// The offset of the last entry.
        last: Offset,
        /// The offset of the rejected entry.
        found: Offset,
    },
    /// The timestamp is below the last one (`IllegalStateException` in Kafka).
    #[error("timestamp {found} is below the last indexed timestamp {last}")]
    #[non_exhaustive]
    TimestampOutOfOrder {
        /// The timestamp of the last entry.
        last: Timestamp,
        /// The timestamp of the rejected entry.
        found: Timestamp,
    },
    /// The offset is below the base offset, or more than `i32::MAX` above it
    /// (`IndexOffsetOverflowException` in Kafka).
    #[error("offset {offset} does not fit an index of base offset {base}")]
    #[non_exhaustive]
    OffsetOverflow {
        /// The segment's base offset.
        base: Offset,
        /// The offset of the new entry.
        offset: Offset,
    },
    /// The position is above `i32::MAX`, the largest that an entry can hold.
    #[error("position {position} is above 2 GiB")]
    #[non_exhaustive]
    PositionOverflow {
        /// The position of the new entry.
        position: Position,
    },
    /// The requested file length is out of range.
    #[error("index size of {bytes} bytes is out of range ({min}..={max})")]
    #[non_exhaustive]
    Length {
        /// The requested length in bytes.
        bytes: u64,
        /// The minimum length in bytes.
        min: u64,
        /// The maximum length in bytes, fixed when the index was opened.
        max: u64,
    },
    /// The index is a read-only, in-memory copy made by `open_sealed`.
    #[error("the index is sealed and read-only")]
    Sealed,

    /// Another index object, in any process, writes the file, or its log is open.
    #[error("the index is open in another writer")]
    Locked,

    /// The file cannot hold the entry, because Kafka's format takes it for padding.
    #[error("this entry at the base offset would be read as padding; skip it, lookups imply it")]
    Padding,

    /// Another writer has changed the file since this index read it, or the index is detached.
    #[error("another writer has changed the index; open it again")]
    Outdated,
}

impl IndexError {
    /// Returns the reason if this is [`IndexError::Refused`].
    #[must_use]
    pub const fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Refused { source, .. } => Some(*source),
            _ => None,
        }
    }

    /// Returns the path of the index file.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Corrupt { path, .. }
            | Self::Io { path, .. }
            | Self::DiskFull { path, .. }
            | Self::Changed { path, .. }
            | Self::Replaced { path, .. }
            | Self::Refused { path, .. } => path,
        }
    }

    pub(crate) fn corrupt(path: &Path, source: Corruption) -> Self {
        Self::Corrupt { path: path.to_path_buf(), source }
    }

    pub(crate) fn refused(path: &Path, source: Refusal) -> Self {
        Self::Refused { path: path.to_path_buf(), source }
    }

    /// Wraps an I/O error. A full disk gets its own variant because it needs operator action.
    pub(crate) fn io(action: &'static str, path: &Path, at: u64, source: io::Error) -> Self {
        let position = Position::new(u32::try_from(at).unwrap_or(u32::MAX));
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::DiskFull { path, position, source }
            }
            _ => Self::Io { action, path, position, source },
        }
    }
}
