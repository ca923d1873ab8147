//! A log directory's lock, failure state and checkpoints.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use alluvium_log::hosting::{CommitJournal, DirHealth, LogState, OffsetKeeper, SharedSync};
use alluvium_log::tasks::{Background, Disk};
use alluvium_log::{Copies, LogError};
use alluvium_node::{StoredConfig, with_causes};
use alluvium_platform::Shortage;
use alluvium_record_format::{Offset, Uuid};
use alluvium_recovery::evidence::StoredOffsets;
use alluvium_recovery::{
    CheckpointKind, FileAction, FileError, TopicPartition, removal, sync_directory,
};
use alluvium_segment::{DirLock, Io};
use parking_lot::Mutex;

use super::ManagerError;
use super::cached_checkpoint::CachedCheckpoint;
use super::options::StartJournal;
use super::stall::Stall;

/// Up to this many entries, rewriting a checkpoint costs little more than appending to it, and
/// Kafka can read the result after a crash.
const FEW_LOGS: usize = 16;

/// One log directory.
#[derive(Debug)]
pub(super) struct DataDir {
    health: DirHealth,
    /// Its position in `log.dirs`.
    pub(super) index: usize,
    pub(super) disk: Disk,
    pub(super) stall: Stall,
    /// `None` once released.
    lock: Mutex<Option<DirLock>>,
    /// Whether it had a clean-shutdown marker at startup.
    was_clean: OnceLock<bool>,
    /// Whether it had a recovery point checkpoint at startup.
    had_recovery_points: bool,
    /// Its id in `meta.properties`.
    id: OnceLock<Uuid>,
    /// Unset if each log resolves this itself.
    pub(super) copies: OnceLock<Copies>,
    /// The commit journal, if the directory is a store's.
    pub(super) journal: OnceLock<Arc<dyn CommitJournal>>,
    /// Closes the logs if there is no journal. Its descriptor is released with the lock.
    shared_sync: Mutex<Option<SharedSync>>,
    /// The number of logs, including future replicas.
    pub(super) log_count: AtomicUsize,
    /// Set by a caller that decides this itself, instead of leaving it to [`FEW_LOGS`].
    defers_checkpoints: Mutex<Option<bool>>,
    pub(super) has_unstored_configs: AtomicBool,
    retired: AtomicBool,
    /// Serializes the calls to [`removal`], and the writes of the stored defaults.
    pub(super) shared_files: Mutex<()>,
    /// The directories of a store's deleted logs, which stay until the checkpoints omit them.
    pub(super) emptied: Mutex<Vec<PathBuf>>,
    /// Directories renamed to `-stray` during startup.
    strays: Mutex<Vec<String>>,
    /// Lowered before a truncation.
    pub(super) recovery_points: CachedCheckpoint,
    /// Raised before retention deletes many segments, and lowered before a truncation.
    pub(super) log_starts: CachedCheckpoint,
    pub(super) high_watermarks: CachedCheckpoint,
    /// Raised by the cleaner, and lowered before a truncation.
    pub(super) cleaned: CachedCheckpoint,
}

impl DataDir {
    /// Creates the directory that follows `earlier` in `log.dirs`.
    pub(super) fn new(health: DirHealth, lock: Option<DirLock>, earlier: &[Arc<Self>]) -> Self {
        let device = lock.as_ref().map_or(0, DirLock::device);
        let on_device = earlier.iter().filter(|it| it.disk.id().0 == device).count();
        Self {
            index: earlier.len(),
            disk: Disk::nth(device, on_device),
            stall: Stall::default(),
            had_recovery_points: CheckpointKind::RecoveryPoint.path(health.dir()).exists(),
            health,
            lock: Mutex::new(lock),
            was_clean: OnceLock::new(),
            id: OnceLock::new(),
            copies: OnceLock::new(),
            journal: OnceLock::new(),
            shared_sync: Mutex::default(),
            log_count: AtomicUsize::new(0),
            defers_checkpoints: Mutex::default(),
            has_unstored_configs: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            shared_files: Mutex::default(),
            emptied: Mutex::default(),
            strays: Mutex::default(),
            recovery_points: CachedCheckpoint::new(CheckpointKind::RecoveryPoint),
            log_starts: CachedCheckpoint::new(CheckpointKind::LogStart),
            high_watermarks: CachedCheckpoint::new(CheckpointKind::HighWatermark),
            cleaned: CachedCheckpoint::new(CheckpointKind::Cleaner),
        }
    }

    pub(super) fn path(&self) -> &Path {
        self.health.dir()
    }

    pub(super) const fn health(&self) -> &DirHealth {
        &self.health
    }

    /// Lets the logs of an online directory sync together, through a journal if `start` is given.
    /// A failure takes the directory offline.
    pub(super) fn share_syncs(
        &self,
        io: Io,
        background: Arc<dyn Background>,
        start: Option<&StartJournal>,
    ) {
        match (self.is_live().then(|| SharedSync::new(io, self.health.clone())), start) {
            (Some(Ok(disk)), Some(start)) => drop(self.journal.set(start(disk, background))),
            (Some(Ok(disk)), None) => *self.shared_sync.lock() = Some(disk),
            (Some(Err(source)), _) => self.fail(source.into()),
            (None, _) => {}
        }
    }

