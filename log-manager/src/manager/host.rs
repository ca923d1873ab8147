//! Gives a call on a managed log the effect of the same call on its manager.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};

use alluvium_log::hosting::{LogHost, directory_error};
use alluvium_log::{Log, LogError};
use alluvium_node::KeyChanges;
use alluvium_record_format::Offset;
use alluvium_recovery::TopicPartition;
use dashmap::DashMap;

use super::{ManagerError, Shared};

#[derive(Debug)]
pub(super) struct Host {
    pub(super) manager: Weak<Shared>,
    pub(super) partition: TopicPartition,
    /// The partition numbers of each topic, which outlive the manager.
    pub(super) partitions_of: Arc<DashMap<String, BTreeSet<i32>>>,
}

impl LogHost for Host {
    fn alter_config(&self, log: &Log, changes: KeyChanges) -> Result<(), LogError> {
        let topic = self.partition.topic();
        if let Some(manager) = self.manager.upgrade() {
            return manager.alter_topic(topic, changes).map_err(|error| log_error(log, error));
        }
        if self.partitions_of.get(topic).is_some_and(|it| it.len() > 1) {
            let reason = "the log manager was dropped, so a change cannot reach the topic's other \
                          partitions; start the manager and repeat it";
            return Err(directory_error(log.dir().path(), io::Error::other(reason)));
        }
        log.alter_config(changes)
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
