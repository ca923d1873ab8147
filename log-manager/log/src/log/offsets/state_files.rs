//! Persists the offsets of an open standalone log.

use std::sync::Arc;

use alluvium_node::{Checkpoints, LogDir, PartitionPath};
use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_recovery::evidence::{StateFile, StoredOffsets, infer_recovery_point};
use alluvium_recovery::{CheckpointKind, CleanShutdown, FileError};
use alluvium_segment::files::is_managed;
use alluvium_segment::{DirLock, Io};

use super::state::LogState;
use crate::hosting::{CheckpointKeeper, OffsetKeeper};
use crate::log::{LogOptions, Shared};
use crate::trace;

/// Writes the state file, and the log's entries in a managed log directory's checkpoints.
///
/// Used only under the flush lock, so a save cannot undo the lowering that precedes a truncation.
#[derive(Debug)]
pub(super) struct StateFiles {
    has_file: bool,
    checkpoints: Option<CheckpointKeeper>,
    /// The caller's keeper, if it stores the log start offset.
    keeper: Option<Arc<dyn OffsetKeeper>>,
    /// The state last saved. No offset on disk is higher.
    pub(super) saved: StateFile,
    /// Whether the disk may differ from `saved`.
    pub(super) is_dirty: bool,
    pub(super) saved_by_flush_at: Option<i64>,
}

impl StateFiles {
    /// Returns the log's state, and the files if the log writes any.
    pub(super) fn open(
        io: &Io,
        partition: &PartitionPath,
        lock: &DirLock,
        options: &mut LogOptions,
        is_new: bool,
    ) -> Result<(LogState, Option<Self>), FileError> {
        let (dir, log_dir) = (partition.path(), partition.log_dir());
        // A caller with a keeper maintains the checkpoints and the marker itself.
        let key = StoredOffsets::checkpoint_key(dir)
            .filter(|_| options.keeper.is_none() && is_managed(log_dir));
        let checkpoints = key.map(|key| CheckpointKeeper::new(log_dir, key));
        let mut listed = Checkpoints::default();
        if let Some(keeper) = &checkpoints {
            let _siblings = lock.serialize();
            if is_new {
                // These entries describe an earlier log with the same name.
                for kind in CheckpointKind::ALL {
                    keeper.update(io, kind, |_| None)?;
                }
            }
            listed = LogDir::new(log_dir).checkpoints(io)?;
            // Never written back: the marker would also vouch for the sibling logs.
            CleanShutdown::remove(io, log_dir)?;
        }
        for error in listed.take_errors() {
            if Shortage::of(&error).is_some() {
                return Err(error);
            }
            trace::warn!(error = &error as &dyn std::error::Error, "ignoring checkpoint");
        }
        let read = || LogState::read(io, partition, &listed);
        let mut stored = options.state_of_manager().map_or_else(read, Ok)?;
        options.ignores_resume_point |= options.owns_state()
            && StoredOffsets::forces_scan(dir, options.resolved_copies(), stored.recovery_point);
        if stored == LogState::default() && checkpoints.is_none() && options.owns_state() {
            stored.recovery_point = infer_recovery_point(dir)?;
        }
        let kept = options.keeper.as_ref().map_or(Ok(None), |it| it.stored_log_start(is_new))?;
        stored.log_start_offset = stored.log_start_offset.max(kept.unwrap_or_default());
        let state = options.override_state(stored);
        let high_watermark = state.high_watermark.unwrap_or_default();
        let saved = StateFile::new(state.recovery_point, state.log_start_offset, high_watermark);
        let exists = dir.join(LogState::FILE_NAME).exists();
        let has_file = exists || options.owns_state();
        if has_file {
            allow_full_disk(saved.write(io, dir), !exists)?;
        }
        let keeper = kept.and(options.keeper.clone());
        let is_dirty = checkpoints.is_some() || keeper.is_some();
        let store =
            Self { has_file, checkpoints, keeper, saved, is_dirty, saved_by_flush_at: None };
        Ok((state, (has_file || is_dirty).then_some(store)))
    }

    /// Saves `next` for a log that ends at `end`.
    pub(super) fn save(
        &mut self,
        log: &Shared,
        next: StateFile,
        end: Offset,
    ) -> Result<(), FileError> {
        if next == self.saved && !self.is_dirty && end == log.log_end() {
            return Ok(());
        }
        let (io, dir) = (log.dir.io(), log.dir.path());
        // Stale lower offsets are safe, so a full disk only blocks lowering them.
        let only_rises = next.recovery_point >= self.saved.recovery_point
            && next.log_start_offset >= self.saved.log_start_offset
            && end >= self.saved.high_watermark;
        let mut is_saved = true;
        self.is_dirty = true;
        if self.has_file {
            let may_skip = only_rises || !dir.join(LogState::FILE_NAME).exists();
            is_saved = allow_full_disk(next.write(io, &dir), may_skip)?;
        }
        if let Some(keeper) = &self.checkpoints {
            keeper.update(io, CheckpointKind::Cleaner, |entry| Some(entry?.min(end)))?;
            let written = LogState::WRITE_ORDER.into_iter().try_for_each(|kind| {
                let is_needed = kind != CheckpointKind::LogStart
                    || log.needs_log_start_entry(next.log_start_offset);
                keeper.update(io, kind, |_| {
                    LogState::of(next.into()).entry(kind).filter(|_| is_needed)
                })?;
                Ok(())
            });
            is_saved &= allow_full_disk(written, only_rises)?;
        }
        if let Some(keeper) = &self.keeper
            && log.needs_log_start_entry(next.log_start_offset)
        {
            is_saved &= allow_full_disk(keeper.save_log_start(next.log_start_offset), only_rises)?;
        }
        (self.saved, self.is_dirty) = (next, !is_saved);
        Ok(())
    }
}

/// Turns a full disk into `Ok(false)` if the write may be skipped.
fn allow_full_disk(written: Result<(), FileError>, may_skip: bool) -> Result<bool, FileError> {
    match written {
        Err(error) if may_skip && error.is_storage_full() => {
            trace::warn!(path = %error.path().display(), "disk is full; offsets were not saved");
            Ok(false)
        }
        written => written.map(|()| true),
    }
}
