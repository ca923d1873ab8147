//! The lock, clean-shutdown marker and checkpoints of a log directory.

use std::cell::RefCell;
use std::fs;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::Durability;
use alluvium_log_manager::hosting::{CheckpointKeeper, LogState};
use alluvium_log_manager::node::{Checkpoints, DirKind, LogDir};
use alluvium_log_manager::repair::{Partition, log_dirs};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{Copies, Log, LogConfig, LogOptions};
use alluvium_record_format::Offset;
use alluvium_recovery::evidence::Evidence;
use alluvium_recovery::{
    CheckpointKind, LoadConfig, LoadPlan, MetaProperties, OffsetCheckpoint, Reason, TopicPartition,
    plan,
};
use alluvium_segment::{DirLock, FilePool, Io, LOCK_FILE, LockError};

use crate::bucket::refuse_bucket;
use crate::changes::CheckpointChange;
use crate::console::Console;
use crate::each::each_of;
use crate::error::CliError;
use crate::live;

const IN_USE: &str = "in use, so this plan is an estimate; to apply it, stop the broker first";

/// A log directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    pub(crate) path: PathBuf,
    /// Whether the last shutdown was clean.
    pub(crate) is_clean: bool,
    checkpoints: Checkpoints,
    /// The entries that are written when the command has finished its last partition.
    raised: RefCell<Vec<CheckpointChange>>,
}

/// The offset range of a log after a command, from which its checkpoint entries follow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// `None` for a tiered partition: raising its log start offset makes Kafka delete remote data.
    pub(crate) start: Option<Offset>,
    pub(crate) end: Offset,
    /// Whether the recovery point advances to `end`.
    pub(crate) is_flushed: bool,
    /// Whether to add a log start entry if the partition has none.
    pub(crate) records_start: bool,
}

impl Bounds {
    pub(crate) fn new(config: &LogConfig, start: Offset, end: Offset) -> Self {
        let start = (!config.remote_storage()).then_some(start);
        Self { start, end, is_flushed: false, records_start: false }
    }
}

impl DataDir {
    /// Reads the marker and checkpoints. Reports a corrupt checkpoint and treats it as empty.
    pub(crate) fn read(path: &Path, console: &mut Console) -> Result<Self, CliError> {
        let mut checkpoints = LogDir::new(path).checkpoints(&Io::new())?;
        for error in checkpoints.take_errors() {
            console.shared_file_error(error)?;
        }
        let is_clean = checkpoints.clean_shutdown().is_some();
        Ok(Self { path: path.to_path_buf(), is_clean, checkpoints, raised: RefCell::default() })
    }

    /// Locks the log directory of `dir` before reading it, because a broker rewrites checkpoints
    /// during shutdown. A dry run takes no lock.
    pub(crate) fn locked(
        dir: &Path,
        is_dry_run: bool,
        console: &mut Console,
    ) -> Result<(Self, Option<DirLock>), CliError> {
        let path = log_dir_of(dir)?;
        let lock = if is_dry_run {
            match DirLock::holder(&path) {
                Ok(None) => {}
                Ok(Some(_)) => console.note(&path, None, IN_USE)?,
                Err(unknown) => {
                    let what = format_args!("cannot tell whether a broker is using it: {unknown}");
                    console.note(&path, None, what)?;
                }
            }
            None
        } else {
            let lock = lock(&path)?;
            alluvium_recovery::removal::finish(&Io::new(), &path)?;
            crate::journal::replay(&path, console)?;
            Some(lock)
        };
        Ok((Self::read(&path, console)?, lock))
    }

    /// Returns a partition's checkpointed offset.
    pub(crate) fn offset(&self, kind: CheckpointKind, key: &TopicPartition) -> Option<Offset> {
        self.checkpoints.offset(kind, key)
    }

    /// Returns the persisted state of a log: its checkpoint entries, or its own state file.
    fn state(&self, partition: &Partition) -> Result<LogState, CliError> {
        LogState::read(&Io::new(), &partition.location, &self.checkpoints).map_err(CliError::File)
    }

    /// Returns the high watermark: 0 if its file is corrupt, and `None` if it was never recorded or
    /// the log is the only copy.
    pub(crate) fn high_watermark(&self, partition: &Partition) -> Result<Option<Offset>, CliError> {
        if partition.location.copies()? == Some(Copies::Sole) {
            return Ok(None);
        }
        let is_lost = self.checkpoints.is_corrupt(CheckpointKind::HighWatermark);
        Ok(self.state(partition)?.high_watermark.or_else(|| is_lost.then(Offset::default)))
    }

