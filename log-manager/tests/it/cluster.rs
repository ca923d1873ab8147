//! A test fixture with several log directories.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log_manager::lifecycle::StartReport;
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{
    BrokerConfig, Copies, LogConfig, LogManager, ManagerError, ManagerOptions,
};
use alluvium_recovery::TopicPartition;
use alluvium_segment::{FilePool, Io};
use tempfile::TempDir;

use crate::batches::NOW;
use crate::disk::Faults;

/// The name of the clean-shutdown marker.
pub(crate) const MARKER: &str = ".kafka_cleanshutdown";

/// Log directories with a manual clock and fault injection.
pub(crate) struct Cluster {
    root: TempDir,
    pub(crate) names: Vec<String>,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) tasks: Arc<TaskQueue>,
    pub(crate) faults: Arc<Faults>,
}

impl Cluster {
    /// Names the directories `d1`, `d2` and so on, without creating them.
    pub(crate) fn new(dirs: usize) -> Self {
        let clock = Arc::new(ManualClock::new(NOW));
        Self {
            root: tempfile::tempdir().unwrap(),
            names: (1..=dirs).map(|number| format!("d{number}")).collect(),
            tasks: Arc::new(TaskQueue::new(Arc::<ManualClock>::clone(&clock))),
            clock,
            faults: Arc::default(),
        }
    }

    /// Starts a log manager on `dirs` new log directories.
    pub(crate) fn started(dirs: usize) -> (Self, LogManager) {
        let cluster = Self::new(dirs);
        let (manager, _) = cluster.start();
        (cluster, manager)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        fs::canonicalize(self.root.path()).unwrap().join(name)
    }

    pub(crate) fn config(&self) -> BrokerConfig {
        let defaults = LogConfig::builder()
            .segment_index_bytes(1024)
            .retention_ms(None)
            .file_delete_delay_ms(1000)
            .build()
            .unwrap();
        BrokerConfig::builder()
            .log_dirs(self.names.iter().map(|name| self.path(name)).collect())
            .log_defaults(defaults)
            .transaction_verification(false)
            .build()
            .unwrap()
    }

    pub(crate) fn try_start(&self) -> Result<(LogManager, StartReport), ManagerError> {
        self.options().start()
    }

    /// Returns the options for starting a manager of replicas, as Kafka's is.
    pub(crate) fn options(&self) -> ManagerOptions {
        self.undeclared().copies(Copies::Replicated)
    }

    /// Returns options that say nothing about replicas or durability.
    pub(crate) fn undeclared(&self) -> ManagerOptions {
        let io = Io::with_hook(Arc::<Faults>::clone(&self.faults));
        LogManager::options(self.config())
            .clock(Arc::<ManualClock>::clone(&self.clock))
            .background(Arc::<TaskQueue>::clone(&self.tasks))
            .pool(FilePool::with_io(64, io))
    }

    pub(crate) fn start(&self) -> (LogManager, StartReport) {
        self.try_start().unwrap()
    }

    /// Returns the sorted entry names of a log directory.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        testkit::names(self.path(name))
    }

    pub(crate) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap()
    }
}

/// Partition `number` of topic `t`.
pub(crate) fn t(number: i32) -> TopicPartition {
    TopicPartition::new("t", number)
}

/// Shuts down and returns, for each log directory, whether its shutdown was clean.
pub(crate) fn stop_dirs(manager: &LogManager) -> Vec<bool> {
    manager.stop(None).unwrap().dirs.iter().map(|dir| dir.is_clean).collect()
}

/// Returns the offline log directories.
pub(crate) fn offline(manager: &LogManager) -> Vec<PathBuf> {
    manager.offline_dirs().into_iter().map(|(dir, _)| dir).collect()
}
