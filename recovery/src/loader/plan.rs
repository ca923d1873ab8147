//! The loader's entry points: [`plan`], [`load`] and [`LoadPlan::apply`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::SystemTime;

use alluvium_record_format::{Offset, Position};
use alluvium_segment::{FileKind, PartitionDir, Segment, SegmentFileName, Suffix};
use alluvium_sparse_index::TransactionIndex;
use tracing::field::Empty;

use super::apply::{self, PlannedStep};
use super::directory::{Directory, Listing};
use super::engine::Outcome;
use super::unhosted::{Resolved, recover_log_dir};
use super::{Change, LoadConfig, LoadError, LoadReport, Loader, Progress, Step};
use crate::producers::{is_snapshot, snapshot_name};
use crate::{LeaderEpochCache, ProducerState, ResumePoint, SnapshotDir, SnapshotStore};

/// A log that is ready for use.
#[derive(Debug)]
#[non_exhaustive]
pub struct LoadedLog {
    /// The segments in offset order; never empty. The last one is active and has no writer yet.
    pub segments: Vec<Arc<Segment>>,
    /// The first visible offset.
    pub log_start_offset: Offset,
    /// The offset below which all records were flushed before the load.
    pub recovery_point: Offset,
    /// The offset below which an only copy is known to have synced its batches. Otherwise 0.
    pub synced_offset: Offset,
    /// The stored resume point, if it is still valid.
    pub resume_point: Option<ResumePoint>,
    /// The offset of the next record.
    pub log_end_offset: Offset,
    /// The producer state at the log end.
    pub producers: ProducerState,
    /// The producer snapshots.
    pub snapshots: SnapshotDir,
    /// The leader epochs. If dirty, write them before advancing the recovery point.
    pub epochs: LeaderEpochCache,
    /// The `.deleted` files that the caller must delete. Some may not exist.
    pub deleted: Vec<SegmentFileName>,
    /// Files that may not be durable: those written or truncated, and all snapshots after an
    /// unclean shutdown. Fsync them and the directory before advancing the recovery point or
    /// deleting segments. An earlier crash only repeats the recovery.
    pub unsynced: Vec<SegmentFileName>,
    /// The findings and changes.
    pub report: LoadReport,
}

/// The changes that a load would make. Created by [`plan`].
#[derive(Debug)]
pub struct LoadPlan {
    given: LoadConfig,
    resolved: Resolved,
    steps: Vec<PlannedStep>,
    listed: Stamps,
    log_start_offset: Offset,
    recovery_point: Offset,
    synced_offset: Offset,
    log_end_offset: Offset,
    producers: ProducerState,
    epochs: LeaderEpochCache,
    corrupt: BTreeMap<Offset, Vec<Position>>,
    report: LoadReport,
}

/// Computes the result of a load without changing any file.
///
/// The plan holds rebuilt indexes in memory, about 0.5% of the size of the scanned segments. It
/// also holds each producer snapshot that is missing or out of date.
///
/// # Errors
///
/// Returns [`LoadError`] if a file cannot be read or `progress` cancels the scan. Also fails if
/// acknowledged batches are only in the journal, which [`load`] would replay.
///
/// # Examples
///
/// ```
/// use std::ops::ControlFlow;
///
/// use alluvium_record_format::Timestamp;
/// use alluvium_recovery::{LoadConfig, plan};
/// use alluvium_segment::{FilePool, PartitionDir};
///
/// let partition = tempfile::tempdir()?;
/// std::fs::write(partition.path().join("00000000000000000000.log"), b"torn")?;
///
/// let dir = PartitionDir::read_only(partition.path(), &FilePool::for_this_process());
/// let config = LoadConfig::new(Timestamp::new(0));
/// let plan = plan(&dir, &config, &mut |_| ControlFlow::Continue(()))?;
/// assert_eq!(plan.report().cut_bytes(), 4);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn plan(
    dir: &Arc<PartitionDir>,
    config: &LoadConfig,
    progress: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<LoadPlan, LoadError> {
    let mut directory = open(dir, true)?;
    let listed = listing(&mut directory)?;
    let resolved = Resolved::for_plan(dir, config).map_err(|e| LoadError::file(&dir.path(), e))?;
    let resumed =
        directory.read_prefix(resolved.config).map_err(|e| LoadError::file(&dir.path(), e))?;
    let outcome = Loader::new(directory, resumed, progress).run()?;
    let (steps, mut report) = (outcome.directory.into_steps(), outcome.report);
    report.steps = public_steps(&steps);
    Ok(LoadPlan {
        given: *config,
        resolved,
        steps,
        listed,
        log_start_offset: outcome.log_start_offset,
        recovery_point: outcome.recovery_point,
        synced_offset: outcome.synced_offset,
        log_end_offset: outcome.log_end_offset,
        producers: outcome.producers,
        epochs: outcome.epochs,
        corrupt: outcome.corrupt,
        report,
    })
}