    /// Returns the state with which its owner would open the partition.
    pub(crate) fn open_state(&self, partition: &Partition) -> Result<LogState, CliError> {
        let state = self.state(partition)?;
        Ok(LogState { high_watermark: Some(state.high_watermark.unwrap_or_default()), ..state })
    }

    /// Returns the options with which its owner would open the partition.
    pub(crate) fn options(
        &self,
        partition: &Partition,
        config: &LogConfig,
    ) -> Result<LogOptions, CliError> {
        let options = Log::options()
            .config(config.complete())
            .assuming(copies_of(partition)?)
            .durability(Durability::PageCache)
            // A repair checks what Kafka would, and writes only what its dry run lists.
            .full_scan(true)
            .recovery_budget_bytes(None)
            .state(self.open_state(partition)?)
            .pool(FilePool::for_this_process());
        Ok(match partition.key() {
            Some(key) => options.offset_keeper(Arc::new(CheckpointKeeper::new(&self.path, key))),
            None => options,
        })
    }

    /// Returns the config with which its owner would load the partition at startup.
    pub(crate) fn load_config(
        &self,
        partition: &Partition,
        config: &LogConfig,
    ) -> Result<LoadConfig, CliError> {
        let state = self.state(partition)?;
        Ok(LoadConfig::new(SystemClock.now())
            .full_scan(true)
            .segment(config.segment())
            .tiered(config.remote_storage())
            .copies(copies_of(partition)?)
            .evidence(&Evidence::read(&Io::new(), &partition.path)?)
            .clean_shutdown(state.clean)
            .recovery_point(state.recovery_point)
            .log_start_offset(state.log_start_offset))
    }

    /// Returns what opening the partition would repair, without modifying it.
    pub(crate) fn plan_load(
        &self,
        partition: &Partition,
        config: &LogConfig,
    ) -> Result<LoadPlan, CliError> {
        plan_load(partition, &self.load_config(partition, config)?)
    }

    /// Runs `work` without the clean-shutdown marker, so that a crash triggers recovery. Restores
    /// the marker only on success. A closed output pipe does not interrupt the work.
    pub(crate) fn without_shutdown_marker<T>(
        &self,
        console: &mut Console,
        work: impl FnOnce(&Self, &mut Console) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        LogDir::new(&self.path).without_shutdown_marker(|| {
            let result = work(self, console);
            let written = self.apply(&self.raised.take());
            result.and_then(|value| written.map(|()| value))
        })
    }

    /// Returns the checkpoint entries that must change for a log with these bounds. A corrupt
    /// checkpoint is left alone, because rewriting it would drop the other partitions' entries.
    pub(crate) fn checkpoint_changes(
        &self,
        partition: &Partition,
        bounds: Bounds,
    ) -> Vec<CheckpointChange> {
        let change = |kind| {
            let key = partition.key().filter(|_| !self.checkpoints.is_corrupt(kind))?;
            let from = self.offset(kind, &key);
            let to = match kind {
                CheckpointKind::RecoveryPoint if bounds.is_flushed => bounds.end,
                CheckpointKind::LogStart if from.is_some() || bounds.records_start => {
                    from.max(bounds.start)?.min(bounds.end)
                }
                _ => from?.min(bounds.end),
            };
            (from != Some(to)).then_some(CheckpointChange { kind, key, from, to })
        };
        CheckpointKind::ALL.into_iter().filter_map(change).collect()
    }

    /// Writes checkpoint entries. Each file is reread, because open logs update their own entries.
    pub(crate) fn apply(&self, changes: &[CheckpointChange]) -> Result<(), CliError> {
        let io = Io::new();
        for kind in
            CheckpointKind::ALL.into_iter().filter(|kind| changes.iter().any(|it| it.kind == *kind))
        {
            let mut checkpoint = match OffsetCheckpoint::read(&io, kind, &self.path) {
                Err(error) if error.damage().is_some() => OffsetCheckpoint::default(),
                read => read?,
            };
            for change in changes.iter().filter(|it| it.kind == kind) {
                checkpoint.insert(change.key.clone(), change.to);
            }
            LogDir::new(&self.path).write_checkpoint(&io, kind, checkpoint)?;
        }
        Ok(())
    }

