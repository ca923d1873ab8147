//! Gives a call on a managed log the effect of the same call on its manager.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};

use alluvium_log::hosting::{LogHost, directory_error};
use alluvium_log::{Log, LogError};
use alluvium_node::{LogConfig, StoredConfig};
use alluvium_record_format::Offset;
use alluvium_recovery::{FileAction, FileError, TopicPartition};
use dashmap::DashMap;

use super::{ManagerError, Shared};

#[derive(Debug)]
pub(super) struct Host {
    pub(super) manager: Weak<Shared>,
    pub(super) partition: TopicPartition,
    /// The partition numbers of each topic, which outlive the manager.
    pub(super) partitions_of: Arc<DashMap<String, BTreeSet<i32>>>,
    pub(super) stores_configs: bool,
}

impl LogHost for Host {
    fn set_config(&self, log: &Log, config: LogConfig) -> Result<(), LogError> {
        // The name of a deleted log may belong to a new one.
        if let Some(manager) = self.manager.upgrade().filter(|_| log.hosting().check_open().is_ok())
        {
            let set = manager.set_topic_config(self.partition.topic(), config);
            return set.map_err(|error| log_error(log, error));
        }
        log.alter_config(config)?;
        log.hosting().check_open()?;
        if self.stores_configs {
            StoredConfig::write(log.dir().io(), &log.dir().path(), &log.config())?;
        }
        if self.partitions_of.get(self.partition.topic()).is_some_and(|it| it.len() > 1) {
            let reason = "the log manager was dropped, so only this partition has the new config; \
                          start the manager and repeat the change";
            let path = log.dir().path().join(StoredConfig::FILE_NAME);
            return Err(FileError::io(&path, FileAction::Write, io::Error::other(reason)).into());
        }
        Ok(())
    }

    fn effective_config(&self, log: &Log, config: &LogConfig) -> Option<LogConfig> {
        let manager = self.manager.upgrade().filter(|_| log.hosting().check_open().is_ok())?;
        let predicted = manager.predict_config(self.partition.topic(), log, config.clone());
        Some(predicted.unwrap_or_else(|| log.config()))
    }

    fn defaults(&self) -> Option<LogConfig> {
        Some(self.manager.upgrade()?.node.topic_defaults(self.partition.topic()))
    }

    fn truncate(
        &self,
        log: &Log,
        offset: Offset,
        truncate: Box<dyn FnOnce() -> Result<bool, LogError> + '_>,
    ) -> Result<bool, LogError> {
        // A future replica is not compacted, and has no cleaner checkpoint.
        let is_current = |manager: &Arc<Shared>| {
            manager.logs.get(&self.partition).is_some_and(|it| Arc::ptr_eq(it.log.dir(), log.dir()))
        };
        let Some(manager) = self.manager.upgrade().filter(is_current) else { return truncate() };
        let truncated = manager.truncate(&self.partition, (offset, offset), |_| truncate());
        truncated.map_err(|error| log_error(log, error))
    }
}

fn log_error(log: &Log, error: ManagerError) -> LogError {
    match error {
        ManagerError::Log { source, .. } => source,
        ManagerError::File { source } => source.into(),
        ManagerError::Config { source } => source.into(),
        other => log
            .hosting()
            .check_open()
            .err()
            .unwrap_or_else(|| directory_error(log.dir().path(), io::Error::other(other))),
    }
}
