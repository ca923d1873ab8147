//! Deleting logs.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_record_format::Timestamp;
use alluvium_recovery::TopicPartition;
use alluvium_segment::PartitionDirName;

use super::data_dir::DataDir;
use super::{Hosted, LogManager, ManagerError, Shared};
use crate::LogError;
use crate::gate::CleanerPause;

/// A partition directory scheduled for removal.
#[derive(Debug)]
pub(super) struct Deletion {
    dir: Arc<DataDir>,
    path: PathBuf,
    due: Timestamp,
}

impl LogManager {
    /// Closes a log and renames its directory to `-delete`.
    ///
    /// The files are removed after `log.segment.delete.delay.ms`. Reads in progress continue.
    ///
    /// Source: `LogManager.asyncDelete` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](Self::log); a log that failed to load cannot be deleted. A failed rename takes
    /// the disk offline.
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
        let shared = &*self.shared;
        let _guard = shared.changing.lock();
        shared.check_running()?;
        let (mut result, mut changed) = (Ok(()), Vec::new());
        for partition in partitions {
            result = result.and(remove(shared, partition).map(|dir| changed.push(dir)));
        }
        for dir in shared.dirs.iter().filter(|dir| changed.iter().any(|it| Arc::ptr_eq(it, dir))) {
            result = result.and(shared.write_checkpoints(dir));
        }
        result
    }
}

impl Shared {
    /// Retires and forgets a log. Returns its directory, whose checkpoints the caller rewrites.
    fn unregister(&self, partition: &TopicPartition) -> Result<Arc<DataDir>, ManagerError> {
        let hosted = self.hosted(partition)?;
        let pause = CleanerPause::new(&*self.gate, partition);
        // A failure takes the future replica's disk offline and does not block this log.
        drop(self.drop_future(partition));
        self.retire(partition, &hosted)?;
        self.logs.remove(partition);
        self.forget_config(partition);
        self.forget_cleaned(partition);
        pause.checkpoint_moved(None);
        Ok(hosted.dir)
    }

    /// Abandons a log, renames its directory and schedules its removal. The caller unregisters it
    /// afterwards, so that a failed rename marks it offline with the rest of its disk.
    pub(super) fn retire(
        &self,
        partition: &TopicPartition,
        hosted: &Hosted,
    ) -> Result<(), ManagerError> {
        hosted.log.abandon();
        hosted.dir.log_count.fetch_sub(1, Ordering::AcqRel);
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        let gone = name.to_delete(self.unique());
        if let Err(source) = hosted.log.dir().rename(&gone.to_string()) {
            hosted.dir.fail(LogError::Segment { source });
            return Err(ManagerError::Offline { path: hosted.dir.path().to_path_buf() });
        }
        tracing::info!(dir = %hosted.log.dir().path().display(), "scheduled for deletion");
        self.queue_deletion(&hosted.dir, hosted.log.dir().path());
        Ok(())
    }

    /// Schedules the removal of a `-delete` directory.
    pub(super) fn queue_deletion(&self, dir: &Arc<DataDir>, path: PathBuf) {
        let delay = self.config.log_defaults().file_delete_delay_ms();
        let delay = i64::try_from(delay).unwrap_or(i64::MAX);
        let due = Timestamp::new(self.clock.now().get().saturating_add(delay));
        self.deletions.lock().push(Deletion { dir: Arc::clone(dir), path, due });
    }

    /// Removes the directories that are due, and returns their number.
    pub(super) fn delete_due(&self, now: Timestamp) -> usize {
        let due: Vec<Deletion> = {
            let mut waiting = self.deletions.lock();
            let (due, rest) = waiting.drain(..).partition(|deletion| deletion.due <= now);
            *waiting = rest;
            due
        };
        let mut count = 0;
        for Deletion { dir, path, .. } in due.into_iter().filter(|it| it.dir.is_live()) {
            // Hold the lock during removal, and skip directories that were already unlocked.
            let Some(_lock) = dir.lock() else { continue };
            let _span = tracing::info_span!("delete_log", dir = %path.display()).entered();
            match fs::remove_dir_all(&path) {
                Ok(()) => count += 1,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(source) => dir.fail(LogError::Directory { path, source }),
            }
        }
        count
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
