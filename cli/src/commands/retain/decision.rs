//! Plans retention for one partition without writing, then applies the plan.
//!
//! Opening a log writes indexes and snapshots, which fails on a full disk, and truncates a torn
//! tail, which is the job of `recover`. In both cases sealed segments are unlinked directly.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::hosting::CheckpointKeeper;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::retention::{
    RetentionFinding, RetentionPlan, RetentionRule, RetentionState,
};
use alluvium_log_manager::tasks::{Inline, ManualClock};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{Change, LoadPlan, Reason, Step, sync_directory};
use alluvium_segment::{DirLock, FileKind, Io, Suffix};
use alluvium_store::StateChange;

use super::rules::{Rules, discount_tail};
use crate::changes::Changes;
use crate::commands::compact;
use crate::data_dir::{Bounds, DataDir, drops_records};
use crate::error::CliError;
use crate::live;

/// The retention plan of one partition.
#[derive(Debug)]
pub(super) struct Decision<'a> {
    pub(super) partition: &'a Partition,
    pub(super) rules: Rules,
    pub(super) state: RetentionState,
    pub(super) plan: RetentionPlan,
    pub(super) changes: Changes,
    /// The entry that a store's state log needs for the deleted transaction markers.
    pub(super) gap: Option<StateChange>,
    /// The active segment needs recovery, so the log is not opened.
    pub(super) has_torn_tail: bool,
    /// The first segment whose time index is stale after an unclean shutdown.
    first_stale: Option<Offset>,
    has_unlinked: bool,
}

impl<'a> Decision<'a> {
    /// Decides which segments to delete. Refuses a log whose sealed segments need recovery.
    pub(super) fn new(
        partition: &'a Partition,
        rules: Rules,
        data: &DataDir,
        now: Timestamp,
    ) -> Result<Self, CliError> {
        let load = data.plan_load(partition, &rules.config)?;
        let steps = &live::report(partition, &load).steps;
        let blocks = |step: &&Step| drops_records(&step.reason) && !is_tail_repair(partition, step);
        if let Some(step) = steps.iter().find(blocks) {
            return Err(CliError::unrecovered(&partition.path, step));
        }
        let end = load.log_end_offset();
        let watermark = data.high_watermark(partition)?.map_or(end, |stated| stated.min(end));
        let mut state =
            RetentionState::new(load.log_start_offset(), end, now).high_watermark(watermark);
        if partition.location.copies()? == Some(alluvium_recovery::Copies::Sole) {
            state = state.only_copy(now, partition.log_end(load.log_start_offset())?.last_stable);
        }
        let config = discount_tail(&rules.config, load.report().cut_bytes())?;
        let mut plan = compact::open(&config, partition, None)
            .and_then(|segments| RetentionPlan::new(&segments, &config, state))?;
        // Report the stated limit, and sizes without the torn tail.
        for verdict in plan.segments.iter_mut().flat_map(|segment| &mut segment.verdicts) {
            if let RetentionFinding::Holds { rest_bytes, keep_bytes, .. } = &mut verdict.finding {
                *rest_bytes = rest_bytes.and_then(|it| it.checked_sub(load.report().cut_bytes()));
                *keep_bytes = rules.config.retention_bytes().unwrap_or(*keep_bytes);
            }
        }
        let mut decision = Self {
            partition,
            rules,
            state,
            plan,
            changes: Changes::default(),
            gap: None,
            has_torn_tail: steps.iter().any(|step| drops_records(&step.reason)),
            first_stale: steps.iter().find_map(|step| match step.change {
                Change::Write { file, .. } if file.kind == FileKind::TimeIndex => Some(file.offset),
                _ => None,
            }),
            has_unlinked: false,
        };
        if decision.has_torn_tail {
            let count = decision.unlinkable();
            let kept = decision.plan.segments.iter_mut().skip(count);
            kept.for_each(|segment| segment.verdicts.retain(|verdict| !verdict.drops()));
        }
        if decision.count() > 0 {
            decision.changes = decision.list_changes(&load, data);
        }
        Ok(decision)
    }

    /// Returns the number of segments to delete.
    pub(super) fn count(&self) -> usize {
        self.plan.dropped().count()
    }

    /// Returns the log start offset after the deletion.
    pub(super) fn new_start(&self) -> Offset {
        if self.rules.config.remote_storage() {
            return self.state.log_start_offset;
        }
        let first = self.plan.segments.get(self.count());
        let base = first.map_or(self.state.log_end_offset, |it| it.kept_from);
        base.max(self.state.log_start_offset)
    }

