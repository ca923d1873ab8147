//! Read-only startup checks that decide whether the broker can serve a disk safely.

use std::path::PathBuf;

use alluvium_log_manager::node::{MetadataLog, Node, NodeError, NodeKind, ServerProperties};
use alluvium_record_format::Uuid;
use alluvium_recovery::FileError;

use crate::settings::{Settings, SettingsError};

/// The reason that the broker does not serve a disk.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0}")]
    InvalidConfig(String),
    #[error("topic `{0}` uses tiered storage in a Kafka cluster; start the broker with --cluster")]
    Tiered(String),
    #[error(
        "topic `{0}` uses tiered storage; set `remote.log.storage.system.enable` and its bucket"
    )]
    TieringDisabled(String),
    #[error(
        "{} has no meta.properties, and the log directory with ID {id} is missing; mount its disk, \
         remove it from `log.dirs`, or give up its partitions with --recreate-lost-partitions",
        path.display()
    )]
    Unmounted { path: PathBuf, id: Uuid },
    #[error(
        "{} is not formatted, and /etc/fstab lists {} above it, which is not mounted; mount it, or \
         give up its partitions with --recreate-lost-partitions",
        path.display(),
        point.display()
    )]
    NotMounted { path: PathBuf, point: PathBuf },
    #[error(
        "`process.roles` or `controller.quorum.voters` describes a cluster member; start the \
         broker with --cluster, or remove those keys to run it standalone"
    )]
    MemberConfig,
    #[error("{0} (--allow-unsupported-metadata serves the disk anyway)")]
    Unsupported(Unsupported),
}

/// Cluster metadata that the broker cannot read or cannot enforce.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error(
        "Kafka formatted this disk, but its metadata log was not found, so topic configs and ACLs \
         are unknown; list every directory in `log.dirs`, or set `metadata.log.dir`; if Kafka \
         never ran here, `meta.properties` is corrupt, so restore it"
    )]
    NoMetadataLog,
    #[error(
        "this disk belongs to a cluster; start the broker with --cluster, because records written \
         without it would diverge from the other replicas"
    )]
    InCluster,
    #[error("this disk's topic configs and ACLs are in ZooKeeper, which the broker cannot read")]
    ZooKeeper,
    #[error("this disk has Kafka's metadata log but no meta.properties; restore that file")]
    NoIdentity,
    #[error("the metadata log {} is corrupt or incomplete: {problem}", path.display())]
    Corrupt { path: PathBuf, problem: String },
    #[error("the metadata log contains {0}, which this broker cannot enforce")]
    Unenforced(&'static str),
    #[error("dynamic broker config in the metadata log: {0}")]
    DynamicConfig(Box<SettingsError>),
    #[error("partition {0} has replicas on other brokers, and writes here would diverge from them")]
    Replicated(String),
    #[error("partition {0} is in a log directory that is missing from `log.dirs`")]
    MissingDir(String),
    #[error("the log directory with ID {0}, which this broker used, is missing from `log.dirs`")]
    MissingOwnDir(Uuid),
}

