//! Moving logs between log directories through future replicas.

use std::path::Path;
use std::sync::Arc;

use alluvium_log::Log;
use alluvium_record_format::Uuid;
use alluvium_recovery::{
    FileAction, FileError, PartitionMetadata, TopicPartition, list_quarantine, sync_directory,
};
use alluvium_segment::ownership::{self, FileAccess};
use alluvium_segment::{Io, PartitionDirName};

use super::create::check_name;
use super::delete::open_for_sync;
use super::scope::Scope;
use super::{Hosted, LogManager, ManagerError, Shared};
use crate::gate::CleanerPause;

impl LogManager {
    /// Creates an empty future replica in another log directory, or returns the one that is there.
    ///
    /// Copy the records with follower appends, then call [`promote_future`](Self::promote_future).
    /// While the future replica exists, even across restarts, a `LogCleaner` skips the partition,
    /// and any other compaction [keeps its tombstones and markers](Log::hold_tombstones).
    /// Cancel a move with [`delete_future`](Self::delete_future).
    ///
    /// Source: `ReplicaManager.alterReplicaLogDirs` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](Self::log). Returns `UnknownDir` or `SameDir` for an invalid destination,
    /// and `AlreadyMoving` if the partition has a future replica in another directory. Returns
    /// `InconsistentTopicId` if an existing future replica has another topic id, `File` if the id
    /// is unreadable, and `Log` if the replica cannot be opened.
    pub fn create_future(
        &self,
        partition: &TopicPartition,
        dir: impl AsRef<Path>,
    ) -> Result<Log, ManagerError> {
        let shared = &*self.shared;
        let _guard = shared.changing.lock(Scope::partition(partition));
        shared.check_running()?;
        let hosted = shared.hosted(partition)?;
        let topic_id = shared.topic_id(&hosted)?;
        let dir = shared.live_dir(dir.as_ref())?;
        if Arc::ptr_eq(&dir, &hosted.dir) {
            return Err(ManagerError::SameDir { path: dir.path().to_path_buf() });
        }
        if let Some(future) = shared.future(partition) {
            shared.check_topic_id(partition, &future.log.dir().path(), topic_id)?;
            if !Arc::ptr_eq(&dir, &future.dir) {
                let path = future.dir.path().to_path_buf();
                return Err(ManagerError::AlreadyMoving { partition: partition.to_string(), path });
            }
            return Ok(future.log);
        }
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        let future = name.to_future(shared.unique());
        check_name(partition, &future)?;
        let access = FileAccess::of_partition(&hosted.log.dir().path());
        shared.make(&dir, partition, &future, topic_id, access)
    }

