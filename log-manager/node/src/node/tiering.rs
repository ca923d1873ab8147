//! The evidence that a partition has segments in remote storage.

use super::ConfigSource;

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
