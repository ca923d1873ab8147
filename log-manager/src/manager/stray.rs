//! Stray partitions: logs that are no longer assigned to this broker.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_log::{Log, LogError};
use alluvium_recovery::{FileError, PartitionMetadata, TopicPartition};
use alluvium_segment::PartitionDirName;

use super::data_dir::DataDir;
use super::scope::Scope;
use super::{LogManager, ManagerError, Shared};
use crate::gate::CleanerPause;

impl LogManager {
    /// Closes a log, renames its directory to `-stray` and returns the new name.
    ///
    /// The data is never deleted automatically.
    ///
    /// Source: `LogManager.asyncDelete` with `isStray` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](Self::log). Also returns `Offline` if closing or renaming fails.
    pub fn set_aside(&self, partition: &TopicPartition) -> Result<String, ManagerError> {
        let shared = &*self.shared;
        let _guard = shared.changing.lock(Scope::partition(partition));
        shared.check_running()?;
        let (name, dir) = shared.unregister_stray(partition)?;
        shared.commit_removal(&dir, None)?;
        Ok(name)
    }

    /// Sets several logs aside like [`set_aside`](Self::set_aside), but rewrites each checkpoint
    /// only once.
    ///
    /// # Errors
    ///
    /// Returns the first error. The other logs are still set aside.
    pub fn set_aside_all<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(), ManagerError> {
        self.remove_all(partitions, |shared, partition| Ok(shared.unregister_stray(partition)?.1))
    }
}

impl Shared {
    /// Sets a log aside and forgets it. Returns its new name and its log directory, whose
    /// checkpoints the caller rewrites.
    fn unregister_stray(
        &self,
        partition: &TopicPartition,
    ) -> Result<(String, Arc<DataDir>), ManagerError> {
        let hosted = self.hosted(partition)?;
        let pause = CleanerPause::new(&self.gate, partition);
        self.drop_future_first(partition)?;
        let name = self
            .set_aside(partition, &hosted.log, &hosted.dir)
            .ok_or_else(|| hosted.dir.offline())?;
        hosted.dir.log_count.fetch_sub(1, Ordering::AcqRel);
        self.logs.remove(partition);
        self.forget_config(partition);
        self.activity.forget(partition);
        self.tally.mark(partition);
        self.retire_cleaned(partition, &hosted.dir);
        pause.checkpoint_moved(None);
        Ok((name, hosted.dir))
    }

    /// Returns whether a partition is stray. An unreadable topic id is an error rather than a
    /// missing id, because the log may still belong to this broker.
    pub(super) fn is_stray(
        &self,
        partition: &TopicPartition,
        path: &Path,
    ) -> Result<bool, FileError> {
        let Some(is_stray) = &self.is_stray else { return Ok(false) };
        let metadata = PartitionMetadata::read(self.pool.io(), path)?;
        Ok(is_stray(partition, metadata.map(|metadata| metadata.topic_id)))
    }

    /// Closes and renames a stray log, and returns its new name. A failure takes the disk offline.
    pub(super) fn set_aside(
        &self,
        partition: &TopicPartition,
        log: &Log,
        dir: &Arc<DataDir>,
    ) -> Option<String> {
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        let name = name.to_stray(self.unique()).to_string();
        let closed =
            log.close().and_then(|_closed| log.dir().rename(&name).map_err(LogError::from));
        match closed {
            Ok(()) => {
                tracing::warn!(dir = %log.dir().path().display(), "marked stray and renamed");
                dir.add_stray(name.clone());
                Some(name)
            }
            Err(error) => {
                dir.fail(error);
                None
            }
        }
    }
}
