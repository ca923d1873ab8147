//! The evidence that a partition has segments in remote storage.
//!
//! Raising the log start offset of a tiered partition makes Kafka delete its remote segments. If
//! the evidence cannot be read, the partition therefore counts as tiered and its config as unknown.

use alluvium_recovery::CheckpointKind;
use alluvium_segment::Io;

use super::decide::{REMOTE_STORAGE, Sources};
use super::dir_kind::{names, segment_base};
use super::log_dir::CHECKPOINT_HEADER_BYTES;
use super::probe::Probe;
use super::values::Values;
use super::{ConfigSource, Node, NodeError, NodeKind, PartitionPath};
use crate::LogConfig;

/// Why a partition counts as tiered. Callers may have different policies, but read the same facts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TieringEvidence {
    /// The source that sets `remote.storage.enable=true`, if one does.
    pub stated_by: Option<ConfigSource>,
    /// Whether the partition has a catalog of remote segments, or that cannot be ruled out.
    pub has_catalog: bool,
    /// Whether the checkpointed log start offset suggests remote segments. This is considered only
    /// if the metadata log does not have the topic.
    ///
    /// It does if the checkpoint lists the topic on a node that has used tiered storage. On a Kafka
    /// disk, so does an entry below the first local segment, or a missing or headerless checkpoint
    /// if that segment starts above 0.
    pub starts_below_local: bool,
}

impl Node {
    /// Adds what the partition's files show about remote segments.
    pub(super) fn add_tiering_evidence(
        &self,
        probe: &Probe,
        partition: &PartitionPath,
        is_foreign: bool,
        sources: &mut Sources,
    ) {
        let no_keys = Values::default();
        let stated = sources.stated(&no_keys, REMOTE_STORAGE);
        let is_stated = stated.is_some_and(|it| it.value == "true")
            || sources.keys.as_ref().is_some_and(LogConfig::remote_storage);
        // A check that cannot be made counts as evidence, and its error makes the config unknown.
        let mut checked =
            |found: Result<bool, _>| found.map_err(|it| sources.errors.push(it)) != Ok(false);
        sources.tiering.has_catalog = checked(partition.has_catalog().map_err(NodeError::file));
        sources.tiering.starts_below_local = sources.in_metadata.is_none()
            && checked(self.starts_below_local(probe, partition, is_foreign, is_stated));
    }

    /// Returns whether the checkpointed log start offset suggests segments in remote storage.
    fn starts_below_local(
        &self,
        probe: &Probe,
        partition: &PartitionPath,
        is_foreign: bool,
        is_stated: bool,
    ) -> Result<bool, NodeError> {
        let is_kafka = is_foreign || self.kind != NodeKind::Standalone;
        if let Some(source) = self.evidence.unreadable_log_start.clone()
            && (self.evidence.has_remote_storage || is_kafka)
        {
            return Err(NodeError::Checkpoint { source });
        }
        let local_start = || match names(partition.path()) {
            Err(NodeError::File { source }) if source.is_not_found() => Ok(None),
            names => Ok(names?.iter().find_map(|name| segment_base(name))),
        };
        let (known, kind) = (&self.evidence.log_starts, CheckpointKind::LogStart);
        // Kafka's checkpoint has a header even without entries. Before 0.11 there was no such file.
        let is_expected = self.kind == NodeKind::Kraft || self.evidence.has_remote_storage;
        let size = probe.metadata(&kind.path(partition.log_dir())).map(|it| it.len());
        if is_kafka && size.map_or(is_expected, |bytes| bytes < CHECKPOINT_HEADER_BYTES) {
            return Ok(local_start()?.is_some_and(|local| local.get() > 0));
        }
        let key = partition.topic_partition();
        let Some(key) = key.filter(|it| self.evidence.with_log_start.contains(it.topic())) else {
            return Ok(false);
        };
        if self.evidence.has_remote_storage || !(is_kafka || is_stated) {
            return Ok(self.evidence.has_remote_storage);
        }
        let read = || {
            let checkpoint = super::LogDir::new(partition.log_dir()).checkpoint(&Io::new(), kind);
            probe.ok(checkpoint.map_err(NodeError::file))?.offset(&key)
        };
        let log_start = known.get(partition.log_dir()).map_or_else(read, |it| it.offset(&key));
        Ok(log_start.zip(local_start()?).is_some_and(|(log_start, local)| log_start < local))
    }
}
