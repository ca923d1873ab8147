//! Opening a log: locking, loading and recovery.
//!
//! `alluvium_recovery::load` does the recovery. A log relies on these properties of it:
//!
//! - The highest segment end is the log end, so no offset is assigned twice. At most eight
//!   unscanned segments are checked for overlap; `alluvium verify` checks all.
//! - The synced offset is the highest of the recovery point, the durable offset and the producer
//!   snapshot of the last clean shutdown. An only copy without a durable offset file therefore gets
//!   no snapshot at an unsynced log end.
//! - A quarantine file is synced before the truncation, because it becomes the only copy.
//! - A corrupt segment is synced before it is marked and sealed, because no load truncates a marked
//!   one. It keeps its readable indexes, which still lead to the later batches.
//! - A corrupt transaction marker takes its outcome from the transaction index or its remaining
//!   bytes.
//! - No CRC covers a base offset or leader epoch, so they are compared with the neighbouring
//!   batches. A wrong offset is corruption, and a wrong epoch is only reported.
//! - The last batch has no successor. After a crash, a gap before it is only reported, and a higher
//!   epoch is accepted unless it differs in one bit of value 256 or more.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use alluvium_node::{DirKind, LogConfig, PartitionPath, StoredConfig};
use alluvium_platform::Shortage;
use alluvium_recovery::evidence::StateFile;
use alluvium_recovery::{
    Copies, LoadConfig, LoadReport, LoadedLog, Progress, journal, load, refuse_foreign, removal,
    sync_directory,
};
use alluvium_segment::files::is_managed;
use alluvium_segment::{
    DirLock, FilePool, Io, LockError, LockHolder, PartitionDir, PartitionDirName, SegmentError,
    ownership,
};

use super::Lifecycle;
use super::close::DropGuard;
use super::health::DirHealth;
use crate::log::age::Ages;
use crate::log::compaction_lag::LagStart;
use crate::log::layout::abort_indexes::Rebuilt;
use crate::log::layout::erasure::Erasure;
use crate::log::tasks::offer_untracked;
use crate::log::write::series::Series;
use crate::log::{
    Config, Effects, Flusher, Gaps, Layout, Log, LogError, LogOptions, LogState, OffsetStore,
    Shared, Tasks, Writer,
};
use crate::reader::IdleScans;
use crate::retention::LastPauses;
use crate::sync::Mutex;
use crate::tasks::{Disk, TaskKind};
use crate::trace;

impl Log {
    /// Returns a builder for opening a log.
    pub fn options() -> LogOptions {
        LogOptions::new()
    }

    /// Opens or creates the log in a partition directory, and recovers it if necessary.
    ///
    /// Restores the recovery point, log start offset and high watermark. A cleanly closed log is
    /// not rescanned. [`load_report`](Self::load_report) lists any repairs and quarantined data.
    ///
    /// A new log is an only copy, and syncs each append. Use [`options`](Self::options) to declare
    /// a replica, or to choose the page cache.
    ///
    /// # Errors
    ///
    /// See [`LogOptions::open`].
    pub fn open(dir: impl AsRef<Path>, config: LogConfig) -> Result<Self, LogError> {
        Self::options().config(config).open(dir)
    }

    /// Publishes the read bounds of a loaded log, and starts its deferred work.
    fn publish(shared: &Arc<Shared>, state: LogState, effects: Effects) -> Self {
        let mut writer = shared.writer.lock();
        match state.high_watermark {
            Some(offset) => drop(writer.set_high_watermark(shared, offset)),
            None => writer.publish_first_unstable(shared),
        }
        drop(writer);
        effects.run(shared);
        Self { guard: Some(Arc::new(DropGuard(Arc::clone(shared)))), ..Self::borrowing(shared) }
    }

