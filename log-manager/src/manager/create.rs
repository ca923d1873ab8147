//! Creating logs.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::Copies;
use alluvium_log::hosting;
use alluvium_log::{Log, LogError, LogOptions};
use alluvium_node::{LogConfig, NodeKind, StoredConfig};
use alluvium_record_format::Uuid;
use alluvium_recovery::{FileError, PartitionMetadata, TopicPartition, sync_directory};
use alluvium_segment::ownership::FileAccess;
use alluvium_segment::{PartitionDirName, PartitionDirState};

use super::configs::{TopicKeys, warn_unstored};
use super::data_dir::{DataDir, ManagedKeeper};
use super::loading::is_reserved_dir;
use super::scope::{Scope, ScopeGuard};
use super::unmade::Unmade;
use super::{LogManager, ManagerError, Shared};

/// Options for [`LogManager::get_or_create`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct NewLog {
    topic_id: Option<Uuid>,
    is_new: bool,
    dir: Option<PathBuf>,
    /// The position in `log.dirs` of the directory to try first.
    pub(super) preferred_dir: Option<usize>,
}

impl NewLog {
    /// Creates options for a log that may already exist, possibly on an offline disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the topic id, which is stored in a new log and checked against an existing one.
    pub const fn topic_id(mut self, topic_id: Uuid) -> Self {
        self.topic_id = Some(topic_id);
        self
    }

    /// Declares the partition newly created, so that offline disks do not block its creation.
    ///
    /// Creation still fails with `Offline` if an offline disk is known to hold the partition.
    pub const fn is_new(mut self) -> Self {
        self.is_new = true;
        self
    }

    /// Sets the log directory. Defaults to the one with the fewest logs.
    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }
}

impl LogManager {
    /// Returns the log of a partition, creating it if necessary.
    ///
    /// A new log is placed in the requested directory, or in the first one with the fewest logs. If
    /// that directory fails, it goes offline and the next is tried. A directory that the
    /// [background ticks](Self::tick_in_background) find stalled is tried last.
    ///
    /// Finding an open log does no I/O, except that the first check of a loaded log's topic id
    /// reads it.
    ///
    /// Source: `LogManager.getOrCreateLog` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `InvalidPartition`, without touching the disk, if the name breaks Kafka's rules.
    /// Returns `KafkaDisk` for a new log without a topic id in the directories of a Kafka node.
    /// Returns `Offline` if the log is or may be on a failed disk, and `Log` if it cannot be
    /// opened. Returns `File` if the topic config cannot be stored; the call can be retried, as it
    /// can after any shortage that leaves the directory online.
    /// Also returns `NotLoaded`, `InconsistentTopicId`, `UnknownDir` or `AllOffline`.
    pub fn get_or_create(
        &self,
        partition: &TopicPartition,
        new: &NewLog,
    ) -> Result<Log, ManagerError> {
        let shared = &*self.shared;
        shared.check_running()?;
        let found = shared.logs.get(partition).map(|it| it.clone());
        if let Some(hosted) = found
            && hosted.log.hosting().check_open().is_ok()
            && new.topic_id.is_none_or(|id| hosted.topic_id.get() == Some(&id))
        {
            return Ok(hosted.log);
        }
        self.get_or_create_locked(
            &shared.changing.lock(Scope::partition(partition)),
            partition,
            new,
        )
    }

    pub(super) fn get_or_create_locked(
        &self,
        _changing: &ScopeGuard<'_>,
        partition: &TopicPartition,
        new: &NewLog,
    ) -> Result<Log, ManagerError> {
        let shared = &*self.shared;
        shared.check_running()?;
        match shared.hosted(partition) {
            Ok(hosted) => {
                shared.check_topic_id(partition, &hosted.log.dir().path(), new.topic_id)?;
                shared.cache_topic_id(partition, new.topic_id);
                return Ok(hosted.log);
            }
            Err(ManagerError::Unknown { .. }) => {}
            Err(error) => return Err(error),
        }
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        check_name(partition, &name)?;
        // Kafka sets such a log aside as stray. Only its controller assigns topic ids.
        if new.topic_id.is_none() && shared.node.kind() == NodeKind::Kraft {
            return Err(ManagerError::KafkaDisk { partition: partition.to_string() });
        }
        if !new.is_new
            && let Some(dir) = shared.dirs.iter().find(|dir| !dir.is_live())
        {
            // The offline directory may hold the log.
            return Err(dir.offline());
        }

        // The new partition inherits their config.
        shared.load_deferred_topic(partition.topic())?;
        let requested = new.dir.as_ref().map(|path| shared.live_dir(path)).transpose()?;
        let placement = shared.place(partition, requested, new.preferred_dir);
        for dir in &placement.dirs {
            match shared.make(dir, partition, &name, new.topic_id, FileAccess::DEFAULT) {
                Ok(log) => {
                    shared.cache_topic_id(partition, new.topic_id);
                    return Ok(log);
                }
                Err(error) if dir.is_live() => return Err(error),
                Err(_) => shared.retire_failed_dirs(),
            }
        }
        Err(ManagerError::AllOffline)
    }
}

