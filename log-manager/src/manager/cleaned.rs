//! Maintains each log directory's `cleaner-offset-checkpoint`.

use crate::lifecycle::ManagerCleaning;
use std::sync::Arc;

use alluvium_log::Log;
use alluvium_record_format::Offset;
use alluvium_recovery::{FileError, TopicPartition};

use super::data_dir::DataDir;
use super::{ManagerError, Shared};

impl ManagerCleaning<'_> {
    /// Returns a log's first dirty offset from the cleaner checkpoint, if it has an entry.
    ///
    /// Unlike Kafka, ignores stale entries in other log directories.
    ///
    /// Source: `LogCleanerManager.allCleanerCheckpoints` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](crate::LogManager::log).
    pub fn cleaner_checkpoint(
        self,
        partition: &TopicPartition,
    ) -> Result<Option<Offset>, ManagerError> {
        self.manager
            .shared
            .hosted(partition)
            .map(|hosted| hosted.dir.cleaned.published_offset(partition))
    }

    /// Durably records a log's first dirty offset. If that rewrites the checkpoint, it also prunes
    /// the entries of logs that left the directory.
    ///
    /// Call this only while the [`CleaningGate`](crate::lifecycle::CleaningGate) allows cleaning
    /// the log. The manager adjusts the entry itself on truncation, move and deletion. An unchanged
    /// offset causes no write.
    ///
    /// Source: `LogCleanerManager.updateCheckpoints` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](crate::LogManager::log). Returns `Stopped` after shutdown, or `Log` if the write
    /// fails, which takes the directory offline unless it can be retried.
    pub fn set_cleaner_checkpoint(
        self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), ManagerError> {
        let shared = &*self.manager.shared;
        let hosted = shared.hosted(partition)?;
        let is_there = |name: &TopicPartition| shared.is_in_dir(name, &hosted.dir);
        let io = shared.pool.io();
        hosted.dir.cleaned.note(io, &hosted.dir, (partition, offset), is_there).map_err(|source| {
            match shared.check_running() {
                Ok(()) => ManagerError::Log {
                    partition: partition.to_string(),
                    source: hosted.log.hosting().handle_failure(source),
                },
                // A concurrent shutdown is not a disk failure.
                Err(stopped) => stopped,
            }
        })
    }
}

impl Shared {
    /// Lowers the cleaner checkpoint before a truncation, so that new records cannot count as clean
    /// after a crash. Also removes stale entries from other directories. Only a failure in `home`
    /// is returned.
    ///
    /// Source: `LogCleanerManager.maybeTruncateCheckpoint` in Kafka.
    pub(super) fn lower_cleaned(
        &self,
        partition: &TopicPartition,
        home: &Arc<DataDir>,
        to: Offset,
    ) -> Result<(), ManagerError> {
        let lowered = home.cleaned.lower(self.pool.io(), home.path(), partition, to);
        let elsewhere = |dir: &&Arc<DataDir>| !Arc::ptr_eq(dir, home);
        let others =
            self.dirs.iter().filter(|dir| elsewhere(dir) && !self.is_in_dir(partition, dir));
        others.for_each(|dir| self.forget_cleaned_in(partition, dir));
        self.written(home, lowered)
    }

    /// Moves a cleaner checkpoint entry between directories.
    ///
    /// The old entry is removed first, because a duplicate kills Kafka's cleaner threads. After a
    /// crash in between, the log is cleaned from its start.
    ///
    /// Source: `LogCleanerManager.alterCheckpointDir` in Kafka.
    pub(super) fn carry_cleaned(
        &self,
        partition: &TopicPartition,
        from: Option<&Arc<DataDir>>,
        to: &Arc<DataDir>,
        stored: Option<Offset>,
    ) -> Result<(), ManagerError> {
        if let Some(from) = from {
            self.forget_cleaned_in(partition, from);
        }
        let io = self.pool.io();
        let carried = match stored {
            Some(offset) => to.cleaned.note(io, to, (partition, offset), |_| true),
            None => to.cleaned.forget(io, to.path(), partition),
        };
        self.written(to, carried)
    }

