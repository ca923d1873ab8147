//! Opens the workload's logs, either under a `LogManager` or as standalone siblings.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{BrokerConfig, Copies, Log, LogConfig, LogManager, NewLog};
use alluvium_recovery::{ProducerStateConfig, TopicPartition};
use alluvium_segment::{FilePool, Io};
use anyhow::{Result, ensure};

use super::workload::TOPICS;

/// A directory with this name under the root selects standalone logs, so that a saved crash state
/// records how to open it.
const STANDALONE: &str = "standalone";

/// The lowest seed whose workload uses standalone logs.
const STANDALONE_SEED: u64 = 2;

/// Returns whether the workload with this seed uses standalone logs. One in three does.
pub(super) const fn is_standalone(seed: u64) -> bool {
    seed % 3 == STANDALONE_SEED && seed < super::shared::FIRST_SEED
}

/// Returns whether the workload with this seed behaves as it would among many logs. One in six
/// does: its pool holds one file and two indexes, and its checkpoints take raised offsets.
pub(super) const fn is_crowded(seed: u64) -> bool {
    seed % 6 == 3 && seed < super::shared::FIRST_SEED
}

/// Durably selects standalone logs for `root`.
pub(super) fn select_standalone(root: &Path) -> Result<()> {
    fs::create_dir(root.join(STANDALONE))?;
    Ok(File::open(root)?.sync_all()?)
}

/// The open logs. Dropping them without [`stop`](Self::stop) is an unclean shutdown.
pub(super) struct Logs {
    /// `None` if the logs are standalone. They are then opened without any offsets, and rely on
    /// their state files.
    pub(super) manager: Option<LogManager>,
    standalone: BTreeMap<String, Log>,
    pub(super) tasks: Arc<TaskQueue>,
    clock: Arc<ManualClock>,
    root: PathBuf,
    full_scan: bool,
}

impl Logs {
    /// Opens the logs under `root`.
    pub(super) fn start(root: &Path, clock: &Arc<ManualClock>) -> Result<Self> {
        Self::start_with(root, clock, &TOPICS, false)
    }

    /// Opens the logs and gives a manager the configs of the `configured` topics only. The others
    /// must get theirs from the stored config files.
    pub(super) fn start_with(
        root: &Path,
        clock: &Arc<ManualClock>,
        configured: &[&str],
        full_scan: bool,
    ) -> Result<Self> {
        Self::start_in(root, clock, configured, full_scan, FilePool::for_this_process())
    }

    /// Opens the logs of a [crowded](is_crowded) workload.
    pub(super) fn start_crowded(root: &Path, clock: &Arc<ManualClock>) -> Result<Self> {
        let pool = FilePool::with_bounds(1, 2, Io::new());
        let logs = Self::start_in(root, clock, &TOPICS, false, pool)?;
        logs.manager.as_ref().inspect(|it| it.hosting().defer_checkpoints(true));
        Ok(logs)
    }

    fn start_in(
        root: &Path,
        clock: &Arc<ManualClock>,
        configured: &[&str],
        full_scan: bool,
        pool: Arc<FilePool>,
    ) -> Result<Self> {
        let mut logs = Self {
            manager: None,
            standalone: BTreeMap::new(),
            tasks: Arc::new(TaskQueue::new(Arc::<ManualClock>::clone(clock))),
            clock: Arc::clone(clock),
            root: root.to_path_buf(),
            full_scan,
        };
        if root.join(STANDALONE).exists() {
            for name in TOPICS.iter().filter(|name| standalone_dir(root, name).exists()) {
                logs.get_or_create(name)?;
            }
            return Ok(logs);
        }
        let mut options = LogManager::options(broker_config(root, full_scan)?)
            .copies(Copies::Replicated)
            .pool(pool)
            .clock(Arc::<ManualClock>::clone(clock))
            .background(Arc::<TaskQueue>::clone(&logs.tasks));
        for name in configured {
            options = options.topic(*name, topic_config(None)?);
        }
        let (manager, report) = options.start()?;
        let failed = report.dirs.iter().find_map(|dir| dir.failure.clone());
        ensure!(failed.is_none(), "a log directory is offline: {failed:?}");
        logs.manager = Some(manager);
        Ok(logs)
    }