    /// Like [`apply`](Self::apply), inside
    /// [`without_shutdown_marker`](Self::without_shutdown_marker).
    /// Raised entries are written together at its end, because a crash can safely lose them.
    pub(crate) fn apply_batched(&self, changes: &[CheckpointChange]) -> Result<(), CliError> {
        let (raised, lowered): (Vec<_>, Vec<_>) =
            changes.iter().cloned().partition(|it| it.from < Some(it.to));
        self.raised.borrow_mut().extend(raised);
        self.apply(&lowered)
    }
}

/// Plans a load without modifying the partition.
pub(crate) fn plan_load(partition: &Partition, load: &LoadConfig) -> Result<LoadPlan, CliError> {
    let dir = live::read_only(partition);
    plan(&dir, load, &mut |_| ControlFlow::Continue(())).map_err(CliError::Load)
}

/// Fails if opening the partition would remove records as a side effect.
pub(crate) fn refuse_unrecovered(partition: &Partition, plan: &LoadPlan) -> Result<(), CliError> {
    match live::report(partition, plan).steps.iter().find(|step| drops_records(&step.reason)) {
        Some(step) => Err(CliError::unrecovered(&partition.path, step)),
        None => Ok(()),
    }
}

/// Takes the lock of a log directory, as a broker does.
pub(crate) fn lock(log_dir: &Path) -> Result<DirLock, CliError> {
    LogDir::new(log_dir).lock().map_err(|source| CliError::Lock { source })
}

/// Fails if the log directory is locked, without creating a lock file. Returns the error if the
/// lock cannot be probed.
pub(crate) fn refuse_if_in_use(log_dir: &Path) -> Result<Option<LockError>, CliError> {
    match DirLock::holder(log_dir) {
        Ok(None) => Ok(None),
        Ok(Some(holder)) => Err(CliError::Lock { source: LockError::held(log_dir, holder) }),
        Err(unknown) => Ok(Some(unknown)),
    }
}

/// Locks a log directory that is only read, to keep a broker from starting on it. Returns `None` if
/// it is not a broker's, or if its lock file is read-only and unlocked.
pub(crate) fn hold(log_dir: &Path) -> Result<Option<DirLock>, CliError> {
    if !is_there(log_dir, LOCK_FILE) && !is_there(log_dir, MetaProperties::FILE_NAME) {
        return Ok(None);
    }
    match LogDir::new(log_dir).lock() {
        Ok(lock) => Ok(Some(lock)),
        Err(source @ LockError::Held { .. }) => Err(CliError::Lock { source }),
        // Probing the lock needs only read access.
        Err(source) => match refuse_if_in_use(log_dir)? {
            None => Ok(None),
            Some(_) => Err(CliError::Lock { source }),
        },
    }
}

fn is_there(dir: &Path, name: &str) -> bool {
    fs::symlink_metadata(dir.join(name)).is_ok()
}

/// Returns whether recovery removes records for this reason.
pub(crate) const fn drops_records(reason: &Reason) -> bool {
    use Reason::{AfterCut, Damage, LogStartBeyondEnd, OutOfOrder};
    matches!(reason, Damage(_) | OutOfOrder { .. } | AfterCut(_) | LogStartBeyondEnd)
}

/// Lists each of [`partition_paths`]. Reports unreadable partitions as failures.
pub(crate) fn readable(dir: &Path, console: &mut Console) -> Result<Vec<Partition>, CliError> {
    let mut found = Vec::new();
    for path in partition_paths(dir)? {
        match Partition::read(&path) {
            Ok(partition) => found.push(partition),
            Err(_) if live::is_deleted(&path) => {}
            Err(error) => console.failure(&error)?,
        }
    }
    Ok(found)
}

/// Like [`readable`], for several directories. Fails only if it finds no partition at all.
pub(crate) fn readable_in(
    dirs: &[PathBuf],
    console: &mut Console,
) -> Result<Vec<Partition>, CliError> {
    let mut found = Vec::new();
    match each_of(dirs, console, |dir, console| readable(dir, console).map(|it| found.extend(it))) {
        Err(error) if !found.is_empty() => console.failure(&error)?,
        listed => listed?,
    }
    Ok(found)
}