/// Recovers a partition directory and opens its segments.
///
/// Corruption is repaired or reported in [`LoadedLog::report`]. Valid batches that have to leave
/// the log are [quarantined](crate::list_quarantine). A load that is cancelled or crashes can be
/// run again and produces the same log.
///
/// The load follows what the directory records, unless [`LoadConfig`] overrides it. Like opening a
/// `Log`, it replays a store's journal and removes the log directory's clean-shutdown marker.
///
/// Source: `LogLoader.load`, `UnifiedLog.create` in Kafka; `docs/internals/recovery.md`.
///
/// # Errors
///
/// Returns [`LoadError`] if an I/O operation fails or `progress` cancels the load. Changes
/// nothing if the directory is read-only, or an open log or an active segment writes to it.
///
/// # Examples
///
/// ```
/// use std::ops::ControlFlow;
///
/// use alluvium_record_format::Timestamp;
/// use alluvium_recovery::{LoadConfig, load};
/// use alluvium_segment::{DirLock, FilePool, PartitionDir};
///
/// let log_dir = tempfile::tempdir()?;
/// let path = log_dir.path().join("orders-0");
/// std::fs::create_dir(&path)?;
/// let lock = DirLock::acquire(log_dir.path())?;
/// let dir = PartitionDir::open(&path, &lock, &FilePool::for_this_process())?;
///
/// let config = LoadConfig::new(Timestamp::new(0));
/// let log = load(&dir, &config, &mut |_| ControlFlow::Continue(()))?;
/// assert_eq!(log.log_end_offset.get(), 0);
/// assert_eq!(log.report.quarantined().count(), 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "LogLoader")]
pub fn load(
    dir: &Arc<PartitionDir>,
    config: &LoadConfig,
    progress: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<LoadedLog, LoadError> {
    let failed = |source| LoadError::file(&dir.path(), source);
    dir.check_idle().map_err(|e| LoadError::segment(&dir.path(), e))?;
    let resolved = Resolved::for_load(dir, config).map_err(failed)?;
    let config = &resolved.config;
    let (shown, clean) = (dir.path(), config.clean_shutdown);
    let (dir_shown, end, cut_bytes) = (shown.display(), Empty, Empty);
    let span = tracing::info_span!("load_log", dir = %dir_shown, clean, end, cut_bytes).entered();
    let (directory, resumed) = open_to_change(dir, &resolved)?;
    let outcome = Loader::new(directory, resumed, progress).run()?;
    resolved.finish(dir, outcome.log_end_offset).map_err(failed)?;
    span.record("end", outcome.log_end_offset.get());
    span.record("cut_bytes", outcome.report.cut_bytes());
    let Outcome { directory, mut report, epochs, producers, .. } = outcome;
    let snapshots = directory.offsets().clone();
    if !clean {
        // A killed process may not have fsynced the directory.
        dir.names_changed();
    }
    let segments = open_segments(dir, (&directory, &report), config, outcome.corrupt)?;
    for segment in &segments {
        let base = segment.base_offset();
        if let Some(bytes) = directory.deferred_aborts.get(&base) {
            segment.defer_aborted(TransactionIndex::new(base, bytes).iter().flatten().collect());
        }
    }
    let resume_point = directory.resume_point().filter(|it| snapshots.contains(&it.offset()));
    let steps = directory.into_steps();
    report.steps = public_steps(&steps);
    Ok(LoadedLog {
        segments,
        resume_point,
        log_start_offset: outcome.log_start_offset,
        recovery_point: outcome.recovery_point,
        synced_offset: outcome.synced_offset,
        log_end_offset: outcome.log_end_offset,
        producers,
        unsynced: unsynced(&steps, config, &snapshots),
        snapshots: SnapshotDir::with_offsets(dir, snapshots),
        epochs,
        deleted: deleted(&steps),
        report,
    })
}

impl LoadPlan {
    /// Applies the plan and opens the segments.
    ///
    /// # Errors
    ///
    /// Returns [`LoadError::Changed`] if a file name or size, a log file's modification time or the
    /// recorded state has changed since planning. Otherwise fails like [`load`].
    pub fn apply(self, dir: &Arc<PartitionDir>) -> Result<LoadedLog, LoadError> {
        let (config, failed) = (self.resolved.config, |e| LoadError::file(&dir.path(), e));
        if listing(&mut open(dir, true)?)? != self.listed
            || Resolved::for_plan(dir, &self.given).map_err(failed)? != self.resolved
        {
            return Err(LoadError::Changed { dir: dir.path() });
        }
        dir.check_idle().map_err(|e| LoadError::segment(&dir.path(), e))?;
        recover_log_dir(dir, &self.given).map_err(failed)?;
        open_to_change(dir, &self.resolved)?;
        for step in &self.steps {
            if let Change::Split { base, .. } = &step.step.change {
                apply::split(dir, *base, config.segment)
                    .map_err(|e| LoadError::segment(&dir.path(), e))?;
            }
            step.apply(dir).map_err(failed)?;
        }
        self.resolved.finish(dir, self.log_end_offset).map_err(failed)?;
        let mut directory = open(dir, false)?;
        directory.read_prefix(config).map_err(failed)?;
        if !config.clean_shutdown {
            dir.names_changed();
        }
        Ok(LoadedLog {
            segments: open_segments(dir, (&directory, &self.report), &config, self.corrupt)?,
            resume_point: directory.resume_point(),
            log_start_offset: self.log_start_offset,
            recovery_point: self.recovery_point,
            synced_offset: self.synced_offset,
            log_end_offset: self.log_end_offset,
            producers: self.producers,
            snapshots: SnapshotDir::with_offsets(dir, directory.offsets().clone()),
            epochs: self.epochs,
            deleted: deleted(&self.steps),
            unsynced: unsynced(&self.steps, &config, directory.offsets()),
            report: self.report,
        })
    }

    /// Returns the findings and planned changes.
    #[must_use]
    pub const fn report(&self) -> &LoadReport {
        &self.report
    }

    /// Returns whether the plan has no changes.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the log start offset after the load.
    #[must_use]
    pub const fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// Returns the log end offset after the load.
    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// Returns the producer state after the load.
    #[must_use]
    pub const fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// Returns the leader epochs after the load.
    #[must_use]
    pub const fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }
}