    /// Removes an entry past the recovered log end, so that new records do not count as clean.
    /// Kafka leaves it until the cleaner runs.
    pub(super) fn check_cleaned(&self, partition: &TopicPartition, dir: &Arc<DataDir>, log: &Log) {
        if dir.cleaned.offset(partition).is_some_and(|stored| stored > log.log_end_offset()) {
            self.forget_cleaned_in(partition, dir);
        }
    }

    /// Rewrites the checkpoint if it lists deleted logs, or lacks raised offsets.
    pub(super) fn settle_cleaned(&self, dir: &Arc<DataDir>) -> Result<(), ManagerError> {
        if dir.cleaned.is_current(dir.path()) {
            return Ok(());
        }
        let written = dir.cleaned.write(self.pool.io(), dir, |stored| {
            let present = stored.iter().filter(|(name, _)| self.is_in_dir(name, dir));
            present.map(|(name, offset)| (name.clone(), offset)).collect()
        });
        self.written(dir, written.map(drop))
    }

    /// Removes a deleted log's entries. The one in `home` waits for [`Self::settle_cleaned`], which
    /// removes those of many logs at once.
    pub(super) fn retire_cleaned(&self, partition: &TopicPartition, home: &Arc<DataDir>) {
        if home.cleaned.may_list(partition) {
            home.cleaned.mark_outdated();
        }
        let others = self.dirs.iter().filter(|dir| !Arc::ptr_eq(dir, home));
        others.for_each(|dir| self.forget_cleaned_in(partition, dir));
    }

    /// Removes a partition's entry everywhere. A directory that cannot be written goes offline.
    pub(super) fn forget_cleaned(&self, partition: &TopicPartition) {
        self.dirs.iter().for_each(|dir| self.forget_cleaned_in(partition, dir));
    }

    /// Removes a partition's entry from `dir`, unless that is offline.
    pub(super) fn forget_cleaned_in(&self, partition: &TopicPartition, dir: &Arc<DataDir>) {
        if dir.is_live() && dir.cleaned.may_list(partition) {
            let forgotten = dir.cleaned.forget(self.pool.io(), dir.path(), partition);
            drop(self.written(dir, forgotten));
        }
    }

    /// Removes entries of logs that were loaded from another directory. An interrupted move or a
    /// returning disk leaves such duplicates, which kill Kafka's cleaner threads.
    pub(super) fn forget_cleaned_elsewhere(&self) {
        for dir in self.dirs.iter().filter(|dir| dir.is_live()) {
            let is_elsewhere = |name: &TopicPartition| {
                self.logs.get(name).is_some_and(|hosted| !Arc::ptr_eq(&hosted.dir, dir))
            };
            let kept = dir.cleaned.retain(self.pool.io(), dir.path(), |name| !is_elsewhere(name));
            drop(self.written(dir, kept));
        }
    }

    /// Takes the directory offline if the write failed and cannot be retried.
    pub(super) fn written(
        &self,
        dir: &DataDir,
        result: Result<(), FileError>,
    ) -> Result<(), ManagerError> {
        let Err(source) = result else { return Ok(()) };
        // A concurrent shutdown is not a disk failure.
        self.check_running()?;
        Err(dir.file_failed(source))
    }

    /// Returns whether `dir` holds the partition as a current, future or unloaded log.
    pub(super) fn is_in_dir(&self, partition: &TopicPartition, dir: &Arc<DataDir>) -> bool {
        // Check `futures` first: a concurrent promotion moves the entry to `logs`.
        self.deferred.contains_key(partition)
            || [&self.futures, &self.logs]
                .iter()
                .any(|map| map.get(partition).is_some_and(|hosted| Arc::ptr_eq(&hosted.dir, dir)))
            || self.is_unloaded_in(partition, dir)
    }
}
