//! Offline inspection, verification and salvage of log directories (feature `repair`).
//!
//! - [`verify`] checks files, partitions or log directories and reports each [`Finding`].
//! - [`Salvage`] copies the valid batches of a corrupt partition into a new partition.
//! - [`Search`] finds records in parallel, and [`Import`] builds a partition from records.
//! - [`Partition`], [`LogFile`] and [`Scanner`] read files that are too corrupt to open as a
//!   [`Log`](crate::Log). They never write, lock or map a file.
//!
//! The readers work while another process runs a broker on the directory; see [`is_live`].
//!
//! Corrupt batches are returned as values, so that the caller can continue past them. A
//! [`RepairError`] means that a path could not be read or written.

#![expect(clippy::missing_errors_doc, reason = "the readers share the error rule stated above")]

mod error;
mod import;
mod live;
mod log_end;
mod log_file;
mod missing;
mod parallel;
mod partition;
mod payload;
mod salvage;
mod scanner;
mod search;
mod tail;
mod verify;

pub use error::RepairError;
pub use import::{Import, ImportError, ImportRecord};
pub use live::{is_live, read_io, rechecks, set_max_read_rate};
pub use log_end::LogEnd;
pub use log_file::{LogFile, kafka_extension};
pub use parallel::{default_jobs, run_ordered};
pub use partition::{FileInfo, OtherFile, Partition, SegmentFiles, is_state_file, log_dirs};
pub use payload::PayloadReader;
pub use salvage::{Loss, Salvage, SalvageEvent, SalvageSummary};
pub use scanner::{ScanStep, Scanner};
pub use search::{RecordFilter, Search, SearchEvent};
pub use verify::{Finding, FindingKind, Severity, VerifyEvent, VerifySummary, verify};
