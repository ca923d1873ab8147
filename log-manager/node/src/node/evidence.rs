//! Facts about a node and its topics that are on disk outside the metadata log.
//!
//! A disk without `meta.properties` counts as Kafka's if it has a file such as
//! `bootstrap.checkpoint` or an empty `cleaner-offset-checkpoint`. `partition.metadata` and
//! internal topics count too, except for a `LogManager`, whose program may be a broker. These signs
//! do not affect a topic with a stored config.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_platform::Shortage;
use alluvium_record_format::Uuid;
use alluvium_recovery::{
    CheckpointKind, CleanShutdown, FileError, MetaProperties, MetaVersion, OffsetCheckpoint,
};
use alluvium_segment::{Io, files};
use parking_lot::Mutex;

use super::broker_topics::ByTopic;
use super::error::with_causes;
use super::probe::Probe;
use super::topic_defaults::internal;
use super::{BrokerLogDirs, LogDir, NodeError, NodeKind, PartitionPath};

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The topics that have an entry in a cleaner checkpoint.
    pub(super) compacted: Mutex<BTreeSet<String>>,
    /// The topics that have an entry in a log start checkpoint. Kafka always writes one for a
    /// tiered partition, and otherwise only if the log starts inside a segment.
    pub(super) with_log_start: BTreeSet<String>,
    /// The log start checkpoint of each log directory.
    pub(super) log_starts: BTreeMap<PathBuf, OffsetCheckpoint>,
    /// Whether the node has run with tiered storage enabled.
    pub(super) has_remote_storage: bool,
    /// Each current copy of the standalone broker's topic configs.
    pub(super) broker_topics: Vec<ByTopic>,
    /// The standalone broker's log directories, if any of them has a list.
    pub(super) broker_log_dirs: Option<BTreeSet<Uuid>>,
    /// The failure to read a cleaner checkpoint, which may have listed any topic.
    pub(super) unreadable_cleaner: Option<String>,
    /// The failure to read a log start checkpoint, which may have listed any topic.
    pub(super) unreadable_log_start: Option<Arc<FileError>>,
    /// Whether the caller supplied the topic defaults as the program that owns the disk. It may be
    /// a broker, and assign topic IDs.
    pub(super) has_own_defaults: bool,
    /// The log directories without `meta.properties`, and whether each looks like Kafka's.
    pub(super) unformatted: BTreeMap<PathBuf, bool>,
}

impl Evidence {
    /// Adds what `dir` shows. The loader reports unreadable checkpoints.
    pub(super) fn add(&mut self, probe: &Probe, dir: &LogDir) -> Result<(), NodeError> {
        let (io, dir) = (Io::new(), dir.path());
        for (kind, topics) in [
            (CheckpointKind::Cleaner, self.compacted.get_mut()),
            (CheckpointKind::LogStart, &mut self.with_log_start),
        ] {
            let checkpoint = match OffsetCheckpoint::read(&io, kind, dir) {
                Ok(checkpoint) => checkpoint,
                Err(error) if Shortage::of(&error).is_some() => return Err(NodeError::file(error)),
                Err(error) if error.is_not_found() || !probe.is_dir(dir) => {
                    OffsetCheckpoint::default()
                }
                Err(error) if kind == CheckpointKind::Cleaner => {
                    self.unreadable_cleaner = Some(with_causes(&error));
                    continue;
                }
                Err(error) => {
                    self.unreadable_log_start = Some(Arc::new(error));
                    continue;
                }
            };
            topics.extend(checkpoint.iter().map(|(partition, _)| partition.topic().to_owned()));
            if kind == CheckpointKind::LogStart {
                self.log_starts.insert(dir.into(), checkpoint);
            }
        }
        self.has_remote_storage |= probe.may_exist(&dir.join(files::REMOTE_INDEX_CACHE));
        if probe.may_exist(&dir.join(files::BROKER_LOG_DIRS)) {
            let ids = BrokerLogDirs::read(&io, dir).map_err(NodeError::file)?;
            self.broker_log_dirs.get_or_insert_default().extend(ids.into_iter().flatten());
        }
        if !probe.may_exist(&dir.join(files::BROKER_TOPICS))
            && !probe.exists(&dir.join(files::META_PROPERTIES))
        {
            let is_kafka = has_kafka_traces(probe, dir)
                || (!self.has_own_defaults && has_broker_traces(probe, &LogDir::new(dir)));
            self.unformatted.insert(dir.into(), is_kafka);
        }
        Ok(())
    }
}

/// Returns whether a log directory has files that only Kafka leaves.
fn has_kafka_traces(probe: &Probe, dir: &Path) -> bool {
    // Kafka creates this checkpoint as an empty file, whereas Alluvium always writes the header.
    let is_empty =
        probe.metadata(&dir.join(files::CLEANER_OFFSETS)).is_some_and(|it| it.len() == 0);
    is_empty
        || [files::REMOTE_INDEX_CACHE, files::BOOTSTRAP]
            .iter()
            .any(|it| probe.exists(&dir.join(it)))
}

/// Returns whether a log directory has files that only a broker leaves, Kafka or an integrator's.
fn has_broker_traces(probe: &Probe, dir: &LogDir) -> bool {
    let marker = CleanShutdown::read(&Io::new(), dir.path()).map_err(NodeError::file);
    let is_internal =
        |it: &PartitionPath| it.name().is_some_and(|it| !internal(&it.topic).is_empty());
    probe.ok(marker).flatten().is_some_and(|it| it.broker_epoch.is_some())
        || probe.ok(dir.partitions()).is_some_and(|it| it.iter().any(is_internal))
}

/// Returns the kind of node that formatted `dir`, or `None` if it has no valid `meta.properties`.
pub(super) fn formatted_by(probe: &Probe, dir: &Path) -> Option<NodeKind> {
    let meta = probe.identity(dir).filter(|meta| meta.node_id.is_some())?;
    if meta.version == MetaVersion::V0 {
        return Some(NodeKind::ZooKeeper);
    }
    // Kafka starts the file with a date comment; Alluvium writes exactly `to_text`.
    let path = dir.join(MetaProperties::FILE_NAME);
    let text = probe.io(&path, std::fs::read_to_string(&path));
    let is_ours = meta.directory_id.is_some() && text == Some(meta.to_text());
    Some(if is_ours { NodeKind::Standalone } else { NodeKind::Kraft })
}
