//! Creating, finding and deleting whole topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alluvium_log::Log;
use alluvium_recovery::TopicPartition;
use alluvium_segment::PartitionDirName;

use super::create::check_name;
use super::scope::Scope;
use super::{LogManager, ManagerError, NewLog, Shared};

/// The most partitions of a new topic.
const MAX_PARTITIONS: i32 = 100_000;

impl LogManager {
    /// Creates a topic with its config overrides, and returns its logs in partition order.
    ///
    /// Of concurrent calls for one name, one succeeds and the others change nothing. Partition 0 is
    /// created last, so [`topic`](Self::topic) does not find a topic that an error or a crash has
    /// left incomplete. Repeat the call with at least as many partitions to complete it, or
    /// [delete](Self::delete_topic) it.
    ///
    /// # Errors
    ///
    /// Returns `TopicExists`, `Config` or `InvalidPartition`, or `PartitionCount` unless there are
    /// 1 to 100,000 partitions. These change nothing. Otherwise fails like
    /// [`get_or_create`](Self::get_or_create).
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_log_manager::{BrokerConfig, LogManager, ManagerError, NewLog};
    /// # let disk = tempfile::tempdir()?;
    /// # let config = BrokerConfig::builder().log_dirs(vec![disk.path().into()]).build()?;
    /// let manager = LogManager::start(config)?;
    /// let overrides = [("retention.ms", "-1")];
    /// let logs = match manager.create_topic("orders", 3, overrides, &NewLog::new()) {
    ///     Err(ManagerError::TopicExists { .. }) => manager.topic("orders")?,
    ///     created => created?,
    /// };
    /// assert_eq!(logs[2].config().retention_ms(), None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn create_topic<'a>(
        &self,
        topic: &str,
        partitions: i32,
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
        new: &NewLog,
    ) -> Result<Vec<Log>, ManagerError> {
        if !(1..=MAX_PARTITIONS).contains(&partitions) {
            return Err(ManagerError::PartitionCount { count: partitions, max: MAX_PARTITIONS });
        }
        let partition = |number| TopicPartition::new(topic, number);
        check_name(&partition(partitions - 1), &PartitionDirName::new(topic, partitions - 1))?;
        let overrides: Vec<_> = overrides.into_iter().map(|it| (it.0, Some(it.1))).collect();
        let changing = self.shared.changing.lock(Scope::topic(topic));
        let mut changes = Vec::new();
        for existing in self.partitions_of(topic) {
            let log = (1..partitions).contains(&existing.partition()).then(|| self.log(&existing));
            let Some(unused) = log.transpose()?.filter(|it| it.log_end_offset().get() == 0) else {
                return Err(ManagerError::TopicExists { topic: topic.to_owned() });
            };
            self.check_all_listed()?;
            // The interrupted call can have had other overrides.
            changes = unused.config().overrides().into_keys().map(|key| (key, None)).collect();
        }
        changes.retain(|it| !self.shared.topics.read().declares(topic, it.0));
        let before = self.shared.topics.read().named(topic).cloned();
        self.alter_topic_config(topic, changes.into_iter().chain(overrides))?;
        let create = |it: &_, new: &_| self.get_or_create_locked(&changing, it, new);
        let others = (1..partitions).rev().map(|it| (partition(it), new.clone())).collect();
        let logs = self.shared.create_all(others, create).and_then(|mut logs| {
            logs.push(create(&partition(0), new)?);
            Ok(logs)
        });
        if logs.is_err() && self.partitions_of(topic).is_empty() {
            let _configuring = self.shared.configuring.lock(Scope::topic(topic));
            self.shared.topics.write().set_named(topic, before);
        }
        Ok(logs?.into_iter().rev().collect())
    }

    /// Returns all logs of a topic in partition order.
    ///
    /// Waits for a [`create_topic`](Self::create_topic) or [`delete_topic`](Self::delete_topic) of
    /// this topic, so that it never returns a part of one.
    ///
    /// # Errors
    ///
    /// Fails like [`log`](Self::log) for any partition from 0 to the topic's highest. Also returns
    /// `Offline` if the partitions of an offline log directory are unknown.
    pub fn topic(&self, topic: &str) -> Result<Vec<Log>, ManagerError> {
        let _changing = self.shared.changing.lock(Scope::Lookup(topic.to_owned()));
        self.check_all_listed()?;
        let last = self.partitions_of(topic).last().map_or(0, TopicPartition::partition);
        (0..=last).map(|number| self.log(&TopicPartition::new(topic, number))).collect()
    }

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
        let changing = shared.changing.lock(Scope::topic(topic));
        shared.check_running()?;
        let partitions = self.partitions_of(topic);
        if partitions.is_empty() {
            return Err(ManagerError::Unknown {
                partition: TopicPartition::new(topic, 0).to_string(),
            });
        }
        partitions.iter().try_for_each(|it| shared.hosted(it).map(drop))?;
        // Highest first, so that the remaining partitions stay numbered from 0.
        let partitions: Vec<_> = partitions.iter().rev().collect();
        self.remove_locked(&changing, &partitions, Shared::unregister)?;
        let _configuring = shared.configuring.lock(Scope::topic(topic));
        let mut topics = shared.topics.write();
        topics.remove(topic);
        shared.forget_topic(&mut topics, topic);
        Ok(())
    }

    /// Fails if an offline log directory can hold a partition that the manager has never seen.
    fn check_all_listed(&self) -> Result<(), ManagerError> {
        let shared = &*self.shared;
        shared.retire_failed_dirs();
        let is_listed = |dir| shared.offline.iter().any(|it| Arc::ptr_eq(it.value(), dir));
        let unlisted = shared.dirs.iter().find(|dir| !dir.is_live() && !is_listed(dir));
        unlisted.map_or(Ok(()), |dir| Err(dir.offline()))
    }

    /// Returns the partitions of one topic, including those that are unavailable.
    fn partitions_of(&self, topic: &str) -> BTreeSet<TopicPartition> {
        let shared = &*self.shared;
        let numbers = shared.partitions_of.get(topic).map(|it| it.clone()).unwrap_or_default();
        let mut all: BTreeSet<_> =
            numbers.iter().map(|it| TopicPartition::new(topic, *it)).collect();
        // A concurrent load adds a log to `logs` before it leaves `deferred`.
        all.retain(|it| shared.deferred.contains_key(it) || shared.logs.contains_key(it));
        all.extend(shared.unavailable_partitions().into_iter().filter(|it| it.topic() == topic));
        all
    }

    fn known_partitions(&self) -> BTreeSet<TopicPartition> {
        self.partitions().into_iter().chain(self.shared.unavailable_partitions()).collect()
    }
}