    pub(super) fn take_shared_sync(&self) -> Option<SharedSync> {
        self.shared_sync.lock().take()
    }

    /// Deletes the directory of a deleted log that could not be renamed.
    pub(super) fn finish_removal(&self, io: &Io) -> Result<(), FileError> {
        let _files = self.shared_files.lock();
        removal::finish(io, self.path())
    }

    pub(super) fn was_clean(&self) -> bool {
        self.was_clean.get().copied().unwrap_or(false)
    }

    pub(super) fn set_was_clean(&self, was_clean: bool) {
        self.was_clean.get_or_init(|| was_clean);
    }

    pub(super) fn id(&self) -> Option<Uuid> {
        self.id.get().copied()
    }

    pub(super) fn set_id(&self, id: Uuid) {
        self.id.get_or_init(|| id);
    }

    pub(super) fn is_live(&self) -> bool {
        self.health.failure().is_none()
    }

    /// Returns the failure message with its chain of causes.
    pub(super) fn failure(&self) -> Option<String> {
        self.health.failure().map(|reason| with_causes(&**reason))
    }

    /// Takes the directory offline, unless shutdown has merely refused a late write.
    pub(super) fn fail(&self, reason: LogError) {
        if !super::cached_checkpoint::is_refused_by_shutdown(&reason) {
            self.health.fail(&Arc::new(reason));
        }
    }

    /// Returns the error for a failed operation on `partition`. Takes the directory offline unless
    /// the operation can be retried.
    pub(super) fn log_failed(&self, partition: &TopicPartition, source: LogError) -> ManagerError {
        if self.health.tolerates(&source) {
            return ManagerError::Log { partition: partition.to_string(), source };
        }
        self.fail(source);
        self.offline()
    }

    /// Like [`log_failed`](Self::log_failed), for a file that the logs share.
    pub(super) fn file_failed(&self, source: FileError) -> ManagerError {
        if self.health.tolerates(&source) {
            return ManagerError::File { source };
        }
        self.fail(source.into());
        self.offline()
    }

    pub(super) fn offline(&self) -> ManagerError {
        ManagerError::Offline { path: self.path().to_path_buf(), cause: self.failure() }
    }

    /// Returns a clone of the directory lock, unless it was released.
    pub(super) fn lock(&self) -> Option<DirLock> {
        self.lock.lock().clone()
    }

    /// Drops the manager's clone of the lock. Logs may still hold theirs.
    pub(super) fn unlock(&self) {
        drop(self.take_shared_sync());
        drop(self.lock.lock().take());
    }

    /// Waits for checkpoint writes and rejects new ones, ahead of releasing the lock.
    pub(super) fn seal(&self) {
        for kept in self.checkpoints() {
            kept.seal();
        }
    }

    /// Reads the checkpoints, and returns the errors of those that are treated as empty. Without an
    /// entry, recovery, the log and compaction each start at the first segment.
    ///
    /// A shortage takes the directory offline instead, because the checkpoint may be valid.
    pub(super) fn read_checkpoints(&self, io: &Io) -> Vec<FileError> {
        let all = [&self.cleaned, &self.recovery_points, &self.log_starts, &self.high_watermarks];
        let mut errors: Vec<_> =
            all.iter().filter_map(|it| it.read(io, self.path()).err()).collect();
        for error in errors.extract_if(.., |error| Shortage::of(error).is_some()) {
            self.fail(error.into());
        }
        for error in &errors {
            tracing::warn!(error = error as &dyn std::error::Error, "ignoring checkpoint");
        }
        errors
    }

    /// Returns whether any checkpoint has an entry for the partition.
    pub(super) fn lists(&self, partition: &TopicPartition) -> bool {
        self.checkpoints().iter().any(|it| it.offset(partition).is_some())
    }

    /// Durably removes a partition from the checkpoints that list it.
    pub(super) fn forget(&self, io: &Io, partition: &TopicPartition) -> Result<(), FileError> {
        self.checkpoints().into_iter().try_for_each(|kept| kept.forget(io, self.path(), partition))
    }

    /// Returns one of the checkpoints that hold a log's own offsets, which excludes the cleaner's.
    pub(super) const fn checkpoint(&self, kind: CheckpointKind) -> Option<&CachedCheckpoint> {
        match kind {
            CheckpointKind::RecoveryPoint => Some(&self.recovery_points),
            CheckpointKind::LogStart => Some(&self.log_starts),
            CheckpointKind::HighWatermark => Some(&self.high_watermarks),
            _ => None,
        }
    }

    /// Returns whether recovery must ignore the resume point of the log in `path`.
    pub(super) fn forces_scan(&self, partition: &TopicPartition, path: &Path) -> bool {
        // The scan of another log can have created the file.
        let copies = self.copies.get().copied().filter(|_| self.had_recovery_points);
        let listed = self.recovery_points.offset(partition).unwrap_or_default();
        StoredOffsets::forces_scan(path, copies.unwrap_or(Copies::Undeclared), listed)
    }