    /// Unlinks sealed segments if the log cannot be opened first. Needs no free space.
    pub(super) fn free_space(&mut self) -> Result<(), CliError> {
        let dir = &self.partition.path;
        if !self.has_torn_tail && !is_nearly_full(dir) {
            return Ok(());
        }
        for files in self.segment_files().take(self.unlinkable()) {
            for path in files {
                fs::remove_file(&path).map_err(CliError::io("delete", &path))?;
            }
            // Each deletion is durable before the next, so a crash cannot leave a gap.
            sync_directory(&Io::new(), dir)?;
            self.has_unlinked = true;
        }
        Ok(())
    }

    /// Deletes the remaining segments through the log and updates the checkpoints.
    pub(super) fn apply(
        &mut self,
        data: &DataDir,
        lock: &DirLock,
        is_one_of_many: bool,
    ) -> Result<(), CliError> {
        if self.count() == 0 {
            return Ok(());
        }
        if !self.has_torn_tail {
            let mut state = data.open_state(self.partition)?;
            state.high_watermark = Some(self.state.high_watermark);
            if self.has_unlinked && !self.rules.config.remote_storage() {
                let first = self.plan.segments[self.unlinkable()].base_offset;
                state.log_start_offset = first.max(self.state.log_start_offset);
            }
            let mut options = data
                .options(self.partition, &self.rules.config)?
                .clock(Arc::new(ManualClock::new(self.state.now)))
                .background(Arc::new(Inline::default()))
                .state(state)
                .lock(lock.clone());
            if let Some(key) = self
                .partition
                .key()
                .filter(|_| is_one_of_many && !self.rules.config.remote_storage())
            {
                let keeper = CheckpointKeeper::new(&data.path, key).without_retention_writes();
                options = options.offset_keeper(Arc::new(keeper));
            }
            let log = options.open(self.partition.location.path())?;
            // Recovery may have changed segments or timestamps: the open log has the last word.
            let unlinked = if self.has_unlinked { self.unlinkable() } else { 0 };
            self.plan.segments.truncate(unlinked);
            self.plan.segments.extend(log.retention_plan()?.segments);
            log.delete_old_segments()?;
            log.close()?;
        }
        data.apply_batched(&data.checkpoint_changes(self.partition, self.bounds()))
    }

    fn bounds(&self) -> Bounds {
        let end = if self.has_torn_tail { Offset::MAX } else { self.state.log_end_offset };
        let bounds = Bounds::new(&self.rules.config, self.new_start(), end);
        Bounds { is_flushed: !self.has_torn_tail, records_start: true, ..bounds }
    }

    /// Returns how many segments can be deleted without recovering the log first.
    fn unlinkable(&self) -> usize {
        if self.partition.suffixed.iter().any(|(name, _)| name.suffix == Suffix::Swap) {
            return 0;
        }
        let certain = self.plan.dropped().take_while(|segment| {
            segment.dropped_by() != Some(RetentionRule::Time)
                || self.first_stale.is_none_or(|stale| segment.base_offset < stale)
        });
        certain.count().min(self.plan.segments.len().saturating_sub(1))
    }

    /// Returns the files of each segment, oldest first. The `.log` leads, so a crash never leaves
    /// records without their transaction index.
    fn segment_files(&self) -> impl Iterator<Item = Vec<PathBuf>> + use<'a> {
        let partition = self.partition;
        partition.logs().map(|(files, _)| {
            let snapshot = partition.snapshots.iter().find(|(offset, _)| *offset == files.base);
            let all = files.all().chain(snapshot.map(|(_, file)| file));
            all.map(|file| file.path.clone()).collect()
        })
    }

    fn list_changes(&self, load: &LoadPlan, data: &DataDir) -> Changes {
        let mut changes = Changes::default();
        if !self.has_torn_tail {
            changes = Changes::of_load(self.partition, load);
            changes.epochs(load.epochs().clone().truncate_from_start(self.new_start()));
        }
        if self.count() == self.plan.segments.len() {
            changes.new_segment(self.state.log_end_offset);
        }
        for path in self.segment_files().take(self.count()).flatten() {
            changes.file("delete", &path);
        }
        changes.extend(data.checkpoint_changes(self.partition, self.bounds()));
        changes.state_file(self.partition);
        changes
    }
}

/// Returns whether a recovery step only repairs a torn write in the active segment.
fn is_tail_repair(partition: &Partition, step: &Step) -> bool {
    let active = partition.logs().next_back().map(|(files, _)| files.base);
    let (Change::Cut { file, .. } | Change::Write { file, .. }) = step.change else { return false };
    matches!(step.reason, Reason::Damage(_)) && Some(file.offset) == active
}

/// Returns whether the file system may lack room for a log's indexes, snapshots and checkpoints.
fn is_nearly_full(dir: &Path) -> bool {
    const RESERVE_BYTES: u64 = 256 << 20;
    const RESERVE_INODES: u64 = 64;
    alluvium_platform::file::disk_space(dir).is_ok_and(|stat| {
        stat.free_bytes < RESERVE_BYTES
            || (stat.total_files > 0 && stat.free_files < RESERVE_INODES)
    })
}
