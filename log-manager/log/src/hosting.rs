//! The API for a program that owns many logs, as `LogManager` and the store do.
//!
//! | The host | Calls |
//! |---|---|
//! | Locks a log directory | `removal::finish`, `journal::replay`, [`DirHealth::sharing`] |
//! | Opens a log | [`LogState::resolve`], [`LogOptions::managed`], [`LogOptions::offset_keeper`] |
//! | Hands a log to its callers | [`Log::set_host`], [`Log::unhosted`] |
//! | Stores a config | [`Log::effective_config`], [`Log::prepare_config_change`] |
//! | Writes checkpoints | [`Log::recovery_point`], [`Log::log_start_to_checkpoint`] |
//! | Skips unchanged logs | [`Log::watch`] |
//! | Runs timers | [`Log::run_periodic`], for each of [`PeriodicWork::ALL`] |
//! | Keeps records for its readers | [`Log::set_compaction_guard`] |
//! | Creates a future replica | [`Log::hold_for_move`] |
//! | Promotes it | [`Log::freeze`], [`Log::take_name`], [`Log::inherit_hold`] |
//! | Deletes a log | [`Log::abandon_as`] |
//! | Loses a disk | [`DirHealth::fail`], [`Log::detach_tasks`], [`Log::abandon_at_once`] |
//! | Syncs or closes many logs | [`SharedSync`], [`sync_threads`] |
//! | Commits many logs with one write | [`CommitJournal`], [`GroupCommit`] |
//! | Inspects a log that is not open | [`DirGaps`], [`last_match`], [`skip_older`] |
//!
//! [`Log::abandon_as`]: crate::Log::abandon_as
//! [`Log::abandon_at_once`]: crate::Log::abandon_at_once
//! [`Log::detach_tasks`]: crate::Log::detach_tasks
//! [`Log::effective_config`]: crate::Log::effective_config
//! [`Log::freeze`]: crate::Log::freeze
//! [`Log::hold_for_move`]: crate::Log::hold_for_move
//! [`Log::inherit_hold`]: crate::Log::inherit_hold
//! [`Log::log_start_to_checkpoint`]: crate::Log::log_start_to_checkpoint
//! [`Log::prepare_config_change`]: crate::Log::prepare_config_change
//! [`Log::recovery_point`]: crate::Log::recovery_point
//! [`Log::run_periodic`]: crate::Log::run_periodic
//! [`Log::set_compaction_guard`]: crate::Log::set_compaction_guard
//! [`Log::set_host`]: crate::Log::set_host
//! [`Log::take_name`]: crate::Log::take_name
//! [`Log::unhosted`]: crate::Log::unhosted
//! [`Log::watch`]: crate::Log::watch
//! [`LogOptions::managed`]: crate::LogOptions::managed
//! [`LogOptions::offset_keeper`]: crate::LogOptions::offset_keeper

use std::io;
use std::path::PathBuf;

pub use alluvium_node::{CheckpointKeeper, OffsetKeeper};
use alluvium_segment::LockError;
pub use alluvium_tasks::{
    Lease, Tracked, backoff_ms, device_default, parallel_map, process_default,
};

use crate::LogError;
pub use crate::gaps::DirGaps;
pub use crate::log::{
    CleaningView, CommitJournal, CompactionGuard, DirHealth, GroupCommit, InFlight, JournalMember,
    LogHost, LogState, PeriodicWork, Running, SharedSync, ShortagePolicy, TombstoneHold, WeakLog,
    check_truncation, sync_threads,
};
pub use crate::reader::{last_match, skip_older};

/// Returns the error for a directory that cannot be created, listed or deleted.
#[must_use]
pub const fn directory_error(path: PathBuf, source: io::Error) -> LogError {
    LogError::Directory { path, source }
}

/// Returns the error for a log directory that cannot be locked.
#[must_use]
pub const fn lock_error(source: LockError) -> LogError {
    LogError::Lock { source }
}
