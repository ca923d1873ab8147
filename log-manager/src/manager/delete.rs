//! Deleting logs.

mod offer;

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use alluvium_log::LogError;
use alluvium_log::hosting::{self, backoff_ms};
use alluvium_log::tasks::TaskKind;
use alluvium_platform::reclaim::Offer;
use alluvium_recovery::{FileAction, FileError, TopicPartition, removal, sync_directory};
use alluvium_segment::{PartitionDirName, Segment, files};

use self::offer::DeletedLog;
use super::data_dir::DataDir;
use super::scope::{Scope, ScopeGuard};
use super::tasks::after;
use super::{Hosted, LogManager, ManagerError, Shared};
use crate::gate::CleanerPause;
use crate::lifecycle::ManagerHosting;

/// A partition directory scheduled for removal.
#[derive(Debug)]
pub(super) struct Deletion {
    log: Arc<DeletedLog>,
    /// On the monotonic clock.
    due: i64,
    failures: u32,
    /// Withdrawn when the removal starts.
    offer: Option<Offer>,
}

impl LogManager {
    /// Closes a log and renames its directory to `-delete`.
    ///
    /// The files are removed after `log.segment.delete.delay.ms`, or when a write finds the disk
    /// full. Reads in progress continue.
    /// If the file system cannot rename the directory, as on overlayfs, they are removed at once.
    ///
    /// A topic's config is deleted with its last partition, except for the keys that
    /// [`ManagerOptions::topic`](super::ManagerOptions::topic) sets.
    ///
    /// Source: `LogManager.asyncDelete` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](Self::log); a log that failed to load cannot be deleted. A failed rename takes
    /// the disk offline. After a shortage that can be retried, the log is unchanged.
    pub fn delete(&self, partition: &TopicPartition) -> Result<(), ManagerError> {
        self.delete_all([partition])
    }

    /// Deletes several logs like [`delete`](Self::delete), but rewrites each checkpoint only once.
    ///
    /// # Errors
    ///
    /// Returns the first error. The other logs are still deleted.
    pub fn delete_all<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(), ManagerError> {
        self.remove_all(partitions, Shared::unregister)
    }

    /// Runs `remove` on each log, then rewrites the checkpoints of the returned directories.
    pub(super) fn remove_all<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        remove: fn(&Shared, &TopicPartition) -> Result<Arc<DataDir>, ManagerError>,
    ) -> Result<(), ManagerError> {
        let partitions: Vec<_> = partitions.into_iter().collect();
        let scope = Scope::Partitions(partitions.iter().copied().cloned().collect());
        self.remove_locked(&self.shared.changing.lock(scope), &partitions, None, remove)
    }

    /// Removes `partitions`. The one that is `last` is removed only once the others durably are.
    pub(super) fn remove_locked(
        &self,
        _changing: &ScopeGuard<'_>,
        partitions: &[&TopicPartition],
        last: Option<&TopicPartition>,
        remove: fn(&Shared, &TopicPartition) -> Result<Arc<DataDir>, ManagerError>,
    ) -> Result<(), ManagerError> {
        let shared = &*self.shared;
        shared.check_running()?;
        let is_affected =
            |dir: &&Arc<DataDir>| partitions.iter().any(|it| shared.is_in_dir(it, dir));
        let dirs: Vec<_> = shared.dirs.iter().filter(is_affected).collect();
        let opened = dirs.iter().map(|dir| open_for_sync(dir));
        let opened = opened.collect::<Result<Vec<_>, _>>()?;
        let (mut result, mut changed) = (Ok(()), Vec::new());
        for partition in partitions.iter().filter(|it| Some(**it) != last) {
            result = result.and(remove(shared, partition).map(|dir| changed.push(dir)));
        }
        if let Some(last) = last {
            let sync = |(dir, opened): (&&Arc<DataDir>, &Option<File>)| {
                shared.sync_renames(dir, opened.as_ref())
            };
            result = result
                .and_then(|()| dirs.iter().zip(&opened).try_for_each(sync))
                .and_then(|()| remove(shared, last).map(|dir| changed.push(dir)));
        }
        for (dir, opened) in dirs.into_iter().zip(opened) {
            if changed.iter().any(|it| Arc::ptr_eq(it, dir)) {
                result = result.and(shared.commit_removal(dir, opened.as_ref()));
            }
        }
        result
    }
}