    /// Returns a handle that does not count as a clone, for a task or a tail.
    pub(in crate::log) fn borrowing(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            guard: None,
            is_unhosted: false,
            defers_syncs: false,
            reads_after_close: false,
        }
    }

    /// Syncs and stores what the first append and the first read rely on.
    fn finish_open(&self, was_clean: bool) -> Result<(), LogError> {
        let shared = &self.shared;
        if !was_clean && !shared.copies.is_replicated() {
            shared.clear_past_end()?;
        }
        if !was_clean {
            // The crash may have come between a roll and its flush.
            let segments = shared.segments();
            let active = segments.active().base_offset();
            let recovered = shared.load_report.recovered.iter().map(|it| it.base_offset);
            let sealed = recovered.filter(|it| *it != active).filter_map(|it| segments.at(it));
            sealed.for_each(|it| it.free_blocks_at_flush());
        }
        if shared.flusher.commits_appends() {
            // After a shortage, the first append tries again.
            let synced = shared.sync_files(&mut shared.flusher.lock());
            shared.defer(TaskKind::Flush, synced)?;
        }
        // The manager syncs the logs of a journal together.
        if shared.copies.is_sole() && !shared.has_journal() {
            shared.defer(TaskKind::Flush, shared.commit(shared.log_end()).map(drop))?;
        }
        shared.show_durable_records();
        shared.save_state_or_defer()?;
        // Any other log must open on a full disk, so that retention can free it.
        let is_new = || shared.log_end().get() == 0 && !StoredConfig::exists(&shared.dir.path());
        match shared.store_config() {
            // After a crash, the first records would have no config.
            Err(error) if is_new() => return shared.health.check().and(Err(error)),
            stored => drop(shared.defer(TaskKind::Checkpoint, stored)),
        }
        if shared.journaled().is_none() {
            shared.create_durable_offset();
        }
        shared.start_resume_points(was_clean);
        shared.health.check()
    }
}

impl LogOptions {
    /// Opens or creates the log in a partition directory, and recovers it if necessary.
    ///
    /// The parent of `dir` must be writable, because the log creates `.lock` there. On a volume at
    /// `/data`, open `/data/events-0`.
    ///
    /// The parent log directory stays locked until all clones of the log and all slices read from
    /// it are dropped. That excludes Kafka, but not sibling logs:
    /// [`DirLock::acquire_by_partition`]. In a directory of Kafka or a `LogManager`, the log reads
    /// and updates its checkpoint entries and removes the clean-shutdown marker, unless it has an
    /// [`offset_keeper`](Self::offset_keeper).
    ///
    /// # Errors
    ///
    /// Returns `Lock` if a broker uses the log directory, and `Segment` if the log is already
    /// open. Returns `Directory` if `dir` cannot be created, or would have an invalid partition
    /// name in a broker's log directory. Returns `Load` if recovery fails, and `File` or `Offline`
    /// if the offsets cannot be read or saved, or a new log's config cannot be stored.
    pub fn open(self, dir: impl AsRef<Path>) -> Result<Log, LogError> {
        self.open_with_progress(dir, &mut |_| ControlFlow::Continue(())).map(|(log, _)| log)
    }

    /// Like [`open`](Self::open), but reports recovery progress and returns the load report.
    ///
    /// `progress` can cancel recovery safely; the next open resumes it.
    ///
    /// # Errors
    ///
    /// See [`open`](Self::open).
    pub fn open_with_progress(
        mut self,
        dir: impl AsRef<Path>,
        progress: &mut dyn FnMut(Progress) -> ControlFlow<()>,
    ) -> Result<(Log, LoadReport), LogError> {
        let dir = dir.as_ref();
        let directory = |source| LogError::Directory { path: dir.to_path_buf(), source };
        let is_new = !dir.exists();
        if is_new && let Some(parent) = dir.parent().filter(|it| !it.as_os_str().is_empty()) {
            ownership::create_dir_all(parent).map_err(directory)?;
        }
        let path = self.locate(dir)?;
        if is_new && is_managed(path.log_dir()) {
            check_name(&path)?;
        }
        self.check_log_dir(&path, is_new)?;
        let pool = self.pool.clone().unwrap_or_else(FilePool::for_this_process);
        let lock = self.lock_log_dir(path.log_dir(), pool.io())?;
        let tasks = self.start_tasks(dir, &lock)?;
        if !self.is_managed {
            let _one_at_a_time = lock.serialize();
            removal::finish(pool.io(), path.log_dir())?;
            journal::replay(pool.io(), path.log_dir())?;
        }
        // These can have created or deleted the directory.
        let found = dir.metadata();
        let is_new = found.is_err();
        if !found.is_ok_and(|it| it.is_dir()) {
            ownership::create_dir_all(dir).map_err(directory)?;
            // Flushing a log does not sync its own directory entry.
            sync_directory(pool.io(), path.log_dir())?;
        }
        let partition = open_partition(path.path(), &lock, &pool)?;
        let _deleted_files = offer_untracked(pool.io(), path.path());
        DirKind::check_partition(path.path()).map_err(|it| LogError::directory(path.path(), it))?;
        self.resolve_copies(pool.io(), &path)?;
        let config = self.resolve_config(&path)?;
        // A lost tail outdates a replica's state file, which the next step replaces.
        let closed_at = (self.resolved_copies().is_replicated() && !self.is_managed)
            .then(|| StateFile::read_unchecked(pool.io(), path.path()));
        let closed_at = closed_at.transpose()?.flatten().map(|it| it.recovery_point);
        let (state, offsets) = OffsetStore::open(pool.io(), &path, &lock, &mut self, is_new)?;
        let (mut gaps, evidence) = Gaps::read(pool.io(), &path, state, &self)?;
        let load_config = self.load_config(&config.load(), state).evidence(&evidence);
        let loaded =
            load(&partition, &load_config, progress).map_err(|source| LogError::Load { source })?;
        let synced = loaded.synced_offset;
        gaps.note_synced(synced);
        let health = self.health.clone().unwrap_or_else(|| DirHealth::new(path.log_dir()));
        // New appends must not land below the stored recovery point.
        if loaded.recovery_point < state.recovery_point
            && let Err(source) = offsets.lower_recovery_point(loaded.recovery_point)
        {
            if health.tolerates(&source) {
                return Err(source.into());
            }
            health.fail(&Arc::new(LogError::File { source }));
            health.check()?;
        }
        let starts_tracking = evidence.start_file.is_none() && self.is_only_copy(&path)?;
        // A tool that only assumes a replica changes no more than its dry run has listed.
        let is_judged = self.is_managed || self.records_copies;
        let opening = Opening { partition, tasks, config, health, state, offsets, gaps };
        let log = self.start(opening, loaded)?;
        log.shared.find_missing_at_open(state, evidence.clone(), synced)?;
        if is_judged {
            log.shared.judge_replica(state, &evidence, closed_at);
        }
        if starts_tracking {
            log.hosting().track_start();
        }
        log.finish_open(state.clean)?;
        let report = log.load_report().clone();
        for file in report.quarantined() {
            let (log, bytes, file) = (log.name(), file.bytes, file.name);
            trace::warn!(log, %file, bytes, "recovery quarantined data; see `alluvium salvage`");
        }
        Ok((log, report))
    }

