//! The follower's side of a fetch session: which partitions to send, and when.

use std::collections::{BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_replication::FetchPosition;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use tokio::time::Instant;

use super::Source;
use crate::cluster::wire_id;
use crate::replicas::partition::Key;
use crate::replicas::throttle::Quota;
use crate::replicas::{Partition, ReplicaSettings, next_session_epoch};

/// The partitions that follow one leader.
#[doc(alias = "FetchSessionHandler")]
pub(super) struct Session {
    pub(super) source: Source,
    settings: ReplicaSettings,
    id: i32,
    /// 0 if the next request is a full fetch.
    epoch: i32,
    entries: HashMap<Key, Entry>,
    /// The partitions whose position may differ from the one that the leader has.
    changed: Vec<Key>,
    /// The partitions to remove from the leader's session.
    forgotten: BTreeSet<Key>,
    /// The partitions that are backing off, by retry time.
    delayed: BTreeSet<(Instant, Key)>,
    served_count: u64,
}

struct Entry {
    partition: Arc<Partition>,
    /// The position in the leader's session.
    sent: Option<FetchPosition>,
    retry_at: Option<Instant>,
    failures: u32,
    /// The value of `served_count` when records last arrived.
    last_served: u64,
    /// Whether the log had reached the leader's high watermark after the last response.
    is_caught_up: bool,
}

impl Entry {
    /// Returns whether the replica is in sync, if it counts towards the follower's throttle.
    fn throttled(&self) -> Option<bool> {
        let is_in_sync = || self.is_caught_up || self.partition.is_in_sync.load(Ordering::Relaxed);
        self.partition.throttled.follower.load(Ordering::Relaxed).then(is_in_sync)
    }
}

impl Session {
    pub(super) fn new(source: Source, settings: ReplicaSettings) -> Self {
        let (entries, changed, forgotten, delayed) = Default::default();
        Self {
            source,
            settings,
            id: 0,
            epoch: 0,
            entries,
            changed,
            forgotten,
            delayed,
            served_count: 0,
        }
    }

    /// Adds or removes a partition after a role change, and cancels its backoff.
    pub(super) fn update(&mut self, partition: Arc<Partition>) {
        let key = partition.key();
        self.remove(key);
        if self.source.serves(&partition) {
            self.entries.insert(
                key,
                Entry {
                    partition,
                    sent: None,
                    retry_at: None,
                    failures: 0,
                    last_served: 0,
                    is_caught_up: false,
                },
            );
            self.changed.push(key);
        }
    }

    /// Removes the partitions for which `keep` returns false.
    pub(super) fn retain(&mut self, keep: impl Fn(&Partition) -> bool) {
        let unwanted = self.entries.iter().filter(|(_, entry)| !keep(&entry.partition));
        for key in unwanted.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        let Some(entry) = self.entries.remove(&key) else { return };
        self.forgotten.extend(entry.sent.map(|_| key));
        if let Some(at) = entry.retry_at {
            self.delayed.remove(&(at, key));
        }
    }

    /// Ends the backoffs that are due, delays the partitions that exceed `quota`, and returns
    /// whether any partition can be fetched.
    pub(super) fn has_work(&mut self, quota: &Quota) -> bool {
        while let Some(&(at, key)) = self.delayed.first()
            && at <= Instant::now()
        {
            self.delayed.pop_first();
            self.entries.entry(key).and_modify(|entry| entry.retry_at = None);
            self.changed.push(key);
        }
        if let Some(until) = quota.blocked_until(0, Instant::now()) {
            for key in self.changed.clone() {
                let entry = self.entries.get(&key).filter(|it| it.retry_at.is_none());
                if entry.is_some_and(|it| it.throttled() == Some(false)) {
                    self.delay(key, until);
                }
            }
        }
        self.entries.len() > self.delayed.len()
    }

    /// Counts the bytes of a response that has been applied, given the leader's high watermark.
    pub(super) fn count(&mut self, key: Key, (bytes, committed): (usize, Offset), quota: &Quota) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        if let Some(is_in_sync) = entry.throttled() {
            quota.record(bytes, is_in_sync, Instant::now());
        }
        entry.is_caught_up = entry.partition.log.log_end_offset() >= committed;
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.delayed.first().map(|(at, _)| *at)
    }

    /// Makes the next request a full fetch. It still names the old session, which closes it.
    pub(super) const fn restart(&mut self) {
        self.epoch = 0;
    }

    /// Records a successful response. A leader declines a session with ID 0.
    pub(super) fn advance(&mut self, id: i32) {
        self.id = id;
        self.epoch = if id == 0 { 0 } else { next_session_epoch(self.epoch) };
    }

    /// Returns the next request, and the partitions that must be synced before it is sent.
    pub(super) fn next_request(&mut self) -> (FetchRequest, Vec<Arc<Partition>>) {
        if self.epoch == 0 {
            self.forgotten.clear();
            self.entries.values_mut().for_each(|entry| entry.sent = None);
            self.changed = self.entries.keys().copied().collect();
            // Without a session, this order keeps the byte limit from starving a partition.
            self.changed.sort_by_cached_key(|key| (self.entries[key].last_served, *key));
        }
        let (mut topics, mut unsynced) = (Vec::<FetchTopic>::new(), Vec::new());
        for key in take(&mut self.changed) {
            let Some(partition) = self.position_to_send(key) else { continue };
            let local = Some(&self.entries[&key].partition);
            unsynced.extend(local.filter(|it| it.log.serving().owes_sync()).cloned());
            match topics.last_mut() {
                Some(topic) if topic.topic_id == wire_id(key.0) => topic.partitions.push(partition),
                _ => topics.push(
                    FetchTopic::default()
                        .with_topic_id(wire_id(key.0))
                        .with_partitions(vec![partition]),
                ),
            }
        }
        let forgotten = take(&mut self.forgotten).into_iter().map(|key| {
            ForgottenTopic::default().with_topic_id(wire_id(key.0)).with_partitions(vec![key.1])
        });
        let longest = self.settings.fetch_wait;
        let wait = self.next_retry().map_or(longest, |at| longest.min(at - Instant::now()));
        let request = FetchRequest::default()
            .with_max_wait_ms(i32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(i32::MAX))
            .with_min_bytes(self.settings.fetch_min_bytes)
            .with_max_bytes(self.settings.response_max_bytes)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics)
            .with_forgotten_topics_data(forgotten.collect());
        (request, unsynced)
    }

    fn position_to_send(&mut self, key: Key) -> Option<FetchPartition> {
        let entry = self.entries.get_mut(&key).filter(|entry| entry.retry_at.is_none())?;
        let next = entry.partition.replica.next_fetch();
        let Some((_, position)) = next.filter(|(leader, _)| *leader == self.source.leader) else {
            self.remove(key);
            return None;
        };
        self.forgotten.remove(&key);
        (entry.sent.replace(position) != Some(position)).then(|| {
            FetchPartition::default()
                .with_partition(key.1)
                .with_current_leader_epoch(position.current_leader_epoch.get())
                .with_fetch_offset(position.fetch_offset.get())
                .with_last_fetched_epoch(position.last_fetched_epoch.map_or(-1, LeaderEpoch::get))
                .with_log_start_offset(position.log_start_offset.get())
                .with_partition_max_bytes(self.settings.partition_max_bytes)
        })
    }

    /// Returns a partition and the position that the leader's response refers to.
    pub(super) fn sent(&self, key: Key) -> Option<(Arc<Partition>, FetchPosition)> {
        let entry = self.entries.get(&key)?;
        Some((Arc::clone(&entry.partition), entry.sent?))
    }

    /// Sends the partition's new position with the next request.
    pub(super) fn proceed(&mut self, key: Key) {
        self.entries.entry(key).and_modify(|entry| entry.failures = 0);
        self.changed.push(key);
    }

    pub(super) fn note_served(&mut self, key: Key) {
        self.served_count += 1;
        self.entries.entry(key).and_modify(|entry| entry.last_served = self.served_count);
    }

    /// Takes a sent partition out of the session for a while. Returns its consecutive failures.
    pub(super) fn back_off(&mut self, key: Key) -> u32 {
        let Some(entry) = self.entries.get_mut(&key) else { return 0 };
        entry.failures = entry.failures.saturating_add(1);
        let failures = entry.failures;
        self.delay(key, Instant::now() + self.settings.backoff(failures));
        failures
    }

    fn delay(&mut self, key: Key, until: Instant) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        self.forgotten.extend(entry.sent.take().map(|_| key));
        entry.retry_at = Some(until);
        self.delayed.insert((until, key));
    }
}