    /// Returns a topic's log if it exists.
    pub(super) fn get(&self, name: &str) -> Option<Log> {
        match &self.manager {
            Some(manager) => manager.log(&TopicPartition::new(name, 0)).ok(),
            None => self.standalone.get(name).cloned(),
        }
    }

    pub(super) fn all(&self) -> Vec<Log> {
        TOPICS.iter().filter_map(|name| self.get(name)).collect()
    }

    pub(super) fn get_or_create(&mut self, name: &str) -> Result<Log> {
        if let Some(manager) = &self.manager {
            let new = NewLog::new().dir(self.root.join("a"));
            return Ok(manager.get_or_create(&TopicPartition::new(name, 0), &new)?);
        }
        if let Some(log) = self.get(name) {
            return Ok(log);
        }
        let log = Log::options()
            .copies(Copies::Replicated)
            .full_scan(self.full_scan)
            .config(topic_config(None)?)
            .producers(ProducerStateConfig::new().transaction_verification(false))
            .clock(Arc::<ManualClock>::clone(&self.clock))
            .background(Arc::<TaskQueue>::clone(&self.tasks))
            .open(standalone_dir(&self.root, name))?;
        self.standalone.insert(name.to_owned(), log.clone());
        Ok(log)
    }

    /// Runs the manager's periodic tasks, or checkpoints the standalone logs.
    pub(super) fn tick(&self) -> Result<()> {
        let Some(manager) = &self.manager else { return self.checkpoint() };
        manager.tick();
        Ok(())
    }

    /// Persists the offsets of all logs.
    pub(super) fn checkpoint(&self) -> Result<()> {
        if let Some(manager) = &self.manager {
            manager.write_checkpoints();
        }
        Ok(self.standalone.values().try_for_each(Log::checkpoint)?)
    }

    /// Shuts down cleanly.
    pub(super) fn stop(&self) -> Result<()> {
        if let Some(manager) = &self.manager {
            manager.stop(None)?;
        }
        Ok(self.standalone.values().try_for_each(|log| log.close().map(drop))?)
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        // A standalone log saves its offsets on drop, which a killed process would not do.
        self.standalone.values().for_each(|it| it.hosting().abandon());
    }
}

fn standalone_dir(root: &Path, topic: &str) -> PathBuf {
    root.join(format!("a/{topic}-0"))
}

/// Returns the broker config, with two log directories under `root`.
fn broker_config(root: &Path, full_scan: bool) -> Result<BrokerConfig> {
    let dirs = format!("{0}/a,{0}/b", root.display());
    let properties = [
        ("log.dirs", dirs.as_str()),
        ("log.flush.offset.checkpoint.interval.ms", "1000"),
        ("log.flush.start.offset.checkpoint.interval.ms", "1000"),
        ("replica.high.watermark.checkpoint.interval.ms", "1000"),
        ("log.initial.task.delay.ms", "100"),
        ("log.cleaner.enable", "false"),
        ("alluvium.recovery.full.scan", &full_scan.to_string()),
        ("num.recovery.threads.per.data.dir", "1"),
        // There is no coordinator to verify transactions with.
        ("transaction.partition.verification.enable", "false"),
    ];
    Ok(BrokerConfig::from_properties(properties)?.0)
}

/// Returns the topic config: small segments, small indexes and an index entry every few batches.
pub(super) fn topic_config(retention_bytes: Option<u64>) -> Result<LogConfig> {
    // The workload compacts these logs, so they would not follow the default policy.
    let config = LogConfig::builder()
        .properties([("cleanup.policy", "delete")])?
        .internal_segment_bytes(Some(2500))
        .segment_index_bytes(1024)
        .index_interval_bytes(300)
        .retention_ms(None)
        .retention_bytes(retention_bytes)
        .file_delete_delay_ms(500);
    Ok(config.build()?)
}