    /// Returns the path under which `dir` is listed in its log directory.
    fn locate(&self, dir: &Path) -> Result<PartitionPath, LogError> {
        // A lock has the canonical path, which spares a manager a system call per component.
        match self.lock.as_ref().map(DirLock::dir).zip(dir.file_name()) {
            Some((log_dir, name)) if dir.parent() == Some(log_dir) => {
                Ok(PartitionPath::listed(log_dir.join(name)))
            }
            _ => PartitionPath::resolve(dir).map_err(|error| LogError::directory(dir, error)),
        }
    }

    fn lock_log_dir(&self, dir: &Path, io: &Io) -> Result<DirLock, LogError> {
        let locked = match (&self.lock, &self.keeper) {
            (Some(lock), _) => Ok(lock.clone()),
            // A keeper may write checkpoints that the sibling logs share.
            (None, Some(_)) => DirLock::acquire_shared(dir, io),
            (None, None) => DirLock::acquire_by_partition(dir, io),
        };
        locked.map_err(|source| LogError::Lock { source })
    }

    /// Starts the executor. This precedes recovery, so that a failure leaves the log unchanged.
    fn start_tasks(&mut self, dir: &Path, lock: &DirLock) -> Result<Tasks, LogError> {
        let disk = self.disk.take().unwrap_or_else(|| Disk::of(lock.device()));
        Tasks::new(disk, self.background.take())
            .map_err(|source| LogError::Thread { path: dir.to_path_buf(), source })
    }

    /// Returns whether the log has no replica. [`assuming`](Self::assuming) does not make a
    /// replicated log an only copy, so it must leave no start file there.
    fn is_only_copy(&self, partition: &PartitionPath) -> Result<bool, LogError> {
        Ok(self.resolved_copies().is_sole()
            && (self.records_copies || partition.copies()? == Some(Copies::Sole)))
    }

    /// Refuses a log whose records the owner of its log directory would discard or expose.
    fn check_log_dir(&self, partition: &PartitionPath, is_new: bool) -> Result<(), LogError> {
        if self.is_managed || (self.copies.is_some() && !self.records_copies) {
            return Ok(());
        }
        let is_replica = self.copies == Some(Copies::Replicated);
        let reason = match Copies::of_log_dir(partition.log_dir())? {
            Some(Copies::Sole) if is_replica => {
                "its log directory holds only copies; start the directory's manager with \
                 `copies(Copies::Replicated)`, or use another directory"
            }
            Some(Copies::Replicated) if is_new && !is_replica => {
                "its log directory belongs to a Kafka node, which would discard a new log"
            }
            _ => return Ok(()),
        };
        Err(LogError::directory(partition.path(), reason))
    }