impl Shared {
    pub(super) fn check_running(&self) -> Result<(), ManagerError> {
        if self.stopped.load(Ordering::Acquire) { Err(ManagerError::Stopped) } else { Ok(()) }
    }

    /// Checks the topic id in `partition.metadata`, and writes the file if it is missing.
    pub(super) fn check_topic_id(
        &self,
        partition: &TopicPartition,
        dir: &Path,
        expected: Option<Uuid>,
    ) -> Result<(), ManagerError> {
        let Some(expected) = expected else { return Ok(()) };
        let metadata = PartitionMetadata::read(self.pool.io(), dir)
            .map_err(|source| ManagerError::File { source })?;
        match metadata {
            Some(found) if found.topic_id != expected => Err(ManagerError::InconsistentTopicId {
                partition: partition.to_string(),
                found: found.topic_id.to_string(),
                expected: expected.to_string(),
            }),
            Some(_) => Ok(()),
            None => PartitionMetadata::new(expected)
                .write(self.pool.io(), dir)
                .map_err(|source| ManagerError::File { source }),
        }
    }

    fn cache_topic_id(&self, partition: &TopicPartition, topic_id: Option<Uuid>) {
        if let Some((hosted, topic_id)) = self.logs.get(partition).zip(topic_id) {
            hosted.topic_id.get_or_init(|| topic_id);
        }
    }

    pub(super) fn live_dir(&self, path: &Path) -> Result<Arc<DataDir>, ManagerError> {
        let canonical = path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
        match self.dir(&canonical) {
            Some(dir) if dir.is_live() => Ok(Arc::clone(dir)),
            Some(dir) => Err(dir.offline()),
            None => Err(ManagerError::UnknownDir { path: canonical }),
        }
    }

    pub(super) fn make(
        &self,
        dir: &Arc<DataDir>,
        partition: &TopicPartition,
        name: &PartitionDirName,
        topic_id: Option<Uuid>,
        access: FileAccess,
    ) -> Result<Log, ManagerError> {
        let is_future = matches!(name.state, PartitionDirState::Future(_));
        let path = dir.path().join(name.to_string());
        let pending = dir.disk.track();
        // These failures indicate a bad disk, unless they are shortages.
        dir.finish_removal(self.pool.io()).map_err(|source| dir.file_failed(source))?;
        self.forget(dir, partition, is_future).map_err(|source| dir.file_failed(source))?;
        let failed =
            |source| dir.log_failed(partition, hosting::directory_error(path.clone(), source));
        dir.lock().map_or(Ok(()), |lock| lock.check_in_place()).map_err(failed)?;
        // An existing directory was copied in by an operator, or left by a failed creation.
        let is_made = match std::fs::symlink_metadata(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            found => found.is_err(),
        };
        let exists = !is_made && std::fs::metadata(&path).map_err(failed)?.is_dir();
        let created = if exists { Ok(()) } else { access.create_dir(&path).map_err(failed) };
        drop(pending);
        let opened = created.and_then(|()| self.open_new(dir, partition, &path, topic_id, is_made));
        let log = opened.inspect_err(|error| {
            // Even a failed `create_dir` can leave the directory.
            if is_made && dir.health().tolerates(error) {
                self.unmake(Unmade {
                    dir: Arc::clone(dir),
                    partition: partition.clone(),
                    path: path.clone(),
                });
            }
        })?;
        self.keep_unmade(&path);
        self.host(partition, log.clone(), dir, is_future)?;
        warn_unstored(self.configure(partition, &log));
        tracing::info!(dir = %path.display(), "Created log");
        Ok(log)
    }

