//! Replication metrics.

use std::cmp::Ordering;

use metrics::{counter, describe_counter, describe_gauge, gauge};

use super::Partition;

const PARTITIONS: &str = "replication_partitions";
const LEADERS: &str = "replication_leader_partitions";
const UNDER_REPLICATED: &str = "replication_under_replicated_partitions";
const UNDER_MIN_ISR: &str = "replication_under_min_isr_partitions";
const MAX_LAG: &str = "replication_follower_max_lag";
const SHRINKS: &str = "replication_isr_shrinks_total";
const EXPANDS: &str = "replication_isr_expands_total";
const FAILED_UPDATES: &str = "replication_isr_update_failures_total";
const FAILED_FETCHES: &str = "replication_fetch_failures_total";

/// Describes the metrics and registers them, so that alerts see a counter's first increase.
pub(crate) fn describe() {
    for (name, help) in [
        (PARTITIONS, "Replicas on this broker"),
        (LEADERS, "Partitions that this broker leads"),
        (UNDER_REPLICATED, "Led partitions whose ISR is smaller than the replication factor"),
        (UNDER_MIN_ISR, "Led partitions whose ISR is smaller than min.insync.replicas"),
        (MAX_LAG, "Largest distance of a local follower from its leader's high watermark"),
    ] {
        describe_gauge!(name, help);
        gauge!(name).increment(0);
    }
    for (name, help) in [
        (SHRINKS, "ISR shrinks that this leader requested"),
        (EXPANDS, "ISR expansions that this leader requested"),
        (FAILED_UPDATES, "ISR changes that were rejected or got no response"),
        (FAILED_FETCHES, "Failed follower fetches, of a whole request or of one partition"),
    ] {
        describe_counter!(name, help);
        counter!(name).increment(0);
    }
}

pub(super) fn isr_changed(from: usize, to: usize) {
    match to.cmp(&from) {
        Ordering::Less => counter!(SHRINKS).increment(1),
        Ordering::Greater => counter!(EXPANDS).increment(1),
        Ordering::Equal => {}
    }
}

pub(super) fn isr_updates_failed(count: usize) {
    counter!(FAILED_UPDATES).increment(count as u64);
}

pub(super) fn fetch_failed() {
    counter!(FAILED_FETCHES).increment(1);
}

/// The gauge values from one pass over the replicas.
#[derive(Debug, Default)]
pub(super) struct Census {
    partitions: u32,
    leaders: u32,
    under_replicated: u32,
    under_min_isr: u32,
    max_lag: u64,
}

impl Census {
    pub(super) fn count(&mut self, partition: &Partition) {
        self.partitions += 1;
        self.max_lag = self.max_lag.max(partition.replica.lag());
        if let Ok(leader) = partition.replica.leader(None) {
            self.leaders += 1;
            self.under_replicated += u32::from(leader.is_under_replicated());
            self.under_min_isr += u32::from(leader.is_under_min_isr());
        }
    }

    pub(super) fn include(&mut self, other: &Self) {
        self.partitions += other.partitions;
        self.leaders += other.leaders;
        self.under_replicated += other.under_replicated;
        self.under_min_isr += other.under_min_isr;
        self.max_lag = self.max_lag.max(other.max_lag);
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge needs no exact value")]
    pub(super) fn publish(&self) {
        gauge!(PARTITIONS).set(self.partitions);
        gauge!(LEADERS).set(self.leaders);
        gauge!(UNDER_REPLICATED).set(self.under_replicated);
        gauge!(UNDER_MIN_ISR).set(self.under_min_isr);
        gauge!(MAX_LAG).set(self.max_lag as f64);
    }
}