impl ManagerHosting<'_> {
    /// Removes the files of the deleted logs whose delay has passed, as each tick does.
    ///
    /// # Errors
    ///
    /// Returns the first failure. After a shortage, a later tick tries again.
    pub fn remove_deleted_logs(self) -> Result<(), ManagerError> {
        self.manager.shared.check_running()?;
        self.manager.shared.delete_due(&self.manager.shared.dirs)
    }
}

/// Returns whether a directory cannot be deleted yet. FUSE and NFS keep a deleted file under a
/// hidden name until its last descriptor is closed.
fn is_in_use(error: &LogError) -> bool {
    let kinds = [ErrorKind::DirectoryNotEmpty, ErrorKind::ResourceBusy];
    matches!(error, LogError::Directory { source, .. } if kinds.contains(&source.kind()))
}

/// Opens a log directory, so that its fsync after a rename needs no free descriptor.
pub(super) fn open_for_sync(dir: &DataDir) -> Result<Option<File>, ManagerError> {
    match dir.is_live().then(|| File::open(dir.path())) {
        Some(Err(error)) if dir.health().tolerates(&error) => {
            Err(dir.file_failed(FileError::io(dir.path(), FileAction::Open, error)))
        }
        // Any other failure recurs in the operation, and takes only that disk offline.
        opened => Ok(opened.and_then(Result::ok)),
    }
}

impl Shared {
    /// Retires and forgets a log. Returns its directory, whose checkpoints the caller rewrites.
    pub(super) fn unregister(
        &self,
        partition: &TopicPartition,
    ) -> Result<Arc<DataDir>, ManagerError> {
        let hosted = self.hosted(partition)?;
        let pause = CleanerPause::new(&self.gate, partition);
        self.drop_future_first(partition)?;
        // A config change must not write into the directory while it is renamed.
        let no_config_change = self.configuring.lock(Scope::partition(partition));
        self.retire(partition, &hosted)?;
        self.logs.remove(partition);
        drop(no_config_change);
        self.forget_config(partition);
        self.activity.forget(partition);
        self.tally.mark(partition);
        // A checkpoint can list a log that was never counted.
        hosted.dir.mark_offsets_changed();
        self.retire_cleaned(partition, &hosted.dir);
        pause.checkpoint_moved(None);
        Ok(hosted.dir)
    }

    /// Makes the renames in `dir` durable, and rewrites its checkpoints. After a shortage, a later
    /// tick rewrites them.
    ///
    /// Even among many logs, no entry may stay. After a crash, it would apply to a partition that
    /// Kafka or an operator puts there, and hide its first records.
    pub(super) fn commit_removal(
        &self,
        dir: &Arc<DataDir>,
        opened: Option<&File>,
    ) -> Result<(), ManagerError> {
        match (!dir.caller_defers_checkpoints()).then(|| self.write_checkpoints(dir)) {
            Some(Err(error)) if dir.health().tolerates(&error) => {}
            Some(written) => return written,
            None => {}
        }
        self.sync_renames(dir, opened)
    }

    fn sync_renames(&self, dir: &DataDir, opened: Option<&File>) -> Result<(), ManagerError> {
        let synced = self.pool.io().sync_dir_with(dir.path(), opened);
        synced.map_err(|e| dir.file_failed(FileError::io(dir.path(), FileAction::Sync, e)))
    }

    /// Removes the emptied directories of deleted logs, and their checkpoint entries first.
    pub(super) fn remove_emptied(&self, dir: &Arc<DataDir>) -> Result<(), ManagerError> {
        let emptied = std::mem::take(&mut *dir.emptied.lock());
        if emptied.is_empty() {
            return Ok(());
        }
        let written = self.write_checkpoints(dir).and_then(|()| {
            let is_there = |it: &TopicPartition| self.is_in_dir(it, dir);
            self.written(dir, dir.cleaned.retain(self.pool.io(), dir.path(), is_there))
        });
        let remains =
            |it: &PathBuf| written.is_err() || (fs::remove_dir_all(it).is_err() && it.exists());
        let remaining: Vec<_> = emptied.into_iter().filter(remains).collect();
        dir.emptied.lock().extend(remaining);
        written
    }

