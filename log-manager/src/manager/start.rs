//! Startup: locks and checks the log directories, then loads their logs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use alluvium_log::hosting::{DirHealth, ShortagePolicy};
use alluvium_log::tasks::{SteadyTime, TaskBoard};
use alluvium_log::{LogError, hosting};
use alluvium_node::{BrokerConfig, Node, UnknownConfig};
use alluvium_record_format::Uuid;
use alluvium_recovery::journal::{self, JournalReport};
use alluvium_recovery::{
    CleanShutdown, Copies, FileError, LoadReport, ProducerStateConfig, QuarantinedFile,
    TopicPartition, removal,
};
use alluvium_segment::{DirLock, FilePool, Io, LockError, ownership};
use dashmap::{DashMap, DashSet};
use parking_lot::{Mutex, RwLock};

use super::configs::Topics;
use super::data_dir::DataDir;
use super::executors::Executors;
use super::scope::ScopeLock;
use super::tasks::{Schedule, TickGuard};
use super::{LogManager, ManagerError, ManagerOptions, Shared, copies, identity};

/// The result of startup.
#[derive(Debug, Default)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct StartReport {
    /// One report per log directory, in `log.dirs` order.
    pub dirs: Vec<DirReport>,
}

impl StartReport {
    /// Iterates over the files in which this startup preserved data that recovery removed.
    pub fn quarantined(&self) -> impl Iterator<Item = (&TopicPartition, QuarantinedFile)> {
        let logs = self.dirs.iter().flat_map(|dir| &dir.loaded);
        let replayed = self.dirs.iter().flat_map(|dir| &dir.journal.findings);
        logs.flat_map(|(partition, report)| report.quarantined().map(move |file| (partition, file)))
            .chain(replayed.filter_map(|it| Some((&it.partition, it.quarantined?))))
    }
}

/// The result of loading one log directory.
#[derive(Debug, Default)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct DirReport {
    /// The directory.
    pub path: PathBuf,
    /// The directory id from `meta.properties`, if any.
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::as_text::optional"))]
    pub id: Option<Uuid>,
    /// Whether the directory had a clean-shutdown marker.
    pub was_clean: bool,
    /// The failure that took the directory offline, if any.
    pub failure: Option<String>,
    /// The loaded logs and the repairs made to each.
    pub loaded: Vec<(TopicPartition, LoadReport)>,
    /// Logs that failed to load, with the reason. The other logs stay online, but the next shutdown
    /// writes no clean-shutdown marker.
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::as_text::by_partition"))]
    pub not_loaded: Vec<(TopicPartition, Arc<LogError>)>,
    /// Ignored subdirectories that are not partitions. Kafka refuses to start if any exist.
    pub foreign: Vec<String>,
    /// Stray partition directories, including those renamed by this startup. They are never deleted
    /// automatically.
    pub stray: Vec<String>,
    /// Unreadable checkpoints, which were treated as empty.
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::as_text::each"))]
    pub bad_checkpoints: Vec<FileError>,
    /// Logs that retention and compaction skip, because their topic config is unknown.
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::as_text::by_partition"))]
    pub unknown_configs: Vec<(TopicPartition, UnknownConfig)>,
    /// The lost offsets that loading revealed.
    /// [`Log::missing_offsets`](alluvium_log::Log::missing_offsets) finds the others.
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::as_text::each"))]
    pub missing_offsets: Vec<alluvium_log::read::MissingOffsets>,
    /// What the replay of a store's commit journal restored or set aside.
    pub journal: JournalReport,
}

/// A startup progress event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartProgress {
    /// A log directory has been listed.
    #[non_exhaustive]
    Found {
        /// The log directory.
        dir: PathBuf,
        /// The number of logs to load.
        logs: usize,
    },
    /// A log is loaded.
    #[non_exhaustive]
    Loaded {
        /// The log directory.
        dir: PathBuf,
        /// The name of the partition's directory.
        name: String,
    },
}

impl LogManager {
    /// Returns a builder for starting a manager.
    pub fn options(config: BrokerConfig) -> ManagerOptions {
        ManagerOptions::new(config)
    }

    /// Starts a manager with default options.
    ///
    /// # Errors
    ///
    /// See [`ManagerOptions::start`].
    pub fn start(config: BrokerConfig) -> Result<Self, ManagerError> {
        Self::options(config).start().map(|(manager, _)| manager)
    }
}

