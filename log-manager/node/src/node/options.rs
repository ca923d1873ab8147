//! Discovers a node from a path and an optional `server.properties`.

use std::path::{Path, PathBuf};

use alluvium_recovery::{MetaConflict, MetaProperties};
use alluvium_segment::{Io, files};

use super::evidence::{Evidence, formatted_by};
use super::probe::Probe;
use super::values::Values;
use super::{
    BrokerFile, BrokerTopics, ClusterMarker, ConfigSource, LogDir, MetadataLog, Node, NodeError,
    NodeKind, ServerProperties, StoredConfig, TopicDefaults,
};
use crate::LogConfig;
use crate::config::is_log_synonym;

/// The inputs of a [`Node`] other than its path. See [`Node::options`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct NodeOptions {
    server: Option<ServerProperties>,
    metadata_log_dir: Option<PathBuf>,
    defaults: Option<LogConfig>,
    overrides: Vec<(String, String)>,
    formats_dirs: bool,
    passes_configs: bool,
    log_dirs: Vec<PathBuf>,
    other_disks: Vec<PathBuf>,
}

impl NodeOptions {
    /// Sets the broker's static config, which supplies `log.dirs`, `metadata.log.dir` and the
    /// topic defaults.
    pub fn server_properties(mut self, properties: ServerProperties) -> Self {
        self.server = Some(properties);
        self
    }

