#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "the readers share the error rule stated above")]

mod error;
mod import;
pub mod inspect;
pub mod install;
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

#[doc(inline)]
pub use alluvium_node::{cache_checkpoints, read_io, set_max_read_rate};
pub use error::RepairError;
pub use import::{Import, ImportError, ImportRecord};
pub use live::{is_deleted, is_live, rechecks};
pub use log_end::LogEnd;
pub use log_file::{LogFile, kafka_extension};
pub use parallel::{default_jobs, run_ordered};
pub use partition::{
    FileInfo, OtherFile, Partition, SegmentFiles, is_state_file, log_dirs, partition_paths,
};
pub use payload::PayloadReader;
pub use salvage::{Loss, Salvage, SalvageEvent, SalvageSummary};
pub use scanner::{ScanStep, Scanner};
pub use search::{RecordFilter, Search, SearchEvent};
pub use verify::{Finding, FindingKind, Severity, VerifyEvent, VerifySummary, verify};
