//! The API for a manager, a cleaner or a broker of your own.
//!
//! This page lists the calls that Alluvium's manager, cleaner and broker need beyond the common
//! ones of [`Log`]. A program that uses them takes over the checks of those components.
//!
//! # A manager
//!
//! A manager, or host, owns the logs of a log directory, as `LogManager` does.
//!
//! | The host | Calls |
//! |---|---|
//! | Locks a log directory | `removal::finish`, `journal::replay`, [`DirHealth::sharing`] |
//! | Opens a log | [`LogState::resolve`], [`LogOptions::managed`], [`LogOptions::offset_keeper`] |
//! | Reports on its startup | [`Log::load_report`], [`Log::missing_at_open`] |
//! | Hands a log to its callers | [`Log::set_host`], [`Log::unhosted`], [`Log::check_open`] |
//! | Stores a config | [`Log::effective_config`], [`Log::prepare_config_change`] |
//! | Writes checkpoints | [`Log::recovery_point`], [`Log::log_start_to_checkpoint`] |
//! | Skips unchanged logs | [`Log::watch`] |
//! | Reports sizes | [`Log::segment_count`], [`Log::recovery_bytes`] |
//! | Runs timers | [`Log::run_periodic`], for each of [`PeriodicWork::ALL`] |
//! | Releases an idle log | [`Log::is_synced`], [`Log::close_unused_files`], [`Log::has_clones`] |
//! | Keeps records for its readers | [`Log::set_compaction_guard`] |
//! | Creates a future replica | [`Log::hold_for_move`] |
//! | Retires the log that it replaces | [`Log::freeze`], [`Log::mark_replaced`] |
//! | Promotes it | [`Log::inherit_epochs`], [`Log::inherit_hold`], [`Log::take_name`] |
//! | Deletes a log | [`Log::abandon_as`], or [`Log::abandon`] without a rename |
//! | Fails to write a file of its own | [`Log::handle_failure`] |
//! | Loses a disk | [`DirHealth::fail`], [`Log::detach_tasks`], [`Log::abandon_at_once`] |
//! | Syncs or closes many logs | [`SharedSync`], [`sync_threads`] |
//! | Decides whether a shutdown is clean | [`Log::needs_recovery`] |
//! | Commits many logs at once | [`CommitJournal`], [`GroupCommit`], [`Log::journal_creation`] |
//! | Inspects a log that is not open | [`DirGaps`], [`last_match`], [`skip_older`] |
//!
//! `removal` and `journal` are modules of `alluvium-recovery`.
//!
//! # A cleaner
//!
//! `alluvium-cleaner` compacts by key. For another rule, one pass over a log has these steps:
//!
//! 1. Call [`Log::roll_for_compaction`], because only sealed segments can be replaced.
//! 2. Hold [`Log::lock_for_cleaning`], and then take a [`Log::cleaning_view`]. Clean only the
//!    sealed segments that end at or below its last stable offset.
//! 3. Find what must stay: ask the [`Log::compaction_guard`], and
//!    [`PartitionDir::tombstones_held_from`] on [`Log::dir`].
//! 4. For each group of segments, call [`remove_cleaned`], and then
//!    [`ActiveSegment::create_suffixed`] with `Suffix::Cleaned` and [`LogConfig::segment`].
//! 5. [`Segment::walk`] the old segments, and append the surviving batches. Keep every control
//!    batch whose transaction has a record left, and each producer's last batch.
//! 6. Copy each entry of [`Segment::aborted`] with [`Segment::append_aborted`]. **The log does not
//!    check this, and without the entries, `read_committed` consumers see aborted records.**
//! 7. Seal the new segment, keep the old age with [`Segment::set_modified`], and flush it.
//! 8. Pass a [`Replacement`] to [`Log::replace_segments`]. For a group that loses nothing, call
//!    [`Log::keep_segments`] instead of steps 4 to 8.
//! 9. Call [`Log::retain_if_due`] before releasing the lock, which delays retention.
//!
//! | The cleaner also | Calls |
//! |---|---|
//! | Applies the compaction lags | [`Log::compaction_lag_start`], [`Log::appended_since`] |
//! | Schedules a roll | [`Log::compaction_roll_deadline`], [`Log::is_compaction_roll_due`] |
//! | Applies retention between passes | [`Log::retain_unless_compacting`] |
//! | Fails to write a `.cleaned` file | [`Log::handle_failure`] |
//! | Reports tombstones that cannot expire | [`Log::warn_of_long_hold`] |
//!
//! The page of `LogManager` lists the calls for cleaning a manager's logs.
//!
//! # A broker
//!
//! | The broker | Calls |
//! |---|---|
//! | Runs blocking work | [`Log::disk`], [`Log::append_lane`] |
//! | Shares one sync among many appends | [`Log::deferring_syncs`], [`Log::owes_sync`] |
//! | Acknowledges or replicates them | [`Log::acknowledgeable_offset`] |
//! | Answers a fetch | [`Log::visible_end_offset`], [`Log::epoch_for_offset`] |
//! | Notices new or deleted segments | [`Log::segment_list_id`], [`Log::segment_list`] |
//! | Turns tiering off | [`Log::disable_tiering`] |
//! | Fails to read or write a log's disk | [`Log::dir_failed`] |

use std::io;
use std::path::PathBuf;

pub use alluvium_node::{CheckpointKeeper, OffsetKeeper};
use alluvium_segment::LockError;
#[cfg(doc)]
use alluvium_segment::{
    ActiveSegment, PartitionDir, Segment,
    replace::{Replacement, remove_cleaned},
};
pub use alluvium_tasks::{Lease, Tracked, backoff_ms, parallel_map};

use crate::LogError;
pub use crate::gaps::DirGaps;
pub use crate::log::{
    CleaningView, CommitJournal, CompactionGuard, DirHealth, GroupCommit, InFlight, JournalMember,
    LogHost, LogState, PeriodicWork, Running, SharedSync, ShortagePolicy, TombstoneHold, WeakLog,
    check_truncation, sync_threads,
};
pub use crate::reader::{last_match, skip_older};
#[cfg(doc)]
use crate::{Log, LogConfig, LogOptions};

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
