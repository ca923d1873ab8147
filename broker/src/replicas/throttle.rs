//! Replication throttles (KIP-73). Source: `ReplicationQuotaManager` in Kafka.
//!
//! A rate counts every byte of the listed replicas, but delays only those that are out of sync.

use std::time::Duration;

use alluvium_metadata::{Configs, MetadataImage};
use alluvium_recovery::TopicPartition;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The unused time that a quota saves up.
const BURST: Duration = Duration::from_millis(250);
/// How long in-sync traffic above the rate delays the others afterwards: Kafka's default window.
const WINDOW: Duration = Duration::from_secs(11);
/// The longest wait before the next check, which notices a new rate.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// The two sides of replication, each with its own configs.
#[derive(Debug, Default)]
pub(crate) struct Sides<T> {
    pub(crate) leader: T,
    pub(crate) follower: T,
}

impl Sides<bool> {
    /// Returns the sides on which a topic's configs list this broker's replica.
    pub(super) fn listed(image: &MetadataImage, name: &TopicPartition, node_id: i32) -> Self {
        let is_own = |entry: &str| {
            let number = |text: &str| text.trim().parse::<i32>().ok();
            let pair = entry.split_once(':').and_then(|(it, id)| number(it).zip(number(id)));
            entry.trim() == "*" || pair == Some((name.partition(), node_id))
        };
        let configs = image.topic_configs(name.topic());
        let has = |key| configs.get(key).is_some_and(|list| list.split(',').any(is_own));
        Self {
            leader: has("leader.replication.throttled.replicas"),
            follower: has("follower.replication.throttled.replicas"),
        }
    }
}

impl Sides<Quota> {
    /// Adopts the rates in the broker's dynamic configs.
    pub(super) fn configure(&self, dynamic: &Configs) {
        let rate = |key| dynamic.get(key)?.trim().parse().ok();
        self.leader.set_rate(rate("leader.replication.throttled.rate"), Instant::now());
        self.follower.set_rate(rate("follower.replication.throttled.rate"), Instant::now());
    }
}

/// A token bucket of bytes. A transfer may overdraw it, and the next one waits for that.
#[derive(Debug, Default)]
pub(crate) struct Quota(Mutex<Option<Bucket>>);

#[derive(Debug)]
struct Bucket {
    /// Bytes per second.
    rate: f64,
    balance: f64,
    at: Instant,
}

#[expect(clippy::cast_precision_loss, reason = "a rate needs no 53 bits")]
impl Quota {
    fn set_rate(&self, rate: Option<u64>, now: Instant) {
        let mut bucket = self.0.lock();
        let balance = bucket.as_mut().map_or(0.0, |it| it.refill(now).balance);
        *bucket = rate.map(|rate| Bucket { rate: rate as f64, balance, at: now });
    }

    /// Returns when to check again if the quota is used up, counting `pending` unrecorded bytes.
    pub(crate) fn blocked_until(&self, pending: u32, now: Instant) -> Option<Instant> {
        let mut bucket = self.0.lock();
        let bucket = bucket.as_mut()?.refill(now);
        let debt = f64::from(pending) - bucket.balance;
        let wait = Duration::try_from_secs_f64(debt / bucket.rate).unwrap_or(MAX_WAIT);
        (debt >= 0.0).then(|| now + wait.clamp(Duration::from_millis(1), MAX_WAIT))
    }

    /// Counts transferred bytes.
    pub(crate) fn record(&self, bytes: usize, is_in_sync: bool, now: Instant) {
        let Some(bucket) = &mut *self.0.lock() else { return };
        let floor = bucket.refill(now).balance.min(-bucket.rate * WINDOW.as_secs_f64());
        bucket.balance -= bytes as f64;
        if is_in_sync {
            bucket.balance = bucket.balance.max(floor);
        }
    }
}

impl Bucket {
    fn refill(&mut self, now: Instant) -> &mut Self {
        let earned = self.rate * now.saturating_duration_since(self.at).as_secs_f64();
        self.balance = (self.balance + earned).min(self.rate * BURST.as_secs_f64());
        self.at = self.at.max(now);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_transfers_average_the_rate_and_in_sync_debt_is_bounded() {
        let (quota, start) = (Quota::default(), Instant::now());
        let unblocked = |mut now| {
            while let Some(later) = quota.blocked_until(0, now) {
                now = later;
            }
            now
        };
        assert_eq!(unblocked(start), start);
        quota.set_rate(Some(50_000), start);
        let mut now = start;
        for _ in 0..10 {
            quota.record(1_000_000, false, now);
            now = unblocked(now);
        }
        assert_eq!((now - start).as_secs(), 200);
        quota.record(1 << 30, true, now);
        assert_eq!((unblocked(now) - now).as_secs(), 11);
        quota.set_rate(Some(0), now);
        assert!(quota.blocked_until(0, now + Duration::from_hours(1)).is_some());
    }
}
