//! Listing and deleting whole topics.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_recovery::TopicPartition;

use super::{LogManager, ManagerError, Shared};

impl LogManager {
    /// Returns each topic with its partition numbers, in ascending order.
    ///
    /// Includes the partitions that are offline or failed to load, for which [`log`](Self::log)
    /// returns the cause.
    #[must_use]
    pub fn topics(&self) -> BTreeMap<String, Vec<i32>> {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for partition in self.known_partitions() {
            topics.entry(partition.topic().to_owned()).or_default().push(partition.partition());
        }
        topics
    }

    /// Deletes every partition of a topic like [`delete`](Self::delete), and forgets its config.
    ///
    /// A crash can leave some of the partitions. Repeat the call to delete them.
    ///
    /// # Errors
    ///
    /// Returns `Unknown` if the topic has no partition. Returns `Offline` or `NotLoaded`, and
    /// deletes nothing, if a partition is unavailable. Otherwise fails like
    /// [`delete_all`](Self::delete_all).
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_log_manager::{BrokerConfig, LogManager, NewLog, TopicPartition};
    /// # let disk = tempfile::tempdir()?;
    /// # let config = BrokerConfig::builder().log_dirs(vec![disk.path().into()]).build()?;
    /// let manager = LogManager::start(config)?;
    /// manager.get_or_create(&TopicPartition::new("orders", 0), &NewLog::new())?;
    /// assert_eq!(manager.topics()["orders"], [0]);
    /// manager.delete_topic("orders")?;
    /// assert!(manager.topics().is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn delete_topic(&self, topic: &str) -> Result<(), ManagerError> {
        let shared = &*self.shared;
        let changing = shared.changing.lock();
        shared.check_running()?;
        let mut partitions = self.known_partitions();
        partitions.retain(|it| it.topic() == topic);
        if partitions.is_empty() {
            return Err(ManagerError::Unknown {
                partition: TopicPartition::new(topic, 0).to_string(),
            });
        }
        partitions.iter().try_for_each(|it| shared.hosted(it).map(drop))?;
        // Highest first, so that the remaining partitions stay numbered from 0.
        self.remove_locked(&changing, partitions.iter().rev(), Shared::unregister)?;
        shared.topics.write().remove(topic);
        shared.forget_topic(topic);
        Ok(())
    }

    fn known_partitions(&self) -> BTreeSet<TopicPartition> {
        self.partitions().into_iter().chain(self.shared.unavailable_partitions()).collect()
    }
}
