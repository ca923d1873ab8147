//! The model of a Kafka node that every entry point shares: `docs/reference/node.md`.
//!
//! The metadata log is taken from `--metadata-log-dir`, then `metadata.log.dir`, then `log.dirs`,
//! then the given log directory. A directory with another cluster ID is never used.

mod broker_file;
mod broker_log_dirs;
mod broker_topics;
mod checksum;
mod cluster_marker;
mod copies;
mod decide;
mod dir_kind;
mod disk_list;
mod error;
mod evidence;
mod log_dir;
mod metadata_log;
mod options;
mod own_keys;
mod partition_path;
mod probe;
mod resolve;
mod server_properties;
mod stored_config;
mod tiering;
mod topic_config;
mod topic_defaults;
mod values;

use std::path::{Path, PathBuf};

use alluvium_record_format::Uuid;
use alluvium_segment::Io;

pub use broker_file::BrokerFile;
pub use broker_log_dirs::BrokerLogDirs;
pub use broker_topics::BrokerTopics;
pub use cluster_marker::ClusterMarker;
pub use dir_kind::DirKind;
pub use disk_list::DiskList;
pub use error::{NodeError, with_causes};
pub use log_dir::{Checkpoints, LogDir};
pub use metadata_log::{MetadataLog, MetadataProblem};
pub use options::NodeOptions;
pub use partition_path::PartitionPath;
pub use server_properties::ServerProperties;
pub use stored_config::StoredConfig;
pub use tiering::TieringEvidence;
pub use topic_config::{TopicConfig, UnknownConfig};
pub use topic_defaults::TopicDefaults;
pub use values::{ConfigSource, ConfigValue};

use crate::UnknownKey;

/// A read-only view of a node: its log directories, metadata log and effective topic configs.
///
/// The view is read once and takes no lock. A caller that changes data should
/// [lock](LogDir::lock) the log directory first.
///
/// # Examples
///
/// ```
/// use alluvium_node::{ConfigSource, Node, ServerProperties};
///
/// let disk = tempfile::tempdir()?;
/// std::fs::create_dir(disk.path().join("orders-0"))?;
///
/// let server = ServerProperties::from_iter([("log.retention.hours", "720")]);
/// let node = Node::options().server_properties(server).open(disk.path())?;
/// let orders = node.config(&node.partition(&disk.path().join("orders-0"))?);
///
/// assert_eq!(orders.deletion_config().retention_ms(), Some(2_592_000_000));
/// assert_eq!(orders.value("retention.ms").unwrap().source, ConfigSource::ServerProperties);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "MetaPropertiesEnsemble")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Node {
    kind: NodeKind,
    id: Option<i32>,
    log_dirs: Vec<LogDir>,
    missing_log_dirs: Vec<PathBuf>,
    other_disks: Vec<PathBuf>,
    metadata: Option<MetadataLog>,
    is_cluster_member: bool,
    /// The broker-level layers, and the node-level errors.
    defaults: TopicDefaults,
    /// Whether the caller supplied the broker's static config, so that defaults are not a guess.
    has_static_config: bool,
    has_manager: bool,
    /// Whether the caller stores topic configs in the partition directories.
    stores_configs: bool,
    siblings: parking_lot::Mutex<own_keys::Siblings>,
    overrides: values::Values,
    evidence: evidence::Evidence,
    unknown_keys: Vec<UnknownKey>,
}

/// Where a node keeps its topic configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeKind {
    /// In the `KRaft` metadata log.
    Kraft,
    /// In `ZooKeeper`, not on the disk.
    ZooKeeper,
    /// In Alluvium's own files. The directories are unformatted, or Alluvium formatted them.
    Standalone,
}

impl Node {
    /// Returns the options for reading a node.
    pub fn options() -> NodeOptions {
        NodeOptions::default()
    }

    /// Returns where the node keeps its topic configs.
    #[must_use]
    pub const fn kind(&self) -> NodeKind {
        self.kind
    }

    /// Returns the node id from `meta.properties`, or else from `server.properties`.
    #[must_use]
    pub const fn node_id(&self) -> Option<i32> {
        self.id
    }

    /// Returns the log directories of the given path, followed by the other entries of `log.dirs`
    /// that exist and belong to the same node.
    #[must_use]
    pub fn log_dirs(&self) -> &[LogDir] {
        &self.log_dirs
    }

