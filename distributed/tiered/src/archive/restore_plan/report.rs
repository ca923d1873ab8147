//! The progress and the result of a restore.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use alluvium_log_manager::repair::install::{CommitChange, Installer, Plan};
use alluvium_log_manager::{Offset, Timestamp};

use crate::PartitionId;
use crate::archive::{ArchivedLog, Findings, RestoreSummary};

/// Follows a restore. `()` ignores all events.
pub trait RestoreObserver {
    /// Receives a file of the node that was restored.
    fn file(&mut self, _path: &Path) {}

    /// Receives the size of each download.
    fn progress(&mut self, _bytes: u64) {}

    /// Receives a partition that is in place.
    fn partition(&mut self, _log: &ArchivedLog, _restored: &RestoredPartition) {}

    /// Restores the caller's own state, such as a store's consumer positions, before the
    /// destination is released. A failure among the findings leaves the restore unfinished.
    fn finish(&mut self, _installer: &Installer, _restored: &[RestoredPartition]) -> Findings {
        Findings::default()
    }
}

impl RestoreObserver for () {}

/// A partition that a restore has installed, or that a dry run would.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RestoredPartition {
    /// The partition in the backup.
    pub id: PartitionId,
    /// Its path and adaptations.
    pub plan: Plan,
    /// The log start offset and the log end offset.
    pub offsets: Range<Offset>,
    /// The size of its segments.
    pub bytes: u64,
    /// The work that it took.
    pub summary: RestoreSummary,
}

/// A task that remains for the operator, in the order of execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NextStep {
    /// Create the [topics](crate::archive::RestoreSource::topics) that the cluster lacks.
    CreateTopics,
    /// Resolve the findings, and repeat the restore.
    Repeat,
    /// Restore the same backups on the other replicas' brokers before any of them starts.
    RestoreOtherReplicas,
    /// Start the broker or the application.
    Start,
    /// Let the compacted replicas catch up before their leaders may remove newer tombstones.
    CatchUpBy(Timestamp),
    /// Set the [groups' offsets](crate::archive::RestoreSource::group_offsets) in the cluster.
    SetOffsets,
    /// Lower any position past the end of an unreplicated partition before its producers resume.
    RewindGroups,
}

/// What a restore has done.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The times of the oldest and the newest copy, unless they came from tiered storage alone.
    pub backup_times: Option<RangeInclusive<Timestamp>>,
    /// The partitions that came back.
    pub restored: Vec<RestoredPartition>,
    /// The partitions that were left alone or left out on purpose.
    pub skipped: Vec<PartitionId>,
    /// The other selected partitions.
    pub failed: Vec<PartitionId>,
    /// The commits that had to change.
    pub commits: Vec<CommitChange>,
    /// The remaining tasks.
    pub next_steps: BTreeSet<NextStep>,
}