impl ManagerOptions {
    /// Locks the log directories, verifies their identity and loads all logs in parallel,
    /// recovering them after an unclean shutdown.
    ///
    /// A failed directory goes offline and is listed in the report. A problem confined to one log's
    /// files affects only that log.
    ///
    /// Source: `LogManager.loadLogs` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Locked` if a directory is in use, `SameDir` or `SamePartition` for duplicates, and
    /// `AllOffline` if no directory is usable. Under [`ShortagePolicy::Retry`], that is `Unusable`
    /// with the cause instead. `OtherBroker`, `DirsDiffer` and `Unformatted` are returned before
    /// any data is changed, as are `NoLogDirs`, `Node` for a partition or volume in `log.dirs`, and
    /// `Thread`.
    pub fn start(mut self) -> Result<(LogManager, StartReport), ManagerError> {
        alluvium_node::DirKind::check_log_dirs(&self.config.log_dirs())
            .map_err(|error| ManagerError::Node { source: Box::new(error) })?;
        let pool = self.pool.clone().unwrap_or_else(FilePool::for_this_process);
        let io = pool.io().clone();
        let tasks = TaskBoard::default();
        let dirs = self.open_dirs(&io, &tasks)?;
        let node = self.read_node()?;
        identity::check(&dirs, &io, &self)?;
        // Before any file changes, so that a failure leaves the clean-shutdown marker.
        let executors = Executors::new(self.background.take(), &dirs)
            .map_err(|source| ManagerError::Thread { source })?;
        let mut deleted_files = Vec::new();
        for dir in dirs.iter().filter(|dir| dir.is_live()) {
            deleted_files.push(dir.offer_deleted_files(&io));
        }
        copies::resolve(&dirs, self.copies, &io);
        let mut report = StartReport { dirs: dirs.iter().map(|dir| prepare(dir, &io)).collect() };
        let journal = self.journal.as_deref().filter(|_| dirs.len() == 1);
        for dir in &dirs {
            dir.share_syncs(io.clone(), executors.of(dir), journal);
        }
        let producers = producer_config(&self.config);
        let now = self.clock.monotonic_ms();
        let manager = LogManager {
            ticks: Arc::new(TickGuard::new(dirs.len())),
            shared: Arc::new_cyclic(|this| Shared {
                this: this.clone(),
                gate: Arc::new(crate::gate::Gates::new(self.gate)),
                is_stray: self.is_stray,
                all_offline: Mutex::default(),
                schedules: dirs.iter().map(|_| Schedule::new(&self.config, now).into()).collect(),
                config: self.config,
                steady_time: SteadyTime::start(&*self.clock),
                clock: self.clock,
                executors,
                pool,
                tasks,
                producers,
                reports_lost_logs: self.reports_lost_logs && copies::are_sole(&dirs),
                dirs,
                logs: DashMap::new(),
                futures: DashMap::new(),
                offline_futures: DashSet::new(),
                partitions_of: Arc::default(),
                offline: DashMap::new(),
                unloaded: DashMap::new(),
                deferred: DashMap::new(),
                activity: Arc::default(),
                tally: super::tally::Tally::default(),
                known_ends: self.known_ends,
                topics: RwLock::new(Topics::new(self.topics)),
                node,
                stores_configs: self.stores_configs,
                caller_owns_cleanup: self.caller_owns_cleanup,
                detects_tiering: self.detects_tiering,
                durability: self.durability,
                offline_tasks: Mutex::default(),
                deletions: Mutex::default(),
                unmade: Mutex::default(),
                changing: ScopeLock::default(),
                configuring: ScopeLock::default(),
                stopped: AtomicBool::new(false),
            }),
        };
        let shared = &manager.shared;
        shared.load_all(&mut report, self.on_progress.as_ref(), self.defer.as_deref())?;
        shared.finish_start(&mut report)?;
        manager.finish_topic_deletions(&mut report);
        drop(deleted_files);
        *shared.all_offline.lock() = self.when_all_offline;
        Ok((manager, report))
    }

