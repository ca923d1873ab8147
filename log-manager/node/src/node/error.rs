//! Errors of the node model.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use alluvium_platform::shortage::with_causes;
use alluvium_recovery::{FileAction, FileError};

use super::ConfigSource;
use crate::ConfigError;

/// The reason that a node's layout or configuration could not be resolved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// A file or directory is unreadable or corrupt.
    #[error(transparent)]
    #[non_exhaustive]
    File {
        /// The cause, with the path.
        source: FileError,
    },
    /// A checkpoint that may list any partition of the node is unreadable or corrupt.
    #[error(transparent)]
    #[non_exhaustive]
    Checkpoint {
        /// The cause, with the path.
        source: Arc<FileError>,
    },
    /// The path contains no Kafka data.
    #[error("{} is neither a partition directory nor a log directory", path.display())]
    #[non_exhaustive]
    NotKafka {
        /// The path as given.
        path: PathBuf,
    },
    /// A log directory, or a volume above one, was given as a partition.
    #[error("{} is a log directory; open one of its partitions", log_dir.display())]
    #[non_exhaustive]
    NotAPartition {
        /// The log directory.
        log_dir: PathBuf,
    },
    /// A partition or a volume was given as a log directory.
    #[error("{} is not a log directory; did you mean {}?", path.display(), log_dir.display())]
    #[non_exhaustive]
    NotALogDir {
        /// The path as given.
        path: PathBuf,
        /// The log directory above or below it.
        log_dir: PathBuf,
    },
    /// A config value is invalid.
    #[error("invalid value in {origin}")]
    #[non_exhaustive]
    Config {
        /// Where the value was set.
        origin: ConfigSource,
        /// The key, the value and what was expected.
        source: ConfigError,
    },
    /// A stored config was changed by corruption, or by a person who left its checksum.
    #[error(
        "{} fails its checksum; restore the file, or check its values and delete the checksum line",
        path.display()
    )]
    #[non_exhaustive]
    Checksum {
        /// The file.
        path: PathBuf,
    },
    /// A stored config file is truncated, or has an unknown version.
    #[error("{} is incomplete, or has an unknown version", path.display())]
    #[non_exhaustive]
    IncompleteConfig {
        /// The file.
        path: PathBuf,
    },
    /// The standalone broker's topic configs have a key without a topic.
    #[error("{} is corrupt: every line must be `topic/key=value`", path.display())]
    #[non_exhaustive]
    MalformedTopics {
        /// The file.
        path: PathBuf,
    },
    /// A log setting in `server.properties` has capitals, so Kafka ignores it.
    #[error("Kafka ignores `{key}` in server.properties; write it in lowercase, or remove it")]
    #[non_exhaustive]
    KeyCase {
        /// The key as written.
        key: String,
    },
    /// The directory that the caller named as `metadata.log.dir` has no metadata log.
    #[error("{} does not contain the metadata log `__cluster_metadata-0`", path.display())]
    #[non_exhaustive]
    NoMetadataLog {
        /// The directory as given.
        path: PathBuf,
    },
    /// Two directories have different cluster ids in their `meta.properties`.
    #[error("{} and {} belong to different clusters", path.display(), other.display())]
    #[non_exhaustive]
    OtherCluster {
        /// The log directory.
        path: PathBuf,
        /// The directory that was named together with it.
        other: PathBuf,
    },
    /// A restore into the log directory has not finished, so partitions may be missing.
    #[error(
        "a restore into {} is unfinished; run `alluvium restore` again, or delete {} there to do \
         without the missing partitions",
        path.display(),
        alluvium_segment::files::UNFINISHED_RESTORE
    )]
    #[non_exhaustive]
    UnfinishedRestore {
        /// The log directory.
        path: PathBuf,
    },
}

impl NodeError {
    pub(super) const fn file(source: FileError) -> Self {
        Self::File { source }
    }

    pub(super) fn io(path: &Path, action: FileAction) -> impl Fn(io::Error) -> Self {
        move |source| Self::file(FileError::io(path, action, source))
    }
}