/// Reads the node model, applies its dynamic broker configs to `settings`, and checks it.
pub(crate) fn inspect(settings: &mut Settings) -> Result<Node, DiskError> {
    let mut options = Node::options().defaults(settings.logs.log_defaults()).formats_dirs();
    if settings.has_config_file {
        // On Kafka's disks, a config file states the default retention time even by omitting it.
        options = options.server_properties(ServerProperties::default());
    }
    // A directory that only this broker has used has no metadata log, whatever the config says.
    let has_log = |dir: &&PathBuf| dir.join(MetadataLog::DIR_NAME).exists();
    if let Some(dir) = settings.metadata_log_dir.as_ref().filter(has_log) {
        options = options.metadata_log_dir(dir);
    }
    let node = options.open_dirs(&settings.logs.log_dirs())?;
    if let Some(error) = node.errors().first() {
        return Err(DiskError::InvalidConfig(crate::error::chain(error)));
    }
    if settings.is_member_config() {
        // No other node would ever see the records. A Kafka disk has its own checks below.
        if node.kind() == NodeKind::Standalone {
            return Err(DiskError::MemberConfig);
        }
        tracing::warn!("running standalone with the config of a member; use --cluster to join");
    }
    let found = match (node.metadata_log(), node.kind()) {
        (Some(log), _) => check_metadata(&node, log, settings),
        (None, NodeKind::Standalone) => {
            check_mounts(&node, settings)?;
            Vec::new()
        }
        (None, NodeKind::ZooKeeper) => vec![Unsupported::ZooKeeper],
        (None, _) if node.is_cluster_member() => Vec::new(),
        (None, _) => vec![Unsupported::NoMetadataLog],
    };
    let in_cluster = node.is_cluster_member().then_some(Unsupported::InCluster);
    for unsupported in in_cluster.into_iter().chain(found) {
        if !settings.allow_unsupported_metadata {
            return Err(DiskError::Unsupported(unsupported));
        }
        tracing::warn!("continuing because of --allow-unsupported-metadata: {unsupported}");
    }
    Ok(node)
}

/// Refuses to format what may be the mount point of a missing disk. Clients would recreate its
/// partitions there.
fn check_mounts(node: &Node, settings: &Settings) -> Result<(), DiskError> {
    let absent = node.absent_directory_ids().first().copied();
    let unformatted = node.log_dirs().iter().filter(|dir| dir.identity().is_none());
    for dir in unformatted.filter(|_| !settings.recreate_lost_partitions) {
        let path = dir.path().to_path_buf();
        if let Some(id) = absent {
            return Err(DiskError::Unmounted { path, id });
        }
        if let Some(point) = alluvium_platform::mount::unmounted_above(&path) {
            return Err(DiskError::NotMounted { path, point });
        }
    }
    if let Some(id) = absent {
        tracing::warn!(%id, "a log directory is missing from `log.dirs`");
    }
    Ok(())
}

fn check_metadata(node: &Node, log: &MetadataLog, settings: &mut Settings) -> Vec<Unsupported> {
    let image = log.image();
    let mut found = Vec::from_iter(node.node_id().is_none().then_some(Unsupported::NoIdentity));
    if let Some(problem) = log.problems().first() {
        found.push(Unsupported::Corrupt { path: log.path().into(), problem: problem.to_string() });
    }
    for (is_present, name) in [
        (image.has_acls(), "ACLs"),
        (image.has_scram_credentials(), "SCRAM credentials"),
        (image.has_client_quotas(), "client quotas"),
    ] {
        found.extend(is_present.then_some(Unsupported::Unenforced(name)));
    }
    let own = image.broker_configs(node.node_id().unwrap_or(-1));
    if let Err(error) = settings.apply_dynamic(own, image.cluster_configs()) {
        found.push(Unsupported::DynamicConfig(Box::new(error)));
    }
    found.extend(check_assignments(node, log).err());
    found.extend(node.absent_broker_dirs().map(Unsupported::MissingOwnDir));
    found
}

/// Checks that each of this node's partitions is unreplicated and in a configured directory.
///
/// With a directory missing, a client could recreate one of its partitions on another disk.
fn check_assignments(node: &Node, log: &MetadataLog) -> Result<(), Unsupported> {
    let Some(id) = node.node_id() else { return Ok(()) };
    let missing = node.absent_directory_ids();
    for topic in log.image().topics() {
        for (index, partition) in topic.partitions().filter(|(_, it)| it.replicas.contains(&id)) {
            let name = || format!("{}-{index}", topic.name());
            if partition.replicas.len() > 1 {
                return Err(Unsupported::Replicated(name()));
            }
            if partition.directories.iter().any(|dir| missing.contains(dir)) {
                return Err(Unsupported::MissingDir(name()));
            }
        }
    }
    Ok(())
}