    /// Replaces a partition's log with its future replica, and deletes the old log.
    ///
    /// Appends to the old log return `Closed` meanwhile. The future replica is also promoted if the
    /// old log no longer exists.
    ///
    /// A failed promotion leaves the old log unchanged, and can be retried unless the destination
    /// disk failed. If only renaming the old directory fails, its disk goes offline and the move
    /// succeeds.
    ///
    /// Source: `LogManager.replaceCurrentWithFutureLog` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Unknown` without a future replica, `Offline` if the log may be on a failed disk,
    /// `NotLoaded`, `NotCaughtUp` or `InconsistentTopicId`. Returns `Log` if flushing the future
    /// replica fails, and `Directory` if renaming it fails.
    pub fn promote_future(&self, partition: &TopicPartition) -> Result<Log, ManagerError> {
        let shared = &*self.shared;
        let _guard = shared.changing.lock(Scope::partition(partition));
        shared.check_running()?;
        let old = match shared.hosted(partition) {
            Ok(old) => Some(old),
            Err(ManagerError::Unknown { .. }) => {
                // It may be on a disk that could not be listed.
                if let Some(dir) = shared.dirs.iter().find(|dir| !dir.is_live()) {
                    return Err(dir.offline());
                }
                None
            }
            Err(error) => return Err(error),
        };
        let Some(future) = shared.future(partition) else {
            return Err(ManagerError::Unknown { partition: partition.to_string() });
        };
        let pause = CleanerPause::new(&shared.gate, partition);
        if let Some(old) = &old {
            let path = future.log.dir().path();
            shared.check_topic_id(partition, &path, shared.topic_id(old)?)?;
        }
        let caught_up =
            || old.iter().try_for_each(|old| check_caught_up(partition, &old.log, &future.log));
        // The first check keeps an early attempt from failing appends.
        let _frozen = caught_up().map(|()| old.as_ref().map(|it| it.log.hosting().freeze()))?;
        caught_up()?;
        shared.settle(partition, &future, old.as_ref())?;
        let log = future.log.clone();
        if let Some(old) = &old {
            log.hosting().inherit_hold(&old.log);
        }
        log.hosting().hold_for_move(shared.offline_futures.contains(partition));
        let hosted = Hosted { _cleaner_pause: None, ..future.clone() };
        shared.logs.insert(partition.clone(), hosted);
        shared.futures.remove(partition);
        shared.tally.mark(partition);
        // The old disk may have failed meanwhile.
        shared.offline.remove_if(partition, |_, dir| !Arc::ptr_eq(dir, &future.dir));
        // Without the old log, its cleaner checkpoint does not apply.
        pause.checkpoint_moved(old.as_ref().map(|_| log.log_end_offset()));
        if let Some(old) = &old {
            old.log.hosting().mark_replaced();
            match shared.retire(partition, old) {
                // A failure takes the old disk offline.
                Ok(()) => drop(shared.commit_removal(&old.dir, None)),
                // Even after a shortage, because the disk now holds a duplicate of the partition.
                Err(ManagerError::Log { source, .. }) => old.dir.fail(source),
                Err(_offline) => {}
            }
            old.log.hosting().abandon();
        }
        Ok(log)
    }

    /// Deletes a future replica and resumes cleaning. Returns whether one existed.
    ///
    /// The files are removed after `log.segment.delete.delay.ms`. A future replica on an offline
    /// disk cannot be deleted, and the next startup may adopt it. The log therefore keeps its
    /// tombstones until that startup.
    ///
    /// Source: `LogManager.asyncDelete` with `isFuture` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Offline` if renaming its directory fails, which takes that disk offline.
    pub fn delete_future(&self, partition: &TopicPartition) -> Result<bool, ManagerError> {
        let shared = &*self.shared;
        let _guard = shared.changing.lock(Scope::partition(partition));
        shared.check_running()?;
        shared.drop_future(partition)
    }
}

impl Shared {
    /// Holds the tombstones of both logs, if the partition has a future replica on any disk.
    pub(super) fn hold_if_moving(&self, partition: &TopicPartition) {
        let is_online = self
            .futures
            .get(partition)
            .inspect(|it| it.log.hosting().hold_for_move(true))
            .is_some();
        if is_online || self.offline_futures.contains(partition) {
            self.logs.get(partition).inspect(|it| it.log.hosting().hold_for_move(true));
        }
    }

    /// Returns the partition's future replica, if it is online.
    pub(super) fn future(&self, partition: &TopicPartition) -> Option<Hosted> {
        self.retire_failed_dirs();
        self.futures.get(partition).map(|future| future.clone())
    }

    /// Reads a log's topic id.
    fn topic_id(&self, hosted: &Hosted) -> Result<Option<Uuid>, ManagerError> {
        let metadata = PartitionMetadata::read(self.pool.io(), &hosted.log.dir().path());
        let metadata = metadata.map_err(|source| ManagerError::File { source })?;
        Ok(metadata.map(|metadata| metadata.topic_id))
    }

