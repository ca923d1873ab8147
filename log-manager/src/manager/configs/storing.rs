//! Writes the stored configs and defaults, and retries the writes that have failed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::Log;
use alluvium_log::tasks::TaskKind;
use alluvium_node::{LogConfig, StoredConfig};

use super::{log_failed, warn_unstored};
use crate::manager::data_dir::DataDir;
use crate::manager::{ManagerError, Shared};

impl Shared {
    /// Retries the config writes that failed in `dir`.
    pub(in crate::manager) fn retry_unstored_configs(&self, dir: &DataDir) {
        if dir.has_unstored_configs.swap(false, Ordering::AcqRel) {
            let stored = self.apply_configs_in(dir);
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

    pub(super) fn store_defaults(&self, dir: &Path) -> Result<(), ManagerError> {
        let stored = if self.stores_configs {
            let _files = self.dir(dir).map(|it| it.shared_files.lock());
            self.node.store_defaults(self.pool.io(), dir)
        } else {
            Ok(())
        };
        self.retried(dir, stored.map_err(|source| ManagerError::File { source }))
    }

    /// Writes `config` to the log's directory. After a failure, ticks store the config in effect.
    pub(super) fn store_config(&self, log: &Log, config: &LogConfig) -> Result<(), ManagerError> {
        let (_pending, dir) = (log.disk().track(), log.dir().path());
        if !self.stores_configs && !StoredConfig::exists(&dir) {
            return Ok(());
        }
        let stored = match log.hosting().prepare_config_change(config) {
            Ok(false) => Ok(()),
            Ok(true) => StoredConfig::write(self.pool.io(), &dir, config)
                .map_err(|source| ManagerError::File { source }),
            Err(source) => Err(log_failed(log, source)),
        };
        self.retried(dir.parent().unwrap_or(&dir), stored)
    }

    /// Schedules a retry if a write in the log directory `dir` failed.
    fn retried(&self, dir: &Path, stored: Result<(), ManagerError>) -> Result<(), ManagerError> {
        stored.inspect_err(|_| {
            for dir in self.dir(dir).map_or(&self.dirs[..], std::slice::from_ref) {
                dir.has_unstored_configs.store(true, Ordering::Release);
            }
        })
    }
}
