//! Creates and retires the logs' catalogs, so that a failure or a crash orphans no object.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::node::{ConfigSource, Node, NodeError, PartitionPath, TopicConfig};
use alluvium_log_manager::tasks::TaskKind;
use alluvium_log_manager::{Log as RawLog, LogConfig, ManagerError};
use alluvium_recovery::{TopicPartition, sync_directory};
use alluvium_segment::platform::Shortage;
use alluvium_segment::{Io, PartitionDir, PartitionDirName, PartitionDirState, files};
use alluvium_tiered::{Catalog, LocalCatalog, PartitionId, TieredError, TieredLog};
use parking_lot::MutexGuard;

use super::worker::Worker;
use crate::values::error::{Error, Result};

/// Held while a log's config changes. On drop, removes a catalog that the log did not come to use.
#[must_use]
pub(crate) struct ConfigChange<'a> {
    worker: &'a Worker,
    log: RawLog,
    _exclusive: MutexGuard<'a, BTreeSet<TopicPartition>>,
}

/// Held while a log is deleted. On drop, schedules the removal of its objects if the log manager no
/// longer has the log, and otherwise restores the catalog.
#[must_use]
pub(crate) struct Deletion<'a> {
    worker: &'a Worker,
    partition: TopicPartition,
    /// The catalog, its file in the partition directory and its file in the store's directory.
    moved: Option<(Arc<LocalCatalog>, PathBuf, PathBuf)>,
    _exclusive: MutexGuard<'a, BTreeSet<TopicPartition>>,
}

