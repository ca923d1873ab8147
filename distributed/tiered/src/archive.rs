//! Backs up partitions, and reads and restores them from the bucket alone (feature `archive`).
//!
//! - [`NodeBackup`] backs up a node, and [`BackupRun`] describes one such backup.
//! - [`Backup`] copies a partition directory incrementally, also while a broker uses it.
//! - [`Cut`] fixes the end offsets of several partitions, and [`Lease`] keeps other writers away.
//! - [`Selection`] finds the partitions in a bucket.
//! - [`ArchivedLog`] reads one of them, whether it was tiered or backed up.
//! - [`RestorePlan`] checks and restores a node or a cluster.
//! - [`RestoreSource::check`] compares a node with its backup, also while the broker runs.
//!
//! Every fallible function returns an [`ArchiveError`] that names the object or file.

#![expect(clippy::missing_errors_doc, reason = "the functions share the error rule stated above")]

mod accept;
mod access;
mod backup;
mod compare;
mod copy;
mod cut;
mod error;
mod facts;
mod finding;
mod generation;
mod history;
mod identity;
mod lease;
mod lines;
mod listing;
mod log;
mod loss;
mod node_backup;
mod node_files;
mod part;
mod prune;
mod records;
mod restore;
mod restore_check;
mod restore_plan;
mod restore_source;
mod retention;
mod rewrites;
mod run;
mod scratch;
mod source;
mod topic;
mod unproven;
mod view;

pub use backup::{Backup, BackupProgress, BackupSummary};
pub use cut::Cut;
pub use error::ArchiveError;
pub use finding::{Finding, FindingKind, Findings, Severity, some_of};
pub(crate) use lease::Holder;
pub use lease::Lease;
pub use listing::Selection;
pub use log::{ArchivedLog, Extent};
pub use loss::Loss;
pub use node_backup::{AcceptLoss, BackupEvent, BackupPlan, BackupReport, NodeBackup};
use restore::Restore;
pub use restore::RestoreSummary;
pub use restore_plan::{
    NextStep, PlannedPartition, RestoreObserver, RestorePlan, RestoreReport, RestoredPartition,
};
pub use restore_source::{
    ExistingPartition, GroupOffsets, RestoreOptions, RestoreSource, SavedTopic,
};
pub use run::{BackupRun, RunPartition};
pub use scratch::ScratchDir;
pub use topic::TopicInfo;
pub use view::{BucketView, RunChoice, ViewOptions};

type Result<T, E = ArchiveError> = std::result::Result<T, E>;
