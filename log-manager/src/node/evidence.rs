//! Facts about a node and its topics that are on disk outside the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use alluvium_recovery::{
    CheckpointKind, MetaProperties, MetaVersion, OffsetCheckpoint, Properties,
};
use alluvium_segment::{Io, files};

use super::{LogDir, NodeError, NodeKind};

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The topics that have an entry in a cleaner checkpoint.
    pub(super) compacted: BTreeSet<String>,
    /// The topics that have an entry in a log start checkpoint. Kafka always writes one for a
    /// tiered partition, and otherwise only if the log starts inside a segment.
    pub(super) with_log_start: BTreeSet<String>,
    /// The log start checkpoint of each log directory.
    pub(super) log_starts: BTreeMap<PathBuf, OffsetCheckpoint>,
    /// Whether the node has run with tiered storage enabled.
    pub(super) has_remote_storage: bool,
    /// The example broker's topic configs.
    pub(super) broker_topics: BTreeMap<String, Vec<(String, String)>>,
}

impl Evidence {
    /// Adds what `dir` shows. Unreadable checkpoints are left for the loader to report.
    pub(super) fn add(&mut self, dir: &LogDir) -> Result<(), NodeError> {
        let (io, dir) = (Io::new(), dir.path());
        for (kind, topics) in [
            (CheckpointKind::Cleaner, &mut self.compacted),
            (CheckpointKind::LogStart, &mut self.with_log_start),
        ] {
            let checkpoint = OffsetCheckpoint::read(&io, kind, dir).unwrap_or_default();
            topics.extend(checkpoint.iter().map(|(partition, _)| partition.topic().to_owned()));
            if kind == CheckpointKind::LogStart {
                self.log_starts.insert(dir.into(), checkpoint);
            }
        }
        self.has_remote_storage |= dir.join(files::REMOTE_INDEX_CACHE).exists();
        let path = dir.join(files::BROKER_TOPICS);
        if !path.exists() {
            return Ok(());
        }
        let topics = Properties::read_optional(&io, &path).map_err(NodeError::file)?;
        for (name, value) in topics.unwrap_or_default().iter() {
            if let Some((topic, key)) = name.split_once('/') {
                let config = self.broker_topics.entry(topic.to_owned()).or_default();
                config.push((key.to_owned(), value.to_owned()));
            }
        }
        Ok(())
    }
}

/// Reads `meta.properties` if it exists and is valid.
pub(super) fn identity(dir: &Path) -> Option<MetaProperties> {
    MetaProperties::read(&Io::new(), dir).ok().flatten()
}

/// Returns the kind of node that formatted `dir`, or `None` if it has no valid `meta.properties`.
pub(super) fn formatted_by(dir: &Path) -> Option<NodeKind> {
    let meta = identity(dir).filter(|meta| meta.node_id.is_some())?;
    if meta.version == MetaVersion::V0 {
        return Some(NodeKind::ZooKeeper);
    }
    // Kafka starts the file with a date comment; Alluvium writes exactly `to_text`.
    let text = std::fs::read_to_string(dir.join(MetaProperties::FILE_NAME)).ok();
    let is_ours = meta.directory_id.is_some() && text == Some(meta.to_text());
    Some(if is_ours { NodeKind::Standalone } else { NodeKind::Kraft })
}