impl Worker {
    /// Opens or creates the catalog of a log, if `config` enables tiering.
    pub(super) fn prepare_config(
        &self,
        log: &RawLog,
        config: &LogConfig,
    ) -> Result<ConfigChange<'_>> {
        let change =
            ConfigChange { worker: self, log: log.clone(), _exclusive: self.deferred.lock() };
        if config.remote_storage() {
            self.attach(log)?;
        }
        Ok(change)
    }

    /// Moves a log's catalog out of its partition directory.
    pub(super) fn prepare_deletion(&self, partition: &TopicPartition) -> Result<Deletion<'_>> {
        let (partition, exclusive) = (partition.clone(), self.deferred.lock());
        let entry = self.logs.lock().get(&partition.to_string()).cloned();
        let moved = entry.map(|(tiered, catalog)| {
            let path = deleted_path(&self.path, catalog.partition());
            (catalog, catalog_path(tiered.log()), path)
        });
        let deletion = Deletion { worker: self, partition, moved, _exclusive: exclusive };
        if let Some((catalog, _, path)) = &deletion.moved {
            catalog.move_to(path)?;
        }
        Ok(deletion)
    }

    /// Tiers a loaded log unless it is compacted. Defers that if the disk is full and the log has
    /// no catalog yet.
    pub(super) fn enable_or_defer(&self, partition: &TopicPartition, log: &RawLog) -> Result<()> {
        let (path, mut deferred) = (catalog_path(log), self.deferred.lock());
        if log.config().remote_storage() && path.try_exists().map_err(Error::io("stat", &path))? {
            self.attach(log)?;
        }
        match self.enable(partition, log) {
            Err(error) if Shortage::of(error.get_ref()).is_some_and(Shortage::is_storage) => {
                self.manager.tasks().failed(TaskKind::Tiering, log.name(), error.get_ref());
                deferred.insert(partition.clone());
                Ok(())
            }
            result => result,
        }
    }

    /// Tiers a new log unless it is compacted. A failure only defers that, because the log exists.
    pub(super) fn attach_new(&self, partition: &TopicPartition, log: &RawLog) {
        let mut deferred = self.deferred.lock();
        if let Err(error) = self.enable(partition, log) {
            self.manager.tasks().failed(TaskKind::Tiering, log.name(), error.get_ref());
            deferred.insert(partition.clone());
        }
    }

    /// Tiers the logs that [`enable_or_defer`](Self::enable_or_defer) deferred.
    pub(super) fn enable_deferred(&self) -> Result<()> {
        let mut result = Ok(());
        self.deferred.lock().retain(|partition| {
            let Ok(log) = self.manager.log(partition) else { return false };
            let Err(error) = self.enable(partition, &log) else {
                self.manager.tasks().succeeded(TaskKind::Tiering, log.name(), 0);
                return false;
            };
            self.manager.tasks().failed(TaskKind::Tiering, log.name(), error.get_ref());
            result = Err(error);
            true
        });
        result
    }

    /// Drops the entry of a new log that was deleted again because its creation failed.
    pub(super) fn detach_if_deleted(&self, log: &RawLog) {
        let _exclusive = self.deferred.lock();
        if self.find(log.name(), log.dir()).is_some() {
            self.detach_if_unused(log);
        }
    }

    /// Moves a catalog back into its log, if a failed deletion could not. Writes it again if
    /// another program has deleted its file.
    pub(super) fn return_catalog(
        &self,
        log: &RawLog,
        catalog: &LocalCatalog,
    ) -> Result<(), TieredError> {
        let _exclusive = self.deferred.lock();
        if self.find(log.name(), log.dir()).is_none() {
            return Ok(());
        }
        let path = catalog_path(log);
        catalog.move_back(&path)?;
        if path.try_exists().unwrap_or(true) { Ok(()) } else { catalog.move_to(&path) }
    }

    /// Returns the tiered log in `dir`. A deleted log's name can be reused, so that is not enough.
    pub(super) fn find(&self, dir_name: &str, dir: &Arc<PartitionDir>) -> Option<TieredLog> {
        let logs = self.logs.lock();
        logs.get(dir_name).map(|(it, _)| it).filter(|it| Arc::ptr_eq(it.log().dir(), dir)).cloned()
    }

    fn enable(&self, partition: &TopicPartition, log: &RawLog) -> Result<()> {
        let config = match self.manager.unknown_config(partition) {
            Some(_) => None,
            // The log has a size cap.
            None if log.config().tiering().copy_disable && !log.config().remote_storage() => None,
            None => Some(super::configure(log.config(), true, Some(log))?),
        };
        let config = config.filter(LogConfig::remote_storage);
        if config.is_none() && !log.config().remote_storage() {
            return Ok(());
        }
        let store =
            |config| Ok(self.manager.hosting().commit_topic_config(partition.topic(), config)?);
        let enabled = self.attach(log).and_then(|()| config.map_or(Ok(()), store));
        self.detach_if_unused(log);
        enabled
    }

    /// Opens or creates a log's catalog. This precedes enabling tiering in its config.
    fn attach(&self, log: &RawLog) -> Result<()> {
        if self.find(log.name(), log.dir()).is_none() {
            let (bucket, path) = (self.bucket.clone(), catalog_path(log));
            let entry = TieredLog::standalone(log.clone(), bucket, path, None, 0)?;
            entry.1.close_file();
            self.logs.lock().insert(log.name().into(), entry);
            self.deadlines.lock().set(log.name(), 0);
        }
        Ok(())
    }

    /// Undoes [`attach`](Self::attach) unless the log exists and is tiered.
    fn detach_if_unused(&self, log: &RawLog) {
        let name = PartitionDirName::parse(log.name());
        let is_deleted =
            name.is_some_and(|it| self.is_deleted(&TopicPartition::new(&*it.topic, 0)));
        if log.config().remote_storage() && !is_deleted {
            return;
        }
        let mut logs = self.logs.lock();
        if logs.get(log.name()).is_none_or(|(_, it)| it.segments().is_ok_and(|it| it.is_empty())) {
            logs.remove(log.name());
            drop(logs);
            if let Err(error) = remove_unused(&log.dir().path()) {
                // The next startup removes it.
                tracing::warn!(log = log.name(), %error, "cannot remove an unused catalog");
            }
        }
    }

    fn is_deleted(&self, partition: &TopicPartition) -> bool {
        matches!(self.manager.log(partition), Err(ManagerError::Unknown { .. }))
    }
}