fn open(dir: &Arc<PartitionDir>, is_plan: bool) -> Result<Directory, LoadError> {
    Directory::open(dir, is_plan).map_err(|e| LoadError::file(&dir.path(), e))
}

/// Deletes the temporary files of an interrupted load, and repeats the writes of a failed sync.
/// Returns the config with the recovery point raised to the resume point.
fn open_to_change(
    dir: &Arc<PartitionDir>,
    resolved: &Resolved,
) -> Result<(Directory, LoadConfig), LoadError> {
    resolved.begin(dir).map_err(|e| LoadError::file(&dir.path(), e))?;
    let mut directory = open(dir, false)?;
    let config =
        directory.read_prefix(resolved.config).map_err(|e| LoadError::file(&dir.path(), e))?;
    directory.distrust_cache(&config).map_err(|e| LoadError::file(&dir.path(), e))?;
    Ok((directory, config))
}

/// A listing with the modification times of the log files, which reveal a rewrite of equal size.
type Stamps = (Listing, Vec<Option<SystemTime>>);

fn listing(directory: &mut Directory) -> Result<Stamps, LoadError> {
    let listing = directory.listing().map_err(|e| LoadError::file(directory.path(), e))?;
    let logs = directory.names().into_iter().filter(|name| name.kind == FileKind::Log);
    let modified = |name| directory.dir().file_path(name).metadata().ok()?.modified().ok();
    Ok((listing, logs.map(modified).collect()))
}

fn open_segments(
    dir: &Arc<PartitionDir>,
    (directory, report): (&Directory, &LoadReport),
    config: &LoadConfig,
    mut corrupt: BTreeMap<Offset, Vec<Position>>,
) -> Result<Vec<Arc<Segment>>, LoadError> {
    let bases = directory.bases();
    let nexts = bases.iter().skip(1).copied().map(Some).chain([None]);
    let open = |(base, next): (&Offset, Option<_>)| {
        let segment = Segment::open(dir, *base, config.segment)
            .map_err(|e| LoadError::segment(&dir.path(), e))?;
        if config.keeps_corruption() {
            segment.skip_corruption(next, corrupt.remove(base).unwrap_or_default());
        }
        if next.is_none() {
            directory.pass_on_max_timestamp(&segment, report);
        }
        Ok(segment)
    };
    bases.iter().zip(nexts).map(open).collect()
}

fn public_steps(steps: &[PlannedStep]) -> Vec<Step> {
    steps.iter().map(|planned| planned.step.clone()).collect()
}

fn deleted(steps: &[PlannedStep]) -> Vec<SegmentFileName> {
    let mut files = Vec::new();
    for step in steps {
        match &step.step.change {
            Change::MarkDeleted(file) => files.push(file.with_suffix(Suffix::Deleted)),
            Change::Split { base, .. } => files.extend(
                FileKind::SEGMENT
                    .map(|kind| SegmentFileName::new(*base, kind).with_suffix(Suffix::Deleted)),
            ),
            _ => {}
        }
    }
    files
}

/// Lists the live files that the load wrote, and all snapshots after an unclean shutdown. A split
/// fsyncs its own files.
fn unsynced(
    steps: &[PlannedStep],
    config: &LoadConfig,
    snapshots: &BTreeSet<Offset>,
) -> Vec<SegmentFileName> {
    let left = snapshots.iter().filter(|_| !config.clean_shutdown);
    let in_order = |file: SegmentFileName| (is_snapshot(&file), file);
    let mut files: BTreeSet<_> = left.map(|offset| in_order(snapshot_name(*offset))).collect();
    for step in steps {
        match step.step.change {
            Change::Write { file, .. }
            | Change::WriteTail { file, .. }
            | Change::Cut { file, .. } => {
                files.insert(in_order(file));
            }
            Change::Remove(file)
            | Change::MarkDeleted(file)
            | Change::Restore(file)
            | Change::Quarantine { file, is_copy: false, .. } => {
                files.remove(&in_order(file));
            }
            _ => {}
        }
    }
    files.into_iter().map(|(_, file)| file).collect()
}
