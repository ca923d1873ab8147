//! Creates many logs concurrently, so that they share their syncs.

use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log::Log;
use alluvium_log::hosting::{parallel_map, sync_threads};
use alluvium_recovery::TopicPartition;

use super::{LogManager, ManagerError, NewLog, Shared};

impl LogManager {
    /// Calls [`get_or_create`](Self::get_or_create) for many partitions, which share their syncs.
    /// Returns the logs in the given order.
    ///
    /// # Errors
    ///
    /// Returns the first failure. Any of the other logs may then exist, and the call can be
    /// repeated.
    pub fn get_or_create_all(
        &self,
        partitions: impl IntoIterator<Item = (TopicPartition, NewLog)>,
    ) -> Result<Vec<Log>, ManagerError> {
        let create = |partition: &_, new: &_| self.get_or_create(partition, new);
        self.shared.create_all(partitions.into_iter().collect(), create)
    }
}

impl Shared {
    pub(super) fn create_all(
        &self,
        mut partitions: Vec<(TopicPartition, NewLog)>,
        create: impl Fn(&TopicPartition, &NewLog) -> Result<Log, ManagerError> + Sync,
    ) -> Result<Vec<Log>, ManagerError> {
        let threads = sync_threads(partitions.len(), &self.pool);
        if threads > 1 {
            self.spread(&mut partitions);
        }
        let has_failed = AtomicBool::new(false);
        let logs = parallel_map(&partitions, threads, |(partition, new)| {
            let created = (!has_failed.load(Ordering::Acquire)).then(|| create(partition, new))?;
            Some(created.inspect_err(|_| has_failed.store(true, Ordering::Release)))
        });
        logs.into_iter().flatten().collect()
    }

    /// Chooses the directories that the logs would get if they were created one after another.
    fn spread(&self, partitions: &mut [(TopicPartition, NewLog)]) {
        let live = self.dirs.iter().filter(|it| it.is_live());
        let mut counts: Vec<_> = live.map(|it| (it.log_count(), it.index)).collect();
        for (_, new) in partitions.iter_mut().filter(|it| !self.logs.contains_key(&it.0)) {
            if let Some((count, index)) = counts.iter_mut().min() {
                *count += 1;
                new.preferred_dir = Some(*index);
            }
        }
    }
}