    /// Returns the state of the log in `path`. If a standalone log left a state file, moves its
    /// offsets into the checkpoints and deletes it, so that it cannot become stale.
    pub(super) fn adopt_state(
        &self,
        io: &Io,
        partition: &TopicPartition,
        path: &Path,
        is_clean: bool,
    ) -> Result<LogState, FileError> {
        let entry = |kind| self.checkpoint(kind)?.offset(partition);
        let state = LogState::resolve(io, path, entry, is_clean)?;
        let file = path.join(LogState::FILE_NAME);
        if !file.exists() {
            if entry(CheckpointKind::LogStart) > Some(state.log_start_offset) {
                // The start file has refuted the entry, which Kafka would trust.
                self.log_starts.lower(io, self.path(), partition, state.log_start_offset)?;
            }
            return Ok(state);
        }
        for kind in LogState::WRITE_ORDER {
            let Some(checkpoint) = self.checkpoint(kind) else { continue };
            // An entry for log start offset 0 would make the partition look tiered.
            let offset = state.entry(kind).filter(|offset| offset.get() > 0);
            checkpoint.change(io, self.path(), partition, |old| offset.or(old))?;
        }
        // The state file decides how a format 6 config converts. The node reports an invalid one.
        if let Ok(Some(keys)) = StoredConfig::read(io, path) {
            StoredConfig::write(io, path, &keys)?;
        }
        io.remove(&file).map_err(|error| FileError::io(&file, FileAction::Remove, error))?;
        sync_directory(io, path)?;
        Ok(state)
    }

    const fn checkpoints(&self) -> [&CachedCheckpoint; 4] {
        [&self.recovery_points, &self.log_starts, &self.high_watermarks, &self.cleaned]
    }

    /// Returns `true` for the first caller, which must clean up after the failure.
    pub(super) fn retire(&self) -> bool {
        !self.retired.swap(true, Ordering::AcqRel)
    }

    pub(super) fn add_stray(&self, name: String) {
        self.strays.lock().push(name);
    }

    pub(super) fn take_strays(&self) -> Vec<String> {
        std::mem::take(&mut *self.strays.lock())
    }

    /// Returns whether a change to one log must not rewrite the checkpoint entries of the others.
    pub(super) fn defers_checkpoints(&self) -> bool {
        self.avoids_rewrites_of(self.log_count())
    }

    /// Returns the same for a checkpoint with this many entries.
    pub(super) fn avoids_rewrites_of(&self, entries: usize) -> bool {
        self.defers_checkpoints.lock().unwrap_or(entries > FEW_LOGS)
    }

    /// Returns whether the caller has asked for that. Deletions are then deferred too, and an
    /// unchanged checkpoint causes no write at all.
    pub(super) fn caller_defers_checkpoints(&self) -> bool {
        *self.defers_checkpoints.lock() == Some(true)
    }

    pub(super) fn set_defers_checkpoints(&self, defers: bool) {
        *self.defers_checkpoints.lock() = Some(defers);
    }

    /// Makes the next periodic tasks collect the logs' offsets.
    pub(super) fn mark_offsets_changed(&self) {
        for kept in [&self.recovery_points, &self.log_starts, &self.high_watermarks] {
            kept.mark_outdated();
        }
    }

    pub(super) fn log_count(&self) -> usize {
        self.log_count.load(Ordering::Acquire)
    }
}

/// Stores a managed log's recovery point and log start offset in the directory's checkpoints.
#[derive(Debug)]
pub(super) struct ManagedKeeper {
    pub(super) dir: Arc<DataDir>,
    pub(super) partition: TopicPartition,
    pub(super) io: Io,
}

impl OffsetKeeper for ManagedKeeper {
    fn lower(&self, offset: Offset) -> Result<(), FileError> {
        self.dir.recovery_points.lower(&self.io, self.dir.path(), &self.partition, offset)
    }

    fn keep_log_start(&self, offset: Offset) -> Result<bool, FileError> {
        match self.dir.log_starts.raise(&self.io, &self.dir, &self.partition, || Some(offset)) {
            // Retention must be able to free space on a full disk.
            Err(error) if error.is_storage_full() => Ok(false),
            other => other.map(|()| true),
        }
    }

    fn allow_resume(&self, offset: Offset) -> Result<(), FileError> {
        let Self { dir, partition, .. } = self;
        let path = dir.path().join(partition.to_string());
        let copies = dir.copies.get().copied().unwrap_or(Copies::Undeclared);
        let is_needed = |listed| StoredOffsets::forces_scan(&path, copies, listed);
        dir.recovery_points.raise_together(&self.io, dir, (partition, offset), is_needed)
    }

    fn save_high_watermark(&self, offset: Offset) -> Result<(), FileError> {
        self.dir.high_watermarks.set(&self.io, &self.dir, &self.partition, |_| Some(offset))
    }

    fn lower_log_start(&self, offset: Offset) -> Result<(), FileError> {
        self.dir.log_starts.lower(&self.io, self.dir.path(), &self.partition, offset)
    }
}
