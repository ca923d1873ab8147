//! Truncates a log together with its cleaner checkpoint and its recovery point.

use alluvium_log::hosting::check_truncation;
use alluvium_log::{Log, LogError};
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, TopicPartition};

use super::{LogManager, ManagerError, Shared};
use crate::gate::CleanerPause;

impl LogManager {
    /// Truncates a partition with its cleaning paused, and checkpoints the new recovery point. See
    /// [`Log::truncate_to`].
    ///
    /// Source: `LogManager.truncateTo` in Kafka.
    ///
    /// # Errors
    ///
    /// See [`log`](Self::log). Returns `Log` if the truncation fails. Returns `Offline` without
    /// truncating if the cleaner checkpoint cannot be lowered.
    pub fn truncate_to(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<bool, ManagerError> {
        self.shared.truncate(partition, (offset, offset), |log| log.truncate_to(offset))
    }

    /// Deletes all records of a partition with its cleaning paused. See
    /// [`Log::truncate_fully_and_start_at`].
    ///
    /// # Errors
    ///
    /// See [`truncate_to`](Self::truncate_to).
    pub fn truncate_fully_and_start_at(
        &self,
        partition: &TopicPartition,
        offset: Offset,
        log_start_offset: Option<Offset>,
    ) -> Result<(), ManagerError> {
        let to = (offset, log_start_offset.unwrap_or(offset));
        self.shared.truncate(partition, to, |log| {
            log.truncate_fully_and_start_at(offset, log_start_offset)
        })
    }
}

impl Shared {
    pub(super) fn truncate<T>(
        &self,
        partition: &TopicPartition,
        (to, start): (Offset, Offset),
        work: impl FnOnce(&Log) -> Result<T, LogError>,
    ) -> Result<T, ManagerError> {
        self.hosted(partition)?;
        // Validate before changing any checkpoint.
        check_truncation(to, start)
            .map_err(|source| ManagerError::Log { partition: partition.to_string(), source })?;
        let pause = CleanerPause::new(&self.gate, partition);
        // The log may have moved while this thread waited for the cleaner.
        let hosted = self.hosted(partition)?;
        let _pending = hosted.dir.disk.track();
        self.lower_cleaned(partition, &hosted.dir, to)?;
        // Otherwise a promotion would bring the records back. A failed disk drops the replica.
        if let Some(future) = self.future(partition)
            && let Err(source) = future.log.hosting().unhosted().truncate_to(to)
            && future.log.hosting().check_open().is_ok()
        {
            return Err(ManagerError::Log { partition: partition.to_string(), source });
        }
        let done = work(&hosted.log.hosting().unhosted());
        // The active segment receives new records, so all of it counts as dirty.
        let active = hosted.log.segments().last().map(|(active, _)| *active);
        let lowered = active.map_or(Ok(()), |to| self.lower_cleaned(partition, &hosted.dir, to));
        pause.checkpoint_moved(active);
        let done =
            done.map_err(|source| ManagerError::Log { partition: partition.to_string(), source })?;
        // The log usually checkpointed this before truncating.
        let is_kept =
            hosted.dir.recovery_points.offset(partition) == Some(hosted.log.recovery_point());
        let written = lowered.and_then(|()| {
            if is_kept || hosted.dir.defers_checkpoints() {
                return Ok(());
            }
            self.write_checkpoint(&hosted.dir, CheckpointKind::RecoveryPoint)
        });
        match written {
            // The offsets on disk are already at or below the truncation.
            Err(error) if !hosted.dir.health().tolerates(&error) => Err(error),
            _ => Ok(done),
        }
    }
}