    fn resolve_copies(&mut self, io: &Io, partition: &PartitionPath) -> Result<(), LogError> {
        let records = if let Some(declared) = self.copies {
            // A manager marks its log directory instead.
            self.records_copies && !(self.is_managed && declared.is_sole())
        } else {
            let assumed = Copies::assumed(partition.path(), !self.owns_state())?;
            self.copies = Some(assumed);
            self.records_copies = partition.copies()?.is_none();
            self.records_copies
        };
        if records {
            refuse_foreign(io, partition.path()).map_err(|source| LogError::Load { source })?;
            match self.resolved_copies().record(io, partition.path()) {
                // A full disk must not prevent startup. The next one tries again.
                Err(error) if Shortage::of(&error).is_some_and(Shortage::is_storage) => {}
                marked => marked?,
            }
        }
        Ok(())
    }

    fn load_config(&self, config: &LogConfig, state: LogState) -> LoadConfig {
        let disk_full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        LoadConfig::new(self.clock.now())
            .segment(config.segment())
            .tiered(config.remote_storage())
            .copies(self.resolved_copies())
            .defer_writes(self.health.as_ref().is_none_or(|health| health.tolerates(&disk_full)))
            .defer_empty_snapshot(self.journal.is_some())
            .producers(self.producers)
            .scan(self.scan)
            .full_scan(self.ignores_resume_point)
            .clean_shutdown(state.clean)
            .recovery_point(state.recovery_point)
            .log_start_offset(state.log_start_offset)
    }

    fn start(self, opening: Opening, mut loaded: LoadedLog) -> Result<Log, LogError> {
        let Opening { partition: dir, tasks, config, health, state, offsets, gaps } = opening;
        let (path, settings, owner) = (dir.path(), config.load_full(), Arc::new(dir.own()?));
        let mut effects = Effects::default();
        if loaded.epochs.is_dirty() {
            effects.write_epochs();
        }
        let deleted = loaded.deleted.iter().map(|name| dir.file_path(*name)).collect();
        effects.delete(settings.file_delete_delay_ms(), Vec::new(), deleted);
        let copies = self.resolved_copies();
        let flusher = Flusher::new(&self, &loaded, &dir);
        let load_report = std::mem::take(&mut loaded.report);
        let lag_start = LagStart::at_open(&loaded, &settings, self.clock.now());
        let ages = Ages::new(self.steady_time, &*self.clock, loaded.log_end_offset);
        let erasure = Erasure::new(loaded.log_start_offset);
        let (writer, view) =
            Writer::open(loaded, (&dir, &owner), (&settings, self.clock.now()), state.clean)?;
        let shared = Arc::new_cyclic(|this| Shared {
            opened_as: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            renamed_to: OnceLock::new(),
            series: Series::default(),
            dir,
            clock: self.clock,
            copies,
            is_in_store: OnceLock::new(),
            load_report,
            health,
            host: OnceLock::new(),
            notifier: Arc::default(),
            config,
            lifecycle: Lifecycle { owner: Some(owner).into(), ..Lifecycle::default() },
            layout: Layout::default(),
            tasks,
            flusher: flusher.joining(self.journal, &path, this),
            offsets,
            writer: Mutex::new(writer),
            view,
            gaps,
            lag_start,
            ages,
            erasure,
            pauses: LastPauses::default(),
            rebuilt: Rebuilt::default(),
            scans: IdleScans::default(),
            removals: Arc::default(),
        });
        Ok(Log::publish(&shared, state, effects))
    }
}

/// Everything that is resolved before a log starts, other than its loaded segments.
struct Opening {
    partition: Arc<PartitionDir>,
    tasks: Tasks,
    config: Config,
    health: DirHealth,
    state: LogState,
    offsets: OffsetStore,
    gaps: Gaps,
}

/// Opens the partition directory. Names another process that has it open.
fn open_partition(
    path: &Path,
    lock: &DirLock,
    pool: &Arc<FilePool>,
) -> Result<Arc<PartitionDir>, LogError> {
    PartitionDir::open(path, lock, pool).map_err(|error| match error {
        SegmentError::Busy { holder: Some(holder @ LockHolder::Process(_)), .. } => {
            LogError::Lock { source: LockError::held(path, holder) }
        }
        _ => error.into(),
    })
}

/// Rejects a directory name that Kafka would not accept in its log directory.
fn check_name(partition: &PartitionPath) -> Result<(), LogError> {
    let path = partition.path();
    match partition.name().map(PartitionDirName::validate) {
        Some(checked) => checked.map_err(|error| LogError::directory(path, error)),
        None => Err(LogError::directory(path, "expected a valid `topic-partition` name")),
    }
}