impl Drop for ConfigChange<'_> {
    fn drop(&mut self) {
        self.worker.detach_if_unused(&self.log);
    }
}

impl Drop for Deletion<'_> {
    fn drop(&mut self) {
        let Some((catalog, original, path)) = self.moved.take() else { return };
        let name = self.partition.to_string();
        if self.worker.is_deleted(&self.partition) {
            catalog.mark_deleted();
            self.worker.logs.lock().remove(&name);
            self.worker.deleted.lock().insert(path, catalog);
            self.worker.back_off(&name, None);
            self.worker.manager.tasks().forget(&name);
        } else if let Err(error) = catalog.move_back(&original) {
            // The catalog works where it is, and the next pass moves it back.
            tracing::warn!(log = name, %error, "cannot move the catalog back");
        }
    }
}

/// Finishes an interrupted change to the catalog in the partition directory `dir`, before the log
/// manager loads or removes it.
pub(crate) fn recover(store: &Path, dir: &Path, name: &PartitionDirName) -> Result<()> {
    let result = match name.state {
        PartitionDirState::Delete(_) => keep_deleted(store, dir),
        _ => remove_unused(dir),
    };
    match result {
        // A live log reports this when it is attached. A deleted one has no objects to name.
        Err(TieredError::Corrupt { .. }) => Ok(()),
        result => Ok(result?),
    }
}

/// Moves the catalog out of a deleted log's directory, unless that has been done.
fn keep_deleted(store: &Path, dir: &Path) -> Result<(), TieredError> {
    let from = dir.join(LocalCatalog::FILE_NAME);
    let Some(id) = LocalCatalog::read_partition(&from)? else { return Ok(()) };
    let (to, live) = (deleted_path(store, &id), format!("{}-{}", id.topic, id.partition));
    // A log that was restored from the bucket uses the same objects.
    for other in [&to, &store.join(live).join(LocalCatalog::FILE_NAME)] {
        if LocalCatalog::read_partition(other)?.is_some_and(|it| it == id) {
            return Ok(());
        }
    }
    let io = Io::new();
    io.rename(&from, &to).map_err(|source| TieredError::Io {
        action: "move",
        path: from,
        source,
    })?;
    Ok(sync_directory(&io, store)?)
}

/// Removes an empty catalog if the stored config is not tiered. The log would otherwise load as
/// tiered, although the config change that created the catalog failed.
fn remove_unused(dir: &Path) -> Result<(), TieredError> {
    let (io, path) = (Io::new(), dir.join(LocalCatalog::FILE_NAME));
    let failed = |action, source| TieredError::Io { action, path: path.clone(), source };
    if path.try_exists().map_err(|source| failed("stat", source))?
        && let config = topic_config(dir)?
        && config.value("cleanup.policy").is_some_and(|it| it.source == ConfigSource::Stored)
        && config.tiering().stated_by.is_none()
        && let Some(catalog) = LocalCatalog::open(&path)?
        && catalog.segments()?.is_empty()
    {
        io.remove(&path).map_err(|source| failed("remove", source))?;
    }
    Ok(())
}

/// Resolves the config of the partition in `dir` from its own files.
pub(super) fn topic_config(dir: &Path) -> Result<TopicConfig, TieredError> {
    let read = || Ok(Node::options().open_dirs(&[])?.config(&PartitionPath::resolve(dir)?));
    let config = read().map_err(|error: NodeError| TieredError::Catalog(error.into()))?;
    config.check_read(dir)?;
    Ok(config)
}

fn catalog_path(log: &RawLog) -> PathBuf {
    log.dir().path().join(LocalCatalog::FILE_NAME)
}

fn deleted_path(store: &Path, partition: &PartitionId) -> PathBuf {
    store.join(format!("{}.{}", partition.topic_id, files::DELETED_CATALOG_EXTENSION))
}
