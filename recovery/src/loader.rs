//! Loads and repairs a partition directory: `docs/internals/recovery.md`.

mod apply;
mod change;
mod config;
mod deferred;
mod directory;
mod engine;
mod error;
mod failed_sync;
mod foreign;
mod last_roll;
mod leftovers;
mod names;
mod neighbours;
mod overlap;
mod plan;
mod prefix;
mod progress;
mod quarantine;
mod recover;
mod report;
mod resume;
mod segment_scan;
mod snapshots;
mod split;
mod state_files;
mod swap;
mod tail;
mod unhosted;

pub use change::{Change, Reason, Step};
pub use config::LoadConfig;
pub use error::LoadError;
pub use foreign::refuse_foreign;
pub use plan::{LoadPlan, LoadedLog, load, plan};
pub use progress::Progress;
pub use report::{LoadReport, RecoveredSegment, SwapFault, Warning};

use engine::Loader;
