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
    pub starts_below_local: bool,
}