    /// Sets the location of the metadata log: `__cluster_metadata-0` or its parent directory.
    pub fn metadata_log_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.metadata_log_dir = Some(dir.into());
        self
    }

    /// Adds log directories, as if `log.dirs` listed them.
    pub fn log_dirs(mut self, dirs: impl IntoIterator<Item = PathBuf>) -> Self {
        self.log_dirs.extend(dirs);
        self
    }

    /// Adds directories that may belong to the same manager. They are read only to notice that the
    /// partitions of a topic disagree.
    pub fn other_disks(mut self, dirs: impl IntoIterator<Item = PathBuf>) -> Self {
        self.other_disks.extend(dirs);
        self
    }

    /// Sets the topic defaults of the program that owns the disk.
    pub fn defaults(mut self, defaults: LogConfig) -> Self {
        self.defaults = Some(defaults);
        self
    }

    /// States that the caller always writes `meta.properties`, so a disk without one is not its
    /// own.
    pub fn formats_dirs(self) -> Self {
        Self { formats_dirs: true, ..self }
    }

    /// Sets whether the caller stores topic configs in the partition directories, so that a missing
    /// file is a loss. Defaults to `true`.
    pub fn store_configs(self, store: bool) -> Self {
        Self { passes_configs: !store, ..self }
    }

    /// Overrides a value for every topic. Takes a topic key or its broker synonym.
    pub fn set(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.overrides.push((key.into(), value.into()));
        self
    }

    /// Reads the node that a partition, a log directory or a volume belongs to.
    ///
    /// # Errors
    ///
    /// Fails like [`LogDir::find`] and [`open_dirs`](Self::open_dirs), and with
    /// [`NodeError::OtherCluster`] if a volume mixes the directories of several clusters.
    pub fn open(self, path: impl AsRef<Path>) -> Result<Node, NodeError> {
        let dirs = LogDir::find(path.as_ref())?;
        let probe = Probe::default();
        dirs.iter().try_for_each(|dir| check_cluster(&probe, &dirs, dir.path()))?;
        self.read(probe, dirs)
    }

    /// Reads the node with these log directories. They may be missing or offline.
    ///
    /// # Errors
    ///
    /// Fails if an override is invalid, or if [`metadata_log_dir`](Self::metadata_log_dir) names a
    /// directory that has no metadata log or belongs to another cluster. Also fails if the process
    /// is short of descriptors or memory. Other invalid values are reported by
    /// [`Node::errors`].
    pub fn open_dirs(self, dirs: &[PathBuf]) -> Result<Node, NodeError> {
        self.read(Probe::default(), dirs.iter().map(LogDir::new).collect())
    }

    fn read(self, probe: Probe, mut log_dirs: Vec<LogDir>) -> Result<Node, NodeError> {
        let overrides = self.overrides()?;
        let server = self.server.clone().unwrap_or_default();
        for dir in self.log_dirs.iter().cloned().chain(server.log_dirs()) {
            let is_new = |known: &LogDir| {
                known.path() != dir
                    && !probe.is_same_dir(known.path(), &dir)
                    && conflict(&probe, known.path(), &dir).is_none()
            };
            if log_dirs.iter().all(is_new) {
                log_dirs.push(LogDir::new(dir));
            }
        }
        let metadata =
            self.find_metadata(&probe, &server, &log_dirs)?.map(|dir| MetadataLog::read(&dir));
        let node_id = log_dirs.iter().find_map(|dir| probe.identity(dir.path())?.node_id);
        let node_id = node_id.or_else(|| server.get("node.id")?.parse().ok());
        let marker =
            log_dirs.iter().filter_map(|dir| ClusterMarker::read(&probe, dir.path())).max();
        let metadata =
            metadata.filter(|log| marker.is_none_or(|it| self.accepts(&probe, it, log, node_id)));
        let is_cluster_member = marker
            .is_some_and(|it| metadata.as_ref().is_none_or(|log| !it.is_superseded(log, node_id)));
        let is_kraft = metadata.is_some() || marker.is_some();

        let kind = if is_kraft { NodeKind::Kraft } else { kind(&probe, &server, &log_dirs) };
        let mut given = self.defaults.clone().unwrap_or_default();
        let is_kafka = kind != NodeKind::Standalone;
        let has_kafka_retention = is_kafka && self.server.is_none() && !given.names("retention.ms");
        if is_kafka {
            given = given.on_kafka_node(true);
        }
        let mut defaults = TopicDefaults::new(&given);
        defaults.has_kafka_retention = has_kafka_retention;
        let unknown_keys = defaults.apply_server(&server, is_kafka);
        let has_static_config = self.server.is_some() || self.defaults.is_some();
        if !is_kafka {
            defaults.read_recorded(&log_dirs, has_static_config, &probe);
        }
        if let Some(log) = &metadata {
            defaults = defaults.dynamic(log.image(), node_id);
        }
        let remote = server.get("remote.log.storage.system.enable");
        let has_remote_storage = remote.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let has_own_defaults = self.defaults.is_some() && !self.formats_dirs;
        let mut evidence = Evidence { has_remote_storage, has_own_defaults, ..Evidence::default() };
        let paths: Vec<_> = log_dirs.iter().map(|dir| dir.path().to_path_buf()).collect();
        let topics = BrokerFile::read(&Io::new(), files::BROKER_TOPICS, &paths);
        let topics = topics.and_then(|file| BrokerTopics::parse(&file));
        let unreadable = topics.map(|copies| evidence.broker_topics = copies).err();
        let failures =
            log_dirs.iter().filter_map(|dir| evidence.add(&probe, dir).err()).chain(unreadable);
        defaults.errors.extend(failures.filter_map(|error| probe.failure(error)));
        probe.finish()?;
        Ok(Node {
            is_cluster_member,
            kind,
            has_static_config,
            has_manager: has_static_config
                || paths.iter().any(|it| files::is_managed(it) || StoredConfig::exists(it)),
            stores_configs: !self.passes_configs,
            siblings: parking_lot::Mutex::default(),
            id: node_id,
            log_dirs,
            missing_log_dirs: server.missing_log_dirs(),
            other_disks: self.other_disks,
            metadata,
            defaults,
            overrides,
            evidence,
            unknown_keys,
        })
    }

    /// Returns whether `log` is current enough for a node with `marker`.
    fn accepts(
        &self,
        probe: &Probe,
        marker: ClusterMarker,
        log: &MetadataLog,
        node_id: Option<i32>,
    ) -> bool {
        let dir = log.path().parent().unwrap_or(log.path());
        let owner = probe.identity(dir).and_then(|it| it.node_id);
        if self.metadata_log_dir.is_none() || owner == node_id {
            return marker.accepts(log, node_id);
        }
        // The caller chose another node's log, such as a controller's.
        marker.later_registration(log, node_id).is_some()
            && ClusterMarker::read(probe, dir).is_none_or(|it| it.accepts(log, owner))
    }

    fn overrides(&self) -> Result<Values, NodeError> {
        let origin = ConfigSource::Override;
        let given: ServerProperties = self.overrides.iter().cloned().collect();
        let topic_keys = given.iter().filter(|(key, _)| !is_log_synonym(key));
        let checked = LogConfig::builder().properties(topic_keys);
        checked.map(drop).map_err(|source| NodeError::Config { origin, source })?;
        let mut values = Values::default();
        let mut errors = values.apply(origin, given.iter());
        values.build(&mut errors);
        errors.into_iter().next().map_or(Ok(values), Err)
    }

    fn find_metadata(
        &self,
        probe: &Probe,
        server: &ServerProperties,
        log_dirs: &[LogDir],
    ) -> Result<Option<PathBuf>, NodeError> {
        let log_in =
            |dir: &Path| Some(dir.join(MetadataLog::DIR_NAME)).filter(|log| probe.is_dir(log));
        if let Some(given) = &self.metadata_log_dir {
            let parent = given.parent().filter(|_| given.ends_with(MetadataLog::DIR_NAME));
            let dir = parent.unwrap_or(given);
            check_cluster(probe, log_dirs, dir)?;
            return log_in(dir).map(Some).ok_or(NodeError::NoMetadataLog { path: given.clone() });
        }
        let configured = server.metadata_log_dir();
        let configured = configured.filter(|dir| check_cluster(probe, log_dirs, dir).is_ok());
        // Kafka's default is the first of `log.dirs`; a copy on another disk would be stale.
        let is_ours =
            |dir: &PathBuf| log_dirs.iter().any(|ours| probe.is_same_dir(ours.path(), dir));
        let configured = configured.into_iter().chain(server.log_dirs().filter(is_ours));
        let given = log_dirs.iter().map(|dir| dir.path().to_path_buf());
        Ok(configured.chain(given).find_map(|dir| log_in(&dir)))
    }
}

