//! Backs up partitions, and reads and restores them from the bucket alone (feature `archive`).
//!
//! - [`Backup`] copies a partition directory incrementally, also while a broker uses it.
//! - [`BackupRun`] names the backup of a whole node, and adds its metadata log.
//! - [`Cut`] fixes the end offsets of a run, and [`Lease`] keeps other writers away.
//! - [`Selection`] finds the partitions in a bucket.
//! - [`ArchivedLog`] reads one of them, whether it was tiered or backed up.
//! - [`Restore`] rebuilds partition directories.
//!
//! Every fallible function returns an [`ArchiveError`] that names the object or file.

#![expect(clippy::missing_errors_doc, reason = "the functions share the error rule stated above")]

mod access;
mod backup;
mod compare;
mod copy;
mod cut;
mod error;
mod finding;
mod generation;
mod history;
mod lease;
mod listing;
mod log;
mod loss;
mod node_files;
mod part;
mod prune;
mod records;
mod restore;
mod rewrites;
mod run;
mod source;
mod topic;

pub use backup::{Backup, BackupProgress, BackupSummary};
pub use cut::{Cut, SplitTransaction};
pub use error::ArchiveError;
pub use finding::{Finding, FindingKind, Findings, Severity, some_of};
pub(crate) use lease::Holder;
pub use lease::Lease;
pub use listing::Selection;
pub use log::{ArchivedLog, Extent};
pub use loss::Loss;
pub use restore::{Restore, RestoreSummary};
pub use run::{BackupRun, RunPartition};
pub use topic::TopicInfo;

type Result<T, E = ArchiveError> = std::result::Result<T, E>;