    /// Flushes, checkpoints and durably renames a future replica. Deleting the old log before this
    /// completes could lose the partition in a crash.
    fn settle(
        &self,
        partition: &TopicPartition,
        future: &Hosted,
        old: Option<&Hosted>,
    ) -> Result<(), ManagerError> {
        let failed = |source| ManagerError::Log { partition: partition.to_string(), source };
        // Records that were durable on the old disk must be durable on the new one.
        future.log.hosting().unhosted().flush(true).map_err(failed)?;
        if let Some(old) = old {
            future.log.hosting().inherit(&old.log).map_err(failed)?;
            copy_quarantine(self.pool.io(), &old.log.dir().path(), &future.log.dir().path())
                .map_err(|source| ManagerError::File { source })?;
        }
        // Rename last: failing afterwards would leave a duplicate partition, which blocks startup.
        self.write_checkpoints(&future.dir)?;
        let old_dir = old.map(|old| &old.dir);
        // Without the old log, its cleaner checkpoint does not apply.
        let stored = old_dir.and_then(|dir| dir.cleaned.offset(partition));
        let bounded = stored.map(|offset| offset.min(future.log.log_end_offset()));
        let carried = self.carry_cleaned(partition, old_dir, &future.dir, bounded);
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        let renamed = carried.and_then(|()| {
            let opened = open_for_sync(&future.dir)?;
            let renamed = future.log.hosting().take_name(name.to_string());
            renamed.map(|()| opened).map_err(|source| ManagerError::Directory { source })
        });
        let opened = renamed.inspect_err(|_| {
            if let Some(dir) = old_dir {
                drop(self.carry_cleaned(partition, Some(&future.dir), dir, stored));
            }
        })?;
        let path = future.dir.path();
        if let Err(error) = self.pool.io().sync_dir_with(path, opened.as_ref()) {
            future.dir.fail(FileError::io(path, FileAction::Sync, error).into());
            return Err(future.dir.offline());
        }
        Ok(())
    }

    /// Deletes a future replica before its current log is removed. A failure that takes the future
    /// replica's disk offline does not block that.
    pub(super) fn drop_future_first(&self, partition: &TopicPartition) -> Result<(), ManagerError> {
        match self.drop_future(partition) {
            Ok(_) | Err(ManagerError::Offline { .. }) => Ok(()),
            Err(shortage) => Err(shortage),
        }
    }

    /// Deletes a future replica durably, so that a crash cannot attach it to a later log with the
    /// same name. Returns whether one existed.
    pub(super) fn drop_future(&self, partition: &TopicPartition) -> Result<bool, ManagerError> {
        let Some(future) = self.future(partition) else { return Ok(false) };
        self.retire(partition, &future)?;
        self.futures.remove(partition);
        self.commit_removal(&future.dir, None).inspect_err(|_| {
            // A power failure can restore the directory's name.
            self.offline_futures.insert(partition.clone());
        })?;
        let is_held = self.offline_futures.contains(partition);
        self.logs.get(partition).inspect(|it| it.log.hosting().hold_for_move(is_held));
        Ok(true)
    }
}

fn check_caught_up(
    partition: &TopicPartition,
    log: &Log,
    future: &Log,
) -> Result<(), ManagerError> {
    let (expected, found) = (log.log_end_offset(), future.log_end_offset());
    if expected == found {
        return Ok(());
    }
    Err(ManagerError::NotCaughtUp { partition: partition.to_string(), expected, found })
}

/// Durably copies quarantined data, which would otherwise be deleted with the old log.
fn copy_quarantine(io: &Io, from: &Path, to: &Path) -> Result<(), FileError> {
    for mut file in list_quarantine(from)? {
        let source = from.join(file.name.to_string());
        while to.join(file.name.to_string()).exists() {
            file.name.sequence = file.name.sequence.wrapping_add(1);
        }
        let target = to.join(file.name.to_string());
        let copied = io.open(&source, false).and_then(|mut source| {
            let mut copy = io.create_new(&target)?;
            ownership::copy(&source.metadata()?, &copy)?;
            std::io::copy(&mut source, &mut copy)?;
            io.sync(&copy, &|| target.clone())
        });
        copied.map_err(|error| FileError::io(&target, FileAction::Write, error))?;
        sync_directory(io, to)?;
    }
    Ok(())
}