    /// Opens the log in a directory that is not registered, and stores its topic id and config.
    fn open_new(
        &self,
        dir: &Arc<DataDir>,
        partition: &TopicPartition,
        path: &Path,
        topic_id: Option<Uuid>,
        is_made: bool,
    ) -> Result<Log, ManagerError> {
        let pending = dir.disk.track();
        let sync_name = || self.sync_name(dir).map_err(|source| dir.file_failed(source));
        // The journal can only recreate a directory that holds nothing but the caller's config.
        let is_whole = |it: &_| matches!(it, TopicKeys::Replaced(it) if !it.remote_storage());
        let is_journaled = dir.journal.get().is_some()
            && is_made
            && topic_id.is_none()
            && self.topics.read().named(partition.topic()).is_some_and(is_whole);
        if !is_journaled {
            sync_name()?;
        }
        if !is_made {
            self.check_topic_id(partition, path, topic_id).map_err(|error| match error {
                ManagerError::File { source: source @ FileError::Io { .. } } => {
                    dir.file_failed(source)
                }
                other => other,
            })?;
        } else if let Some(topic_id) = topic_id {
            let written = PartitionMetadata::new(topic_id).write(self.pool.io(), path);
            written.map_err(|source| dir.file_failed(source))?;
        }
        let opened = self.open_managed(dir, partition, path, is_made);
        let log = opened
            .map_err(|source| ManagerError::Log { partition: partition.to_string(), source })?;
        if is_journaled {
            let journaled = if StoredConfig::exists(path) {
                Ok(false)
            } else {
                log.hosting().journal_creation()
            };
            let journaled = journaled.map_err(|it| dir.log_failed(partition, it));
            let named =
                journaled.and_then(|is_durable| if is_durable { Ok(()) } else { sync_name() });
            named.inspect_err(|_| log.hosting().abandon())?;
        }
        drop(pending);
        // Before the log can accept records, to which a restart could apply another retention.
        self.configure(partition, &log).inspect_err(|_| log.hosting().abandon())?;
        Ok(log)
    }

    /// Removes checkpoint entries left by an earlier log with this name. The next startup would
    /// apply them to the new log and delete records below the stale log start offset.
    fn forget(
        &self,
        dir: &Arc<DataDir>,
        partition: &TopicPartition,
        is_future: bool,
    ) -> Result<(), FileError> {
        self.forget_checkpointed(partition, dir);
        dir.forget(self.pool.io(), partition)?;
        if !is_future {
            // Skipped for a future replica, whose current log still needs its entry.
            self.forget_cleaned(partition);
            self.gate.checkpoint_moved(partition, None);
        }
        Ok(())
    }

    /// Fsyncs the log directory. Flushing a log does not sync its own directory entry.
    fn sync_name(&self, dir: &DataDir) -> Result<(), FileError> {
        sync_directory(self.pool.io(), dir.path())
    }

    /// Opens a managed log with the config that its topic has now.
    pub(super) fn open_managed(
        &self,
        dir: &Arc<DataDir>,
        partition: &TopicPartition,
        path: &Path,
        is_clean: bool,
    ) -> Result<Log, LogError> {
        let config = self.decide_to_open(partition, path)?.config;
        self.log_options(dir, partition, path, config, is_clean)?.open(path)
    }

    /// Returns the options for opening a managed log.
    pub(super) fn log_options(
        &self,
        dir: &Arc<DataDir>,
        partition: &TopicPartition,
        path: &Path,
        config: LogConfig,
        is_clean: bool,
    ) -> Result<LogOptions, LogError> {
        let keeper = ManagedKeeper {
            dir: Arc::clone(dir),
            partition: partition.clone(),
            io: self.pool.io().clone(),
        };
        let mut options = Log::options()
            .config(config)
            .full_scan(self.config.recovery_full_scan() || dir.forces_scan(partition, path))
            .state(dir.adopt_state(self.pool.io(), partition, path, is_clean)?)
            .offset_keeper(Arc::new(keeper))
            .clock(Arc::clone(&self.clock))
            .steady_time(self.steady_time)
            .background(self.executors.of(dir))
            .disk(dir.disk.clone())
            .producers(self.producers)
            .recovery_budget_bytes(self.config.recovery_budget_bytes())
            .health(dir.health().clone())
            .pool(Arc::clone(&self.pool));
        if let Some(copies) = dir.copies.get() {
            options = options.copies(*copies);
        } else if self.logs.get(partition).is_some_and(|it| it.log.copies() == Copies::Undeclared) {
            // A future replica is new, but its records are not.
            options = options.copies(Copies::Undeclared);
        }
        if let Some(durability) = self.durability {
            options = options.durability(durability);
        }
        options = options.managed(dir.journal.get().cloned());
        if let Some(lock) = dir.lock() {
            options = options.lock(lock);
        }
        Ok(options)
    }
}

/// Checks the directory name of a new log against Kafka's rules.
pub(super) fn check_name(
    partition: &TopicPartition,
    name: &PartitionDirName,
) -> Result<(), ManagerError> {
    let reason = match name.validate() {
        Err(error) => error.to_string(),
        Ok(()) if is_reserved_dir(&name.to_string()) => {
            "the name is reserved for the KRaft metadata log".to_owned()
        }
        Ok(()) => return Ok(()),
    };
    Err(ManagerError::InvalidPartition { partition: partition.to_string(), reason })
}