    /// Returns the entries of `log.dirs` that do not exist. If none exists, the file describes
    /// another host, and the result is empty.
    #[must_use]
    pub fn missing_log_dirs(&self) -> &[PathBuf] {
        &self.missing_log_dirs
    }

    /// Returns the IDs of the log directories that the node last ran with, and that are not among
    /// [`log_dirs`](Self::log_dirs). They come from the metadata log or from [`BrokerLogDirs`].
    #[must_use]
    pub fn absent_directory_ids(&self) -> Vec<Uuid> {
        let broker =
            self.metadata.as_ref().zip(self.id).and_then(|(log, id)| log.image().broker(id));
        let mut absent = broker.map_or_else(Vec::new, |it| it.log_dirs.clone());
        let own = self.evidence.broker_log_dirs.iter().flatten();
        absent.extend(own.filter(|id| broker.is_none_or(|it| !it.log_dirs.contains(id))));
        for id in self.log_dirs.iter().filter_map(LogDir::directory_id) {
            absent.retain(|it| *it != id);
        }
        absent
    }

    /// Returns how many of the disks that a broker or a manager last ran with are neither among
    /// [`log_dirs`](Self::log_dirs) nor among [`missing_log_dirs`](Self::missing_log_dirs).
    #[must_use]
    pub fn count_unnamed_disks(&self) -> usize {
        // An unreadable list leaves its disk absent if another one names it.
        let read = |dir: &LogDir| DiskList::read(&Io::new(), dir.path()).ok().flatten();
        let lists: Vec<_> = self.log_dirs.iter().filter_map(read).collect();
        let absent = self.absent_directory_ids().len().max(DiskList::count_absent(&lists));
        absent.saturating_sub(self.missing_log_dirs.len())
    }

    /// Returns the [absent directories](Self::absent_directory_ids) that [`BrokerLogDirs`] lists.
    pub fn absent_broker_dirs(&self) -> impl Iterator<Item = Uuid> {
        let is_listed = |id: &Uuid| self.evidence.broker_log_dirs.iter().any(|it| it.contains(id));
        self.absent_directory_ids().into_iter().filter(is_listed)
    }

    /// Returns whether Kafka's default retention time for this node is unknown, because it is in a
    /// `server.properties` that the caller did not supply. Only a stated `retention.ms` deletes.
    #[must_use]
    pub fn lacks_retention_time(&self) -> bool {
        self.defaults.guesses_retention()
    }

    /// Returns whether a manager or a broker owns the log directories. Otherwise each log is
    /// independent of the others, and follows no default.
    #[must_use]
    pub const fn has_manager(&self) -> bool {
        self.has_manager
    }

    /// Returns whether Alluvium's broker used the disk in cluster mode, and Kafka has not since.
    #[must_use]
    pub const fn is_cluster_member(&self) -> bool {
        self.is_cluster_member
    }

    /// Returns the metadata log, if it was found and no [`ClusterMarker`] outdates it.
    #[must_use]
    pub const fn metadata_log(&self) -> Option<&MetadataLog> {
        self.metadata.as_ref()
    }

    /// Returns the broker-level values and files that were skipped as invalid. While there is
    /// one, every topic's config is [unknown](TopicConfig::unknown).
    #[must_use]
    pub fn errors(&self) -> &[NodeError] {
        &self.defaults.errors
    }

    /// Returns the unknown keys in `server.properties`.
    #[must_use]
    pub fn unknown_keys(&self) -> &[UnknownKey] {
        &self.unknown_keys
    }

    /// Resolves a partition like [`PartitionPath::resolve`]. If `path` is the target of a symlink
    /// in one of the node's log directories, returns that symlink.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::File`] if a parent directory is inaccessible.
    pub fn partition(&self, path: &Path) -> Result<PartitionPath, NodeError> {
        let partition = PartitionPath::resolve(path)?;
        if alluvium_segment::files::is_managed(partition.log_dir()) {
            return Ok(partition);
        }
        let is_same = partition_path::is_same_dir;
        let others = self.log_dirs.iter().filter(|dir| !is_same(dir.path(), partition.log_dir()));
        let mut listed = others.flat_map(|dir| dir.partitions().unwrap_or_default());
        let link = listed.find(|link| is_same(link.path(), path));
        Ok(link.unwrap_or(partition))
    }
}