    /// Renames a log's directory, abandons it and schedules its removal. The caller unregisters it
    /// afterwards, so that a failed rename marks it offline with the rest of its disk.
    pub(super) fn retire(
        &self,
        partition: &TopicPartition,
        hosted: &Hosted,
    ) -> Result<(), ManagerError> {
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        let _pending = hosted.dir.disk.track();
        let files = hosted.dir.shared_files.lock();
        let segments =
            (hosted.log.hosting().abandon_as(&name.to_delete(self.unique()).to_string()))
                .map_err(|source| hosted.dir.log_failed(partition, source))?;
        let finished = removal::finish(self.pool.io(), hosted.dir.path());
        drop(files);
        if let Err(source) = finished {
            // The log is deleted regardless. After a shortage, the scheduled removal tries again.
            drop(hosted.dir.file_failed(source));
        }
        hosted.dir.log_count.fetch_sub(1, Ordering::AcqRel);
        tracing::info!(dir = %hosted.log.dir().path().display(), "scheduled for deletion");
        self.queue_deletion(&hosted.dir, hosted.log.dir().path(), segments);
        Ok(())
    }

    /// Schedules the removal of a `-delete` directory.
    pub(super) fn queue_deletion(
        &self,
        dir: &Arc<DataDir>,
        path: PathBuf,
        segments: Vec<Weak<Segment>>,
    ) {
        let due =
            after(self.clock.monotonic_ms(), self.config.log_defaults().file_delete_delay_ms());
        let io = self.pool.io().clone();
        let log = Arc::new(DeletedLog { dir: Arc::clone(dir), path, segments, io });
        let offer = Some(log.offer());
        self.deletions.lock().push(Deletion { log, due, failures: 0, offer });
    }

    /// Removes the deleted logs in `dirs` that are due.
    pub(super) fn delete_due(&self, dirs: &[Arc<DataDir>]) -> Result<(), ManagerError> {
        let now = self.clock.monotonic_ms();
        let is_due = |it: &mut Deletion| {
            it.due <= now && dirs.iter().any(|dir| Arc::ptr_eq(dir, &it.log.dir))
        };
        let due: Vec<_> = self.deletions.lock().extract_if(.., is_due).collect();
        let mut result = Ok(());
        for mut deletion in due.into_iter().filter(|it| it.log.dir.is_live()) {
            drop(deletion.offer.take());
            let DeletedLog { dir, path, .. } = &*deletion.log;
            // Hold the lock during removal, and skip directories that were already unlocked.
            let Some(_lock) = dir.lock() else { continue };
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let Err(error) = self.remove_files(&deletion.log) else {
                self.tasks.succeeded(TaskKind::Deletion, &name, 1);
                continue;
            };
            // The next startup removes what is left.
            self.check_running()?;
            if !is_in_use(&error) {
                self.tasks.failed(TaskKind::Deletion, &name, &error);
                if !dir.health().tolerates(&error) {
                    dir.fail(error);
                    result = result.and(Err(dir.offline()));
                    continue;
                }
                result = result.and(Err(ManagerError::Log { partition: name, source: error }));
            }
            deletion.failures = deletion.failures.saturating_add(1);
            deletion.due = after(now, backoff_ms(deletion.failures));
            self.deletions.lock().push(deletion);
        }
        result
    }

    fn remove_files(&self, log: &DeletedLog) -> Result<(), LogError> {
        let DeletedLog { dir, path, segments, .. } = log;
        let _span = tracing::info_span!("delete_log", dir = %path.display()).entered();
        dir.finish_removal(self.pool.io())?;
        // Otherwise a power failure could restore the log's name without some of its files.
        sync_directory(self.pool.io(), dir.path())?;
        // This also closes the files, which would keep their space.
        segments.iter().filter_map(Weak::upgrade).try_for_each(|it| it.delete_files())?;
        let removed = |result: io::Result<()>| match result {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(hosting::directory_error(path.clone(), source))
            }
            _ => Ok(()),
        };
        let name = PartitionDirName::parse(&path.file_name().unwrap_or_default().to_string_lossy())
            .map(|name| TopicPartition::new(name.topic, name.partition));
        if let Some(partition) = name.filter(|_| self.reports_lost_logs)
            && !dir.path().join(partition.to_string()).exists()
        {
            // After a crash, the checkpoint entry alone would report the log as lost. The files go
            // first, because writing the checkpoint may need their space.
            removed(files::remove_all_in(path))?;
            if dir.caller_defers_checkpoints() && dir.lists(&partition) {
                dir.emptied.lock().push(path.clone());
                return Ok(());
            }
            dir.recovery_points.forget(self.pool.io(), dir.path(), &partition)?;
        }
        removed(fs::remove_dir_all(path))
    }

    /// Returns a unique id for a directory name suffix.
    pub(super) fn unique(&self) -> u128 {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let now = self.clock.now().get().cast_unsigned();
        let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), count);
        (u128::from(now ^ random) << 64) | u128::from(random.rotate_left(17) ^ count)
    }
}
