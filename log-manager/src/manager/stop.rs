//! Shutdown: closes the logs, then writes checkpoints and clean-shutdown markers.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::hosting::{self, parallel_map, sync_threads};
use alluvium_log::{Log, LogError};
use alluvium_recovery::{CleanShutdown, TopicPartition};
use dashmap::DashMap;

use super::data_dir::DataDir;
use super::scope::Scope;
use super::{LogManager, ManagerError, Shared};

/// The result of shutdown.
#[derive(Debug, Default)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct StopReport {
    /// One report per log directory, in `log.dirs` order.
    pub dirs: Vec<DirStop>,
}

/// The result of shutting down one log directory.
#[derive(Debug)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct DirStop {
    /// The directory.
    pub path: PathBuf,
    /// Whether the next startup can skip recovery.
    pub is_clean: bool,
    /// Logs that failed to close or to store their config, with the reason.
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::as_text::by_partition"))]
    pub failed: Vec<(TopicPartition, LogError)>,
}

impl LogManager {
    /// Closes all logs in parallel and writes the checkpoints. Each directory without failures gets
    /// a clean-shutdown marker that contains `broker_epoch`.
    ///
    /// Concurrent ticks, appends and reads are safe, and fail once the logs are closed. Nothing is
    /// written or deleted after the directory locks are released. A partition deletion in progress,
    /// or a [`Log`] that the caller still holds, keeps its log directory locked.
    ///
    /// Source: `LogManager.shutdown` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Stopped` if the manager is already stopped.
    pub fn stop(&self, broker_epoch: Option<i64>) -> Result<StopReport, ManagerError> {
        let shared = &*self.shared;
        let changing = shared.changing.lock_all();
        if shared.stopped.swap(true, Ordering::AcqRel) {
            return Err(ManagerError::Stopped);
        }
        shared.unmake_again(|_| true);
        shared.dirs.iter().for_each(|dir| shared.retry_unstored_configs(dir));
        let stop = |dir| shared.stop_dir(dir, broker_epoch);
        let dirs = parallel_map(&shared.dirs, shared.dirs.len(), stop);
        // Seal before clearing the maps, or a concurrent checkpoint would lose the log start
        // offsets. A failed disk starts no new write, and one in progress is not awaited.
        shared.dirs.iter().filter(|dir| dir.is_live()).for_each(|dir| dir.seal());
        shared.logs.clear();
        shared.deferred.clear();
        shared.futures.clear();
        shared.dirs.iter().for_each(|dir| dir.unlock());
        drop(changing);
        self.ticks.close();
        shared.wait_for_offline_tasks();
        shared.executors.release();
        Ok(StopReport { dirs })
    }
}

impl Shared {
    fn stop_dir(&self, dir: &Arc<DataDir>, broker_epoch: Option<i64>) -> DirStop {
        let _deleted_files = dir.is_live().then(|| dir.offer_deleted_files(self.pool.io()));
        let is_settled = self.settle_deferred();
        let logs: Vec<(TopicPartition, Log)> = [&self.logs, &self.futures]
            .into_iter()
            .flat_map(DashMap::iter)
            .filter(|entry| Arc::ptr_eq(&entry.dir, dir))
            .map(|entry| (entry.key().clone(), entry.log.clone()))
            .collect();
        let unstored = self.unstored_configs(dir, &logs);
        let (mut failed, mut all_clean) = (Vec::new(), is_settled && !self.has_unloaded(dir));
        let threads = sync_threads(logs.len(), &self.pool);
        let threads = threads.max(self.config.recovery_threads() as usize);
        let (partitions, logs): (Vec<_>, Vec<_>) = logs.into_iter().unzip();
        let closed = if let Some(journal) = dir.journal.get() {
            journal.stop_tasks();
            let closed = journal.disk().close_logs(&logs, threads);
            all_clean &= journal.close().is_ok();
            closed
        } else if let Some(shared) = dir.take_shared_sync().filter(|_| dir.is_live()) {
            shared.close_logs(&logs, threads)
        } else {
            parallel_map(&logs, threads, Log::close)
        };
        for (partition, closed) in partitions.into_iter().zip(closed) {
            match closed {
                Ok(closed) => all_clean &= closed.clean,
                Err(error) => failed.push((partition, error)),
            }
        }
        let closed = dir.is_live() && failed.is_empty();
        let is_clean = closed && all_clean && self.mark_clean(dir, broker_epoch);
        if closed && !all_clean {
            // Shortens the next recovery. A failure is recorded in the directory's health.
            drop(self.write_checkpoints(dir));
        }
        failed.extend(unstored);
        DirStop { path: dir.path().to_path_buf(), is_clean, failed }
    }

    /// Returns the logs whose config even the last attempt cannot store. They still close cleanly.
    fn unstored_configs(
        &self,
        dir: &DataDir,
        logs: &[(TopicPartition, Log)],
    ) -> Vec<(TopicPartition, LogError)> {
        if !(dir.is_live() && dir.has_unstored_configs.load(Ordering::Acquire)) {
            return Vec::new();
        }
        let failure = |(partition, log): &(TopicPartition, Log)| {
            let _configuring = self.configuring.lock(Scope::partition(partition));
            let error = match self.apply_config(partition, log).err()? {
                ManagerError::File { source } => source.into(),
                error => hosting::directory_error(log.dir().path(), std::io::Error::other(error)),
            };
            Some((partition.clone(), error))
        };
        logs.iter().filter_map(failure).collect()
    }

    /// Writes the checkpoints, then the clean-shutdown marker that vouches for them.
    fn mark_clean(&self, dir: &Arc<DataDir>, broker_epoch: Option<i64>) -> bool {
        if self.write_checkpoints(dir).and_then(|()| self.remove_emptied(dir)).is_err() {
            return false;
        }
        let marker = CleanShutdown::new(broker_epoch);
        marker.write(self.pool.io(), dir.path()).map_err(|source| dir.file_failed(source)).is_ok()
    }
}
