//! Writes the stored configs and defaults, and retries the writes that have failed.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::Log;
use alluvium_log::hosting::{parallel_map, sync_threads};
use alluvium_log::tasks::TaskKind;
use alluvium_node::{LogConfig, StoredConfig};
use alluvium_recovery::TopicPartition;

use super::Decisions;
use crate::manager::data_dir::DataDir;
use crate::manager::scope::Scope;
use crate::manager::{Hosted, ManagerError, Shared, StartReport};

impl Shared {
    /// Stores the configs of all loaded logs, and reports those that are unknown.
    pub(in crate::manager) fn settle_configs(
        &self,
        report: &mut StartReport,
        decisions: &Decisions,
    ) {
        for (dir, report) in self.dirs.iter().zip(&mut report.dirs) {
            warn_unstored(self.apply_configs_in(dir, decisions));
            let unknown = report.loaded.iter().filter_map(|(partition, _)| {
                Some((partition.clone(), self.logs.get(partition)?.log.unknown_config()?))
            });
            report.unknown_configs = unknown.collect();
        }
    }

    /// Retries the config writes that failed in `dir`.
    pub(in crate::manager) fn retry_unstored_configs(&self, dir: &DataDir) {
        if dir.has_unstored_configs.swap(false, Ordering::AcqRel) {
            let stored = self.apply_configs_in(dir, &Decisions::new());
            let is_pending = |it: &Arc<DataDir>| it.has_unstored_configs.load(Ordering::Acquire);
            match &stored {
                Ok(()) if self.dirs.iter().any(is_pending) => {}
                Ok(()) => self.tasks.succeeded(TaskKind::Checkpoint, StoredConfig::FILE_NAME, 0),
                Err(error) => {
                    self.tasks.failed(TaskKind::Checkpoint, StoredConfig::FILE_NAME, error);
                }
            }
            warn_unstored(stored);
        }
    }

    /// Configures the logs in `dir`, and returns the first failed write.
    fn apply_configs_in(&self, dir: &DataDir, decisions: &Decisions) -> Result<(), ManagerError> {
        let maps = [&self.futures, &self.logs];
        let is_here = |it: &Hosted| it.dir.index == dir.index && dir.is_live();
        let entries = maps.into_iter().flatten().filter(|it| is_here(it));
        let partitions: BTreeSet<_> = entries.map(|it| it.key().clone()).collect();
        let partitions = Vec::from_iter(partitions);
        let apply = |partition: &TopicPartition| {
            // A tick must not wait for a change that is writing to another disk.
            let scope = || Scope::partition(partition);
            let wait = || self.check_running().is_err().then(|| self.configuring.lock(scope()));
            let Some(_configuring) = self.configuring.try_lock(scope()).or_else(wait) else {
                dir.has_unstored_configs.store(true, Ordering::Release);
                return Ok(());
            };
            let hosted =
                maps.iter().filter_map(|it| Some(it.get(partition)?.clone())).find(is_here);
            let Some(Hosted { log, .. }) = &hosted else { return Ok(()) };
            decisions.get(&log.dir().path()).map_or_else(
                || self.apply_config(partition, log),
                |decided| self.apply_decided(partition, log, decided),
            )
        };
        // The first startup after an upgrade writes every file, and the threads share their syncs.
        let threads = sync_threads(partitions.len(), &self.pool);
        parallel_map(&partitions, threads, apply).into_iter().collect::<Result<(), _>>()?;
        // The record makes a missing file count as lost, so it follows all of them.
        if !dir.is_live() || dir.has_unstored_configs.load(Ordering::Acquire) {
            return Ok(());
        }
        let _files = dir.shared_files.lock();
        let recorded = self.node.record_defaults(self.pool.io(), dir.path());
        let recorded = recorded.map_err(|source| ManagerError::File { source });
        self.retried(&dir.path().join(StoredConfig::FILE_NAME), recorded)
    }

    /// Stores the latest config, unless the log has been removed.
    pub(super) fn store_latest(
        &self,
        partition: &TopicPartition,
        log: &Log,
    ) -> Result<(), ManagerError> {
        let _configuring = self.configuring.lock(Scope::partition(partition));
        let is_same = |it: &Hosted| Arc::ptr_eq(it.log.dir(), log.dir());
        if [&self.futures, &self.logs]
            .iter()
            .any(|map| map.get(partition).is_some_and(|it| is_same(&it)))
        {
            return self.apply_config(partition, log);
        }
        self.check_running()?;
        self.offline.get(partition).map_or(Ok(()), |dir| Err(dir.offline()))
    }

    /// Writes a log's own keys to its directory. After a failure, ticks store the latest ones.
    pub(super) fn store_keys(
        &self,
        log: &Log,
        keys: Option<&LogConfig>,
    ) -> Result<(), ManagerError> {
        let _pending = log.disk().track();
        let dir = log.dir().path();
        let Some(keys) = keys.filter(|_| self.stores_configs || StoredConfig::exists(&dir)) else {
            return Ok(());
        };
        let stored = match log.hosting().prepare_config_change(keys) {
            Ok(false) => Ok(()),
            Ok(true) => StoredConfig::write(self.pool.io(), &dir, keys)
                .map_err(|source| ManagerError::File { source }),
            Err(source) => Err(ManagerError::Log { partition: log.name().into(), source }),
        };
        self.retried(&dir, stored)
    }

    /// Schedules a retry if the work on `entry` of a log directory failed.
    pub(super) fn retried<T>(
        &self,
        entry: &Path,
        result: Result<T, ManagerError>,
    ) -> Result<T, ManagerError> {
        result.inspect_err(|_| {
            let dir = entry.parent().and_then(|it| self.dir(it));
            for dir in dir.map_or(&self.dirs[..], std::slice::from_ref) {
                dir.has_unstored_configs.store(true, Ordering::Release);
            }
        })
    }
}

pub(in crate::manager) fn warn_unstored(stored: Result<(), ManagerError>) {
    if let Err(error) = stored {
        let error: &dyn std::error::Error = &error;
        tracing::error!(error, "cannot store a topic config; will retry");
    }
}
