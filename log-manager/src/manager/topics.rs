//! Creating, finding and deleting whole topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alluvium_log::Log;
use alluvium_node::ConfigChange;
use alluvium_platform::shortage::is_storage_full;
use alluvium_recovery::{FileAction, FileError, TopicPartition, sync_directory};
use alluvium_segment::{PartitionDirName, files};

use super::create::check_name;
use super::scope::Scope;
use super::{LogManager, ManagerError, NewLog, Shared, StartReport};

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
        let overrides = overrides.into_iter().map(|it| (it.0, Some(it.1))).into_changes()?;
        let changing = self.shared.changing.lock(Scope::topic(topic));
        for existing in self.shared.partitions_of(topic) {
            let log = (1..partitions).contains(&existing.partition()).then(|| self.log(&existing));
            if log.transpose()?.is_none_or(|it| it.log_end_offset().get() > 0) {
                return Err(ManagerError::TopicExists { topic: topic.to_owned() });
            }
            self.shared.check_all_listed()?;
        }
        // This also replaces the overrides of an interrupted call.
        self.shared.prepare_topic(topic, overrides)?;
        let create = |it: &_, new: &_| self.get_or_create_locked(&changing, it, new);
        let others = (1..partitions).rev().map(|it| (partition(it), new.clone())).collect();
        let logs = self.shared.create_all(others, create).and_then(|mut logs| {
            logs.push(create(&partition(0), new)?);
            Ok(logs)
        });
        if logs.is_err() && self.shared.partitions_of(topic).is_empty() {
            let _configuring = self.shared.configuring.lock(Scope::topic(topic));
            self.shared.topics.write().reset(topic);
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
        self.shared.check_all_listed()?;
        let last = self.shared.partitions_of(topic).last().map_or(0, TopicPartition::partition);
        let logs = (0..=last).map(|number| self.log(&TopicPartition::new(topic, number)));
        let logs = logs.collect::<Result<Vec<_>, _>>()?;
        if logs.first().is_some_and(is_marked) { Err(unknown(topic)) } else { Ok(logs) }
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
    /// After a crash, the next startup completes the deletion. The handles of the logs then fail
    /// with [`LogError::Closed`](crate::LogError::Closed), whose `is_deleted` is set.
    ///
    /// # Errors
    ///
    /// Returns `Unknown` if the topic has no partition. Returns `Offline` or `NotLoaded`, and
    /// deletes nothing, if a partition is or may be unavailable. Otherwise fails like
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
        let partitions = shared.check_whole(topic)?;
        let partitions: Vec<_> = partitions.iter().rev().collect();
        // One rename deletes a single partition. Otherwise the lowest is marked and renamed last.
        let lowest = partitions.last().copied().filter(|_| partitions.len() > 1);
        let marked = lowest.map(|it| shared.hosted(it)).transpose()?.map(|it| it.log);
        let new_mark = marked.filter(|it| !is_marked(it));
        new_mark.as_ref().map_or(Ok(()), |it| shared.mark_for_deletion(it))?;
        self.remove_locked(&changing, &partitions, lowest, Shared::unregister).inspect_err(
            |_| {
                // A refused deletion must not take effect at the next startup.
                let is_whole = partitions.iter().all(|it| shared.logs.contains_key(it));
                if let Some(log) = new_mark.as_ref().filter(|_| is_whole) {
                    shared.unmark(log);
                }
            },
        )?;
        let _configuring = shared.configuring.lock(Scope::topic(topic));
        shared.topics.write().remove(topic);
        Ok(())
    }

    /// Deletes the topics whose deletion a crash has interrupted.
    pub(super) fn finish_topic_deletions(&self, report: &mut StartReport) {
        let lowest = self.shared.partitions_of.iter();
        let lowest = lowest.filter_map(|it| Some(TopicPartition::new(it.key(), *it.first()?)));
        for partition in lowest.collect::<Vec<_>>() {
            let topic = partition.topic();
            if !self.shared.logs.get(&partition).is_some_and(|it| is_marked(&it.log)) {
                continue;
            }
            if let Err(error) = self.delete_topic(topic) {
                let error: &dyn std::error::Error = &error;
                tracing::error!(topic, error, "cannot complete the deletion of a topic");
                continue;
            }
            for dir in &mut report.dirs {
                dir.loaded.retain(|it| it.0.topic() != topic);
                dir.unknown_configs.retain(|it| it.0.topic() != topic);
            }
        }
    }

    fn known_partitions(&self) -> BTreeSet<TopicPartition> {
        self.partitions().into_iter().chain(self.shared.unavailable_partitions()).collect()
    }
}

impl Shared {
    /// Returns the partitions of a topic, and fails unless it exists and all of them are online.
    pub(super) fn check_whole(
        &self,
        topic: &str,
    ) -> Result<BTreeSet<TopicPartition>, ManagerError> {
        self.check_all_listed()?;
        let partitions = self.partitions_of(topic);
        partitions.iter().try_for_each(|it| self.hosted(it).map(drop))?;
        if partitions.is_empty() { Err(unknown(topic)) } else { Ok(partitions) }
    }

    /// Durably decides to delete the topic of `log`. The mark is empty, so that it needs no block.
    fn mark_for_deletion(&self, log: &Log) -> Result<(), ManagerError> {
        let (io, dir) = (self.pool.io(), log.dir().path());
        let path = dir.join(files::TOPIC_DELETION);
        match io.create_new(&path) {
            Ok(_) => {}
            // A deletion must be able to free a full disk.
            Err(error) if is_storage_full(&error) => return Ok(()),
            Err(error) => {
                return Err(ManagerError::File {
                    source: FileError::io(&path, FileAction::Write, error),
                });
            }
        }
        let synced = sync_directory(io, &dir).inspect_err(|_| self.unmark(log));
        synced.map_err(|source| ManagerError::File { source })
    }

    fn unmark(&self, log: &Log) {
        let (io, dir) = (self.pool.io(), log.dir().path());
        if let Err(error) = io.remove(&dir.join(files::TOPIC_DELETION)).and(io.sync_dir(&dir)) {
            tracing::error!(log = log.name(), %error, "the next startup may delete this topic");
        }
    }

    /// Fails if an offline log directory can hold a partition that the manager has never seen.
    fn check_all_listed(&self) -> Result<(), ManagerError> {
        self.retire_failed_dirs();
        let is_listed = |dir| self.offline.iter().any(|it| Arc::ptr_eq(it.value(), dir));
        let unlisted = self.dirs.iter().find(|dir| !dir.is_live() && !is_listed(dir));
        unlisted.map_or(Ok(()), |dir| Err(dir.offline()))
    }

    /// Returns the partitions of one topic, including those that are unavailable.
    fn partitions_of(&self, topic: &str) -> BTreeSet<TopicPartition> {
        let numbers = self.partitions_of.get(topic).map(|it| it.clone()).unwrap_or_default();
        let mut all: BTreeSet<_> =
            numbers.iter().map(|it| TopicPartition::new(topic, *it)).collect();
        // A concurrent load adds a log to `logs` before it leaves `deferred`.
        all.retain(|it| self.deferred.contains_key(it) || self.logs.contains_key(it));
        all.extend(self.unavailable_partitions().into_iter().filter(|it| it.topic() == topic));
        all
    }
}

fn is_marked(log: &Log) -> bool {
    log.dir().path().join(files::TOPIC_DELETION).exists()
}

fn unknown(topic: &str) -> ManagerError {
    ManagerError::Unknown { partition: TopicPartition::new(topic, 0).to_string() }
}