/// Classifies a node whose metadata log was not found.
fn kind(probe: &Probe, server: &ServerProperties, dirs: &[LogDir]) -> NodeKind {
    let has_file = |name| dirs.iter().any(|dir| probe.may_exist(&dir.path().join(name)));
    let formatted: Vec<_> = dirs.iter().filter_map(|dir| formatted_by(probe, dir.path())).collect();
    if formatted.contains(&NodeKind::Kraft)
        || has_file(files::BOOTSTRAP)
        || has_file(MetadataLog::DIR_NAME)
        || server.get("metadata.log.dir").is_some()
    {
        NodeKind::Kraft
    } else if let Some(kind) = formatted.first() {
        *kind
    } else if server.get("zookeeper.connect").is_some() {
        NodeKind::ZooKeeper
    } else if has_file(MetaProperties::FILE_NAME) || server.get("process.roles").is_some() {
        // An empty or corrupt `meta.properties` gets the kind that assumes the least.
        NodeKind::Kraft
    } else {
        NodeKind::Standalone
    }
}

fn conflict(probe: &Probe, one: &Path, other: &Path) -> Option<MetaConflict> {
    probe.identity(one)?.check_beside(&probe.identity(other)?).err()
}

fn check_cluster(probe: &Probe, dirs: &[LogDir], other: &Path) -> Result<(), NodeError> {
    match dirs.iter().find(|dir| conflict(probe, dir.path(), other) == Some(MetaConflict::Cluster))
    {
        Some(dir) => Err(NodeError::OtherCluster { path: dir.path().into(), other: other.into() }),
        None => Ok(()),
    }
}