    fn open_dirs(&self, io: &Io, tasks: &TaskBoard) -> Result<Vec<Arc<DataDir>>, ManagerError> {
        if self.config.log_dirs().is_empty() {
            return Err(ManagerError::NoLogDirs);
        }
        self.check_mounted()?;
        let mut dirs: Vec<Arc<DataDir>> = Vec::new();
        let policy = self.shortage_policy.unwrap_or(match self.copies {
            Some(Copies::Replicated) => ShortagePolicy::FailOver,
            // No replica is known that could take over.
            _ => ShortagePolicy::Retry,
        });
        let health = |path: PathBuf| DirHealth::sharing(path, policy, tasks.clone());
        for path in self.config.log_dirs() {
            let dir = open_dir(&path, io, |path, lock| DataDir::new(health(path), lock, &dirs))?;
            if dirs.iter().any(|other| other.path() == dir.path()) {
                return Err(ManagerError::SameDir { path });
            }
            dirs.push(Arc::new(dir));
        }
        Ok(dirs)
    }

    pub(super) fn read_node(&self) -> Result<Node, ManagerError> {
        let mut node =
            Node::options().defaults(self.config.log_defaults()).store_configs(self.stores_configs);
        if let Some(dir) = &self.metadata_log_dir {
            node = node.metadata_log_dir(dir);
        }
        node.open_dirs(&self.config.log_dirs())
            .map_err(|error| ManagerError::Node { source: Box::new(error) })
    }
}

impl Shared {
    /// Completes the report, and fails if no directory is usable.
    fn finish_start(&self, report: &mut StartReport) -> Result<(), ManagerError> {
        if self.node.lacks_retention_time() && self.topics.read().is_empty() {
            tracing::warn!("Kafka's default retention is unknown; set `log.retention.ms`");
        }
        self.forget_cleaned_elsewhere();
        for (dir, dir_report) in self.dirs.iter().zip(&mut report.dirs) {
            dir_report.failure = dir.failure();
        }
        self.name_offline();
        self.retire_failed_dirs();
        if !self.dirs.iter().any(|dir| dir.is_live()) {
            return Err(self.dirs.first().map_or(ManagerError::AllOffline, |it| unusable(it)));
        }
        Ok(())
    }
}

/// Returns the error for a startup that found no usable directory.
fn unusable(dir: &DataDir) -> ManagerError {
    match dir.health().failure().filter(|_| dir.health().policy() == ShortagePolicy::Retry) {
        Some(source) => {
            ManagerError::Unusable { path: dir.path().to_path_buf(), source: Arc::clone(source) }
        }
        None => ManagerError::AllOffline,
    }
}

fn producer_config(config: &BrokerConfig) -> ProducerStateConfig {
    let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    ProducerStateConfig::new()
        .producer_id_expiration_ms(ms(config.producer_id_expiration_ms()))
        .transaction_verification(config.transaction_verification())
}

/// Creates a log directory if necessary, and locks it.
fn open_dir(
    path: &Path,
    io: &Io,
    new: impl Fn(PathBuf, Option<DirLock>) -> DataDir,
) -> Result<DataDir, ManagerError> {
    let path = match ready(path) {
        Ok(path) => path,
        Err(source) => {
            let dir = new(path.to_path_buf(), None);
            let path = path.to_path_buf();
            dir.fail(hosting::directory_error(path, source));
            return Ok(dir);
        }
    };
    match DirLock::acquire_with(&path, io) {
        Ok(lock) => Ok(new(path, Some(lock))),
        Err(source @ LockError::Held { .. }) => Err(ManagerError::Locked { source }),
        Err(source) => {
            let dir = new(path, None);
            dir.fail(hosting::lock_error(source));
            Ok(dir)
        }
    }
}

/// Completes a deletion and replays a store's journal. Then removes the clean-shutdown marker, so
/// that a later crash is detected.
fn prepare(dir: &DataDir, io: &Io) -> DirReport {
    let mut report =
        DirReport { path: dir.path().to_path_buf(), id: dir.id(), ..DirReport::default() };
    if dir.is_live() {
        let prepared = removal::finish(io, dir.path()).and_then(|()| {
            report.journal = journal::replay(io, dir.path())?;
            CleanShutdown::remove(io, dir.path())
        });
        match prepared {
            Ok(was_clean) => dir.set_was_clean(was_clean),
            Err(source) => dir.fail(LogError::from(source)),
        }
    }
    DirReport { was_clean: dir.was_clean(), ..report }
}

fn ready(path: &Path) -> std::io::Result<PathBuf> {
    if !path.exists() {
        ownership::create_dir_all(path)?;
    }
    // Fail early unless this is a readable directory.
    drop(fs::read_dir(path)?);
    fs::canonicalize(path)
}
