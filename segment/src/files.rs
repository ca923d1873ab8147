//! The names of the files that Kafka and Alluvium keep on a disk.
//!
//! [`SegmentFileName`](crate::SegmentFileName) and [`PartitionDirName`](crate::PartitionDirName)
//! build the names that contain an offset or a topic. Kafka ignores every `alluvium*` file.

use std::path::Path;
use std::{fs, io};

use crate::names::{STRAY, id_text};

/// The lock of a log directory.
pub const LOCK: &str = ".lock";
// An index probes the same file.
const _: () = assert!(matches!(alluvium_sparse_index::DirClaim::LOCK_FILE.as_bytes(), b".lock"));
/// The cluster, node and directory IDs of a log directory.
pub const META_PROPERTIES: &str = "meta.properties";
/// The clean-shutdown marker of a log directory.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// The recovery points of a log directory.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The log start offsets of a log directory.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The high watermarks of a log directory.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The first dirty offsets of a log directory.
pub const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";
/// The records that `kafka-storage.sh format` leaves in a log directory.
pub const BOOTSTRAP: &str = "bootstrap.checkpoint";
/// The directory of the `KRaft` metadata log.
pub const METADATA_LOG: &str = "__cluster_metadata-0";
/// The directory in which Kafka caches the indexes of remote segments.
pub const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";

/// The topic ID of a partition.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// The leader epochs of a partition.
pub const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";
/// The election state of the metadata log.
pub const QUORUM_STATE: &str = "quorum-state";

/// The topic config of a partition.
pub const STORED_CONFIG: &str = "alluvium-config.properties";
/// The offsets of a partition that no log manager owns.
pub const LOG_STATE: &str = "alluvium-log-state";
/// The offset below which a partition was synced.
pub const DURABLE_OFFSET: &str = "alluvium-durable-offset";
/// The valid gaps of a partition. Every release ignores a name that has `.checkpoint` in it.
pub const GAP_LEDGER: &str = "alluvium.checkpointed-gaps";
/// The base offset of a partition's first segment.
pub const FIRST_SEGMENT: &str = "alluvium.checkpointed-start";
/// The position from which recovery scans a partition.
pub const RESUME_POINT: &str = "alluvium.checkpointed-resume";
/// Marks a log directory or a partition that has no replica.
pub const ONLY_COPY: &str = "alluvium.checkpointed-only-copy";
/// Names a deleted partition that could not be renamed, and marks that partition.
pub const REMOVAL: &str = "alluvium.checkpointed-removal";
/// Marks the lowest partition of a topic that is being deleted.
pub const TOPIC_DELETION: &str = "alluvium.checkpointed-topic-deletion";
/// Marks a partition that is read by key. With a dash and a base offset, names a key index.
pub const KEY_INDEX: &str = "alluvium.checkpointed-keys";
/// The remote segments of an unreplicated partition.
pub const REMOTE_CATALOG: &str = "alluvium-remote-segments";
/// The prefix of the marker of a segment with known corruption.
pub const CORRUPT_PREFIX: &str = "alluvium-corrupt-";
/// The prefix of a file with data that recovery removed.
pub const QUARANTINE_PREFIX: &str = "quarantine-";

/// The standalone broker's topic configs, in each log directory.
pub const BROKER_TOPICS: &str = "alluvium-topics.properties";
/// The standalone broker's list of its log directories, in each of them. It reveals the loss of the
/// other state files, so a pattern that matches those must not match it.
pub const BROKER_LOG_DIRS: &str = ".alluvium-log-dirs";
/// The ID and partition count of each topic of a standalone broker.
pub const BROKER_PARTITIONS: &str = "alluvium-partitions.properties";
/// The standalone broker's next producer ID, in each log directory.
pub const PRODUCER_IDS: &str = "alluvium-producer-ids.properties";
/// Marks a log directory that a broker used in cluster mode.
pub const CLUSTER_MARKER: &str = "alluvium-cluster.properties";
/// A log manager's list of its log directories, in each of them if it has several.
pub const DISK_LIST: &str = "alluvium-disks.properties";
/// The two files of a store's commit journal.
pub const JOURNAL: [&str; 2] = ["alluvium-journal-0", "alluvium-journal-1"];
/// The topic of the log with a store's consumer positions, limits and commit decisions.
pub const STORE_STATE_TOPIC: &str = "__alluvium_state";
/// The disk space that a store sets aside.
pub const RESERVE: &str = "alluvium-reserve";
/// The logs that a store need not load while their files are unchanged.
pub const IDLE_LOGS: &str = "alluvium-idle-logs";
/// The log start offsets that have risen since their checkpoint was written.
pub const RAISED_LOG_STARTS: &str = "alluvium-raised-log-starts";
/// The same for recovery points.
pub const RAISED_RECOVERY_POINTS: &str = "alluvium-raised-recovery-points";
/// The same for high watermarks.
pub const RAISED_HIGH_WATERMARKS: &str = "alluvium-raised-high-watermarks";
/// The same for the cleaner's first dirty offsets.
pub const RAISED_CLEANER_OFFSETS: &str = "alluvium-raised-cleaner-offsets";
/// The identity of a store's directory bucket.
pub const BUCKET_IDENTITY: &str = "alluvium-bucket";
/// The extension of a deleted log's catalog, which stays until its objects are deleted.
pub const DELETED_CATALOG_EXTENSION: &str = "remote-delete";
/// The directory in which a restore assembles a partition. Startup deletes a leftover.
pub const RESTORE_STAGING: &str = "alluvium-restore-0.00000000000000000000000000000000-delete";
/// The directory that marks an unfinished restore. Kafka does not start next to it.
pub const UNFINISHED_RESTORE: &str = "alluvium-restore-unfinished";
/// The topic of the directory in which an import assembles a partition.
pub const IMPORT_STAGING_TOPIC: &str = "alluvium-import";
/// The suffix of a file that is about to replace another.
pub const TEMPORARY_SUFFIX: &str = ".tmp";

/// The files with a fixed name that belong in a partition directory.
pub const PARTITION_FILES: &[&str] = &[
    PARTITION_METADATA,
    LEADER_EPOCHS,
    QUORUM_STATE,
    STORED_CONFIG,
    LOG_STATE,
    DURABLE_OFFSET,
    GAP_LEDGER,
    FIRST_SEGMENT,
    RESUME_POINT,
    ONLY_COPY,
    REMOVAL,
    TOPIC_DELETION,
    REMOTE_CATALOG,
];

/// Returns whether Kafka or a log manager has formatted or used `dir` as a log directory.
#[must_use]
pub fn is_managed(dir: &Path) -> bool {
    let checkpoints = [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS, CLEANER_OFFSETS];
    let others = [META_PROPERTIES, CLEAN_SHUTDOWN].iter().chain(&JOURNAL);
    others.chain(&checkpoints).any(|name| dir.join(name).exists())
}

/// Returns the `-stray` name under which a file with a fixed name is set aside.
///
/// A partition needs [`to_stray`](crate::PartitionDirName::to_stray), which shortens a long topic.
#[must_use]
pub fn stray_name(name: &str, unique: u128) -> String {
    format!("{name}.{}{STRAY}", id_text(unique))
}

/// Deletes the files of a deleted partition. Keeps its subdirectories and the target of a symlink.
///
/// # Errors
///
/// Fails at the first file that cannot be deleted.
pub fn remove_all_in(dir: &Path) -> io::Result<()> {
    if fs::symlink_metadata(dir)?.is_symlink() {
        return Ok(());
    }
    let mut files = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
    files.try_for_each(|path| if path.is_dir() { Ok(()) } else { fs::remove_file(path) })
}
