//! Loads a log on its first use instead of at startup.

use crate::lifecycle::ManagerHosting;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::hosting::{directory_error, parallel_map};
use alluvium_recovery::{OffsetCheckpoint, TopicPartition};
use parking_lot::Mutex;

use super::configs::warn_unstored;
use super::data_dir::DataDir;
use super::loading::Job;
use super::{ManagerError, ManagerOptions, Shared};

pub(super) type Defer = dyn Fn(&TopicPartition, &Path) -> Option<DeferredLog> + Send + Sync;

/// What the caller knows about a log that startup need not load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeferredLog {
    /// Whether the files are as a clean close left them. Otherwise shutdown writes no
    /// clean-shutdown marker unless the log was loaded.
    pub is_closed: bool,
    /// Whether loading runs recovery even if the log is closed and the last shutdown was clean.
    pub needs_recovery: bool,
    /// The number of segments, for the metrics.
    pub segment_count: usize,
    /// The size of the segments, for the metrics.
    pub size_bytes: u64,
}

impl ManagerOptions {
    /// Sets end offsets that logs are known to have reached. If the only copy of a checkpointed log
    /// is lost, the loss extends to this offset, even if its recovery point is lower.
    pub fn known_end_offsets(mut self, ends: OffsetCheckpoint) -> Self {
        self.known_ends = ends;
        self
    }

    /// Skips the logs for which `defer` returns a value, and loads each on its first use. Only a
    /// manager with one log directory does so.
    ///
    /// `defer` gets the partition's directory, and is called from several threads. A deferred log
    /// is idle, and has an empty entry in the start report.
    pub fn defer_when(
        mut self,
        defer: impl Fn(&TopicPartition, &Path) -> Option<DeferredLog> + Send + Sync + 'static,
    ) -> Self {
        self.defer = Some(Arc::new(defer));
        self
    }
}

impl ManagerHosting<'_> {
    /// Returns whether a [deferred](ManagerOptions::defer_when) log has yet to be loaded.
    #[must_use]
    pub fn is_deferred(self, partition: &TopicPartition) -> bool {
        self.manager.shared.deferred.contains_key(partition)
    }

    /// Loads deferred logs in parallel. [`log`](crate::LogManager::log) repeats and reports a
    /// failure.
    pub fn load_deferred(self, partitions: &[TopicPartition]) {
        let threads = self.manager.shared.config.recovery_threads() as usize;
        let logs = parallel_map(partitions, threads, |it| self.manager.log(it).ok());
        if let Some(journal) = self.manager.shared.journal() {
            // The first commit of each log repeats a failed sync.
            drop(journal.disk().start_logs(&logs.into_iter().flatten().collect::<Vec<_>>()));
        }
    }
}

impl Shared {
    /// Registers a log without loading it, if the caller allows that.
    pub(super) fn try_defer(&self, dir: &DataDir, job: &Job, defer: &Defer) -> bool {
        let Job { path, partition, is_future } = job;
        let is_plain = self.dirs.len() == 1
            && !(*is_future || self.is_stray.is_some() || path.is_symlink())
            && self.topics.read().named(partition.topic()).is_none();
        let Some(log) = is_plain.then(|| defer(partition, path)).flatten() else { return false };
        self.count_log(partition, dir);
        self.activity.deactivate(partition);
        self.tally.count_deferred(partition, dir, &log);
        self.deferred.insert(partition.clone(), Arc::new(Mutex::new(log)));
        true
    }

    /// Loads a log if it is deferred. After a failure, it stays deferred.
    pub(super) fn load_if_deferred(&self, partition: &TopicPartition) -> Result<(), ManagerError> {
        let deferred = self.deferred.get(partition).map(|it| Arc::clone(&it));
        let (Some(deferred), [dir]) = (deferred, &self.dirs[..]) else { return Ok(()) };
        let mut deferred = deferred.lock();
        if !self.deferred.contains_key(partition) {
            return Ok(());
        }
        self.check_running()?;
        if !dir.is_live() {
            return Err(dir.offline());
        }
        let path = dir.path().join(partition.to_string());
        // A load that fails can have changed the files.
        let was_closed = std::mem::take(&mut deferred.is_closed);
        let is_clean = was_closed && dir.was_clean() && !deferred.needs_recovery;
        let is_lost = self.reports_lost_logs && matches!(path.try_exists(), Ok(false));
        let found = if is_lost { self.recreate_lost(dir, partition) } else { path.try_exists() };
        // Opening would create an empty log.
        let found =
            found.and_then(|it| it.then_some(()).ok_or(std::io::ErrorKind::NotFound.into()));
        let opened = found
            .map_err(|it| directory_error(path.clone(), it))
            .and_then(|()| self.refill_emptied(dir, partition, &path))
            .and_then(|()| self.open_managed(dir, partition, &path, is_clean));
        let log = opened
            .map_err(|source| ManagerError::Log { partition: partition.to_string(), source })?;
        self.check_cleaned(partition, dir, &log);
        warn_unstored(self.configure(partition, &log));
        self.host(partition, log, dir, false)?;
        dir.log_count.fetch_sub(1, Ordering::AcqRel);
        self.deferred.remove(partition);
        Ok(())
    }

    pub(super) fn load_deferred_topic(&self, topic: &str) -> Result<(), ManagerError> {
        if self.deferred.is_empty() {
            return Ok(());
        }
        let indexes = self.partitions_of.get(topic).map(|it| it.clone()).unwrap_or_default();
        indexes
            .into_iter()
            .try_for_each(|it| self.load_if_deferred(&TopicPartition::new(topic, it)))
    }

    /// Waits for the loads that began before shutdown. Returns whether the other logs are closed.
    pub(super) fn settle_deferred(&self) -> bool {
        let all: Vec<_> =
            self.deferred.iter().map(|it| (it.key().clone(), Arc::clone(&it))).collect();
        all.iter()
            .filter(|(name, log)| !log.lock().is_closed && self.deferred.contains_key(name))
            .count()
            == 0
    }
}
