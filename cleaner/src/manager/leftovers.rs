//! Deletes the `.cleaned` files that a failed run could not delete.
//!
//! They occupy disk space, and recovery would roll back a later swap because of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use alluvium_log_manager::Log;
use alluvium_record_format::Offset;
use alluvium_recovery::TopicPartition;
use alluvium_segment::PartitionDir;
use alluvium_segment::replace::remove_cleaned;
use parking_lot::Mutex;

use super::Shared;
use crate::error::CleanError;

/// The base offsets of each log's leftover files. A directory listing would need a descriptor.
#[derive(Debug, Default)]
pub(super) struct Leftovers(Mutex<BTreeMap<TopicPartition, Files>>);

/// The reference is weak so that it does not keep the log directory locked.
type Files = (Weak<PartitionDir>, Vec<Offset>);

impl Leftovers {
    /// Records the unfinished output of a run, and tries to delete it.
    pub(super) fn add(&self, partition: &TopicPartition, log: &Log, bases: &[Offset]) {
        if !bases.is_empty() {
            self.0.lock().insert(partition.clone(), (Arc::downgrade(log.dir()), bases.to_vec()));
            // The run's own error is the one to report. The next round tries again.
            drop(self.delete(partition, log));
        }
    }

    /// Deletes the leftover files of a log that the caller has claimed.
    pub(super) fn delete(&self, partition: &TopicPartition, log: &Log) -> Result<(), CleanError> {
        let Some((owner, bases)) = self.0.lock().get(partition).cloned() else { return Ok(()) };
        // If the log was moved or recreated, the files are deleted with its old directory.
        if owner.ptr_eq(&Arc::downgrade(log.dir())) {
            // This completes an interrupted swap, which still needs its files.
            log.cleaning().view().map_err(|source| CleanError::Log { source })?;
            for base in bases {
                remove_cleaned(log.dir(), base).map_err(CleanError::segment)?;
            }
        }
        self.0.lock().remove(partition);
        Ok(())
    }
}

impl Shared {
    /// Deletes the leftover files of a thread's unclaimed logs, regardless of any backoff.
    pub(super) fn delete_leftovers(&self, thread: usize) {
        let partitions: Vec<_> = {
            let mut leftovers = self.leftovers.0.lock();
            leftovers.retain(|_, (dir, _)| dir.strong_count() > 0);
            leftovers.keys().cloned().collect()
        };
        for partition in partitions {
            if self.serves(thread, &partition)
                && let Some(_claim) = self.gate.begin(&partition)
                && let Ok(log) = self.logs.log(&partition)
                && let Err(error) = self.leftovers.delete(&partition, &log)
            {
                let error: &dyn std::error::Error = &error;
                tracing::debug!(%partition, error, "cannot delete `.cleaned` files yet");
            }
        }
    }
}