/// Returns `dir` if it is a partition, or else its partitions, except deleted and stray ones.
pub(crate) fn partition_paths(dir: &Path) -> Result<Vec<PathBuf>, CliError> {
    refuse_bucket(dir)?;
    if dir.is_file() {
        let reason = "not a directory; pass its directory, or print it with `alluvium dump`";
        return Err(CliError::Unsupported { path: dir.into(), reason: reason.to_owned() });
    }
    if DirKind::of(dir)? == DirKind::Partition {
        return Ok(vec![dir.to_path_buf()]);
    }
    Ok(alluvium_log_manager::repair::partition_paths(dir)?)
}

/// Fails unless `path` is a partition directory.
pub(crate) fn must_be_partition(path: &Path) -> Result<(), CliError> {
    refuse_bucket(path)?;
    match DirKind::of(path)? {
        DirKind::Partition => Ok(()),
        _ => Err(CliError::NotAPartition { path: path.to_path_buf() }),
    }
}

/// Returns the local log start offset. Reports and ignores a corrupt checkpoint.
pub(crate) fn log_start_of(
    partition: &Partition,
    console: &mut Console,
) -> Result<Offset, CliError> {
    let first = partition.logs().next().map_or(Offset::new(0), |(segment, _)| segment.base);
    match partition.checkpoint(CheckpointKind::LogStart) {
        Err(error) if error.damage().is_some() => console.shared_file_error(error).map(|()| first),
        stated => Ok(stated?.map_or(first, |stated| stated.max(first))),
    }
}

/// Returns the flushed offsets that a stopped broker's partition lacks after `end`.
pub(crate) fn lost_tail_offsets(partition: &Partition, end: Offset) -> Option<Range<Offset>> {
    let flushed = partition.checkpoint(CheckpointKind::RecoveryPoint).ok()?.unwrap_or_default();
    let evidence = Evidence::read(&Io::new(), &partition.path).unwrap_or_default();
    evidence.lost_tail(end, flushed).filter(|_| !partition.is_live)
}

/// Describes the [`lost_tail_offsets`].
pub(crate) fn lost_tail(partition: &Partition, end: Offset) -> Option<String> {
    let Range { start, end } = lost_tail_offsets(partition, end)?;
    Some(format!("offsets {start}..{end} were flushed, but are missing at the end of the log"))
}

/// Reads the log directory that `dir` is or belongs to.
pub(crate) fn data_dir(dir: &Path, console: &mut Console) -> Result<DataDir, CliError> {
    DataDir::read(&log_dir_of(dir)?, console)
}

/// Returns the path of the log directory that `dir` is or belongs to.
pub(crate) fn log_dir_of(dir: &Path) -> Result<PathBuf, CliError> {
    refuse_bucket(dir)?;
    match &log_dirs(dir)?[..] {
        [only] => Ok(only.clone()),
        _ => Err(CliError::SeveralLogDirs { path: dir.to_path_buf() }),
    }
}

/// Returns what the files say about a partition's replicas. A Kafka broker's disk is repaired as
/// Kafka would.
fn copies_of(partition: &Partition) -> Result<Copies, CliError> {
    Ok(partition.location.copies()?.unwrap_or(Copies::Undeclared))
}

#[cfg(test)]
mod tests {
    use alluvium_log_manager::hosting::OffsetKeeper;

    use super::*;

    /// One log lowers its checkpoint entries, then fails to truncate.
    #[test]
    fn applying_changes_keeps_the_entries_of_other_partitions() {
        let dir = tempfile::tempdir().unwrap();
        let (start, point) = ("log-start-offset-checkpoint", "recovery-point-offset-checkpoint");
        for name in [start, point] {
            fs::write(dir.path().join(name), "0\n2\nt 0 8\nu 3 5\n").unwrap();
        }
        let data = DataDir::read(dir.path(), &mut Console::default()).unwrap();
        let kept = CheckpointKeeper::new(dir.path(), TopicPartition::new("t", 0));
        let other = TopicPartition::new("u", 3);
        kept.lower(Offset::new(3)).unwrap();
        kept.lower_log_start(Offset::new(2)).unwrap();
        let change =
            |kind| CheckpointChange { kind, key: other.clone(), from: None, to: Offset::new(6) };
        data.apply(&[CheckpointKind::RecoveryPoint, CheckpointKind::LogStart].map(change)).unwrap();
        let noted = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(noted(point), "0\n2\nt 0 3\nu 3 6\n");
        assert_eq!(noted(start), "0\n2\nt 0 2\nu 3 6\n");
    }
}
