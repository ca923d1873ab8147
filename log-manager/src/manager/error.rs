//! Errors returned by the log manager.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log::LogError;
use alluvium_node::NodeError;
use alluvium_recovery::{FileError, MetaConflict};
use alluvium_segment::{LockError, SegmentError};
use alluvium_validation::ErrorCode;

/// An error from a log manager operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ManagerError {
    /// A log directory is already locked.
    #[error(transparent)]
    #[non_exhaustive]
    Locked {
        /// The underlying error.
        source: LockError,
    },
    /// The config names no log directory.
    #[error("`log.dirs` is not set; name a directory that survives a reboot")]
    NoLogDirs,
    /// Two of the log directories are the same, or a move's destination is its source.
    #[error("duplicate log directory {}; each must be listed once, and a move needs another one", path.display())]
    #[non_exhaustive]
    SameDir {
        /// The directory.
        path: PathBuf,
    },
    /// A future replica cannot be promoted, because it does not end where the log does.
    #[error("the future replica of {partition} ends at offset {found}, but its log at {expected}")]
    #[non_exhaustive]
    NotCaughtUp {
        /// The partition.
        partition: String,
        /// The log end offset of the current log.
        expected: alluvium_record_format::Offset,
        /// The log end offset of the future replica.
        found: alluvium_record_format::Offset,
    },
    /// A partition has logs in two directories.
    #[error("{partition} exists in both {} and {}; move the outdated one away", first.display(), second.display())]
    #[non_exhaustive]
    SamePartition {
        /// The partition.
        partition: String,
        /// The first log directory.
        first: PathBuf,
        /// The second log directory.
        second: PathBuf,
    },
    /// A log directory belongs to another node or cluster.
    #[error(
        "{} is not a directory of node {node_id} of cluster {cluster_id}: it may hold another \
         broker's data, or the wrong disk may be mounted there",
        path.display()
    )]
    #[non_exhaustive]
    OtherBroker {
        /// The directory.
        path: PathBuf,
        /// The cluster of this broker.
        cluster_id: String,
        /// Its node id.
        node_id: i32,
        /// The mismatch.
        source: MetaConflict,
    },
    /// Two log directories have conflicting `meta.properties`.
    #[error("{} and {} have conflicting meta.properties", first.display(), second.display())]
    #[non_exhaustive]
    DirsDiffer {
        /// The first directory.
        first: PathBuf,
        /// The second directory.
        second: PathBuf,
        /// The mismatch.
        source: MetaConflict,
    },
    /// A log directory has no `meta.properties`.
    #[error("no meta.properties in {}: check that it is mounted and formatted", path.display())]
    #[non_exhaustive]
    Unformatted {
        /// The directory.
        path: PathBuf,
    },
    /// A log directory is empty, and a disk of the last startup is missing.
    #[error(
        "log directory {} is empty or missing, and a disk that held logs was not found; mount it, \
         or give up its logs by starting once without that directory in `log.dirs`",
        path.display()
    )]
    #[non_exhaustive]
    MissingDisk {
        /// The empty directory.
        path: PathBuf,
    },
    /// A log directory is empty, and the file system that `/etc/fstab` lists for it is not mounted.
    #[error(
        "log directory {} is empty or missing, and /etc/fstab lists {} above it, which is not \
         mounted; mount it, or remove the directory from `log.dirs`",
        path.display(),
        point.display()
    )]
    #[non_exhaustive]
    NotMounted {
        /// The empty directory.
        path: PathBuf,
        /// The mount point.
        point: PathBuf,
    },
    /// A new log on a Kafka node's disk has no topic id.
    #[error(
        "cannot create {partition} without a topic id, because the log directories belong to a \
         Kafka node, which would discard it; create the topic in Kafka and pass its id to \
         `NewLog::topic_id`, or use other directories"
    )]
    #[non_exhaustive]
    KafkaDisk {
        /// The partition.
        partition: String,
    },
    /// The thread that runs the background tasks could not be spawned.
    #[error("cannot start the background thread of the log manager")]
    #[non_exhaustive]
    Thread {
        /// The underlying error.
        source: std::io::Error,
    },
    /// All log directories are offline.
    #[error("every log directory is offline")]
    AllOffline,
    /// No log directory could be loaded. Startup can be retried once the cause is removed.
    #[error("cannot load the logs in {}", path.display())]
    #[non_exhaustive]
    Unusable {
        /// The first log directory.
        path: PathBuf,
        /// Its failure.
        source: Arc<LogError>,
    },
    /// The directory of the log, or one that may hold it, is offline.
    #[error("{} is offline: {}", path.display(), cause.as_deref().unwrap_or("unknown cause"))]
    #[non_exhaustive]
    Offline {
        /// The log directory.
        path: PathBuf,
        /// The failure that took it offline. It is text, so that it cannot pass for a shortage.
        cause: Option<String>,
    },
    /// The log failed to load at startup because of a problem with its own files.
    #[error("{partition} could not be loaded")]
    #[non_exhaustive]
    NotLoaded {
        /// The partition.
        partition: String,
        /// The underlying error.
        source: Arc<LogError>,
    },
    /// There is no such log.
    #[error("no log exists for partition {partition}")]
    #[non_exhaustive]
    Unknown {
        /// The partition.
        partition: String,
    },
    /// There is no such log directory.
    #[error("{} is not a configured log directory", path.display())]
    #[non_exhaustive]
    UnknownDir {
        /// The directory.
        path: PathBuf,
    },
    /// The log belongs to another topic of the same name.
    #[error("{partition} belongs to topic {found}, not to {expected}")]
    #[non_exhaustive]
    InconsistentTopicId {
        /// The partition.
        partition: String,
        /// The stored topic id.
        found: String,
        /// The requested topic id.
        expected: String,
    },
    /// The manager has been stopped.
    #[error("the log manager is stopped")]
    Stopped,
    /// An operation on a log failed.
    #[error("log operation on {partition} failed")]
    #[non_exhaustive]
    Log {
        /// The partition.
        partition: String,
        /// The underlying error.
        source: LogError,
    },
    /// A checkpoint or metadata file is corrupt or inaccessible.
    #[error(transparent)]
    #[non_exhaustive]
    File {
        /// The underlying error.
        source: FileError,
    },
    /// A partition's directory could not be changed.
    #[error(transparent)]
    #[non_exhaustive]
    Directory {
        /// The underlying error.
        source: SegmentError,
    },
    /// The topic name or partition number breaks Kafka's rules.
    #[error("cannot create partition {partition:?}: {reason}")]
    #[non_exhaustive]
    InvalidPartition {
        /// The partition.
        partition: String,
        /// The rule that it breaks.
        reason: String,
    },
    /// The configured metadata log directory is unusable.
    #[error(transparent)]
    #[non_exhaustive]
    Node {
        /// The underlying error.
        source: Box<NodeError>,
    },
    /// A config key is unknown, or its value is invalid.
    #[error(transparent)]
    #[non_exhaustive]
    Config {
        /// The underlying error.
        #[from]
        source: alluvium_node::ConfigError,
    },
    /// The topic to create exists.
    #[error("topic {topic:?} already exists")]
    #[non_exhaustive]
    TopicExists {
        /// The topic.
        topic: String,
    },
    /// The number of partitions of a new topic is out of range.
    #[error("cannot create a topic with {count} partitions; expected 1 to {max}")]
    #[non_exhaustive]
    PartitionCount {
        /// The requested number.
        count: i32,
        /// The largest valid number.
        max: i32,
    },
    /// The partition has a future replica in another log directory.
    #[error("{partition} is being moved to {}; finish or cancel that move first", path.display())]
    #[non_exhaustive]
    AlreadyMoving {
        /// The partition.
        partition: String,
        /// The log directory of its future replica.
        path: PathBuf,
    },
}

impl ManagerError {
    /// Returns the Kafka protocol error code.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::InconsistentTopicId { .. } => ErrorCode::InconsistentTopicId,
            Self::InvalidPartition { .. } => ErrorCode::InvalidTopic,
            Self::Log { source, .. } => source.code(),
            Self::Config { .. } => ErrorCode::InvalidConfig,
            Self::TopicExists { .. } => ErrorCode::TopicAlreadyExists,
            Self::PartitionCount { .. } => ErrorCode::InvalidPartitions,
            Self::Unknown { .. } | Self::KafkaDisk { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::UnknownDir { .. } | Self::SamePartition { .. } => ErrorCode::UnknownServerError,
            _ => ErrorCode::KafkaStorageError,
        }
    }
}
