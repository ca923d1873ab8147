//! Follows the changes to the logs, so that periodic work need not visit the unchanged ones.

use crate::lifecycle::ManagerCleaning;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use alluvium_log::Log;
use alluvium_recovery::TopicPartition;
use parking_lot::Mutex;

use super::data_dir::DataDir;
use super::{DeferredLog, Shared};

/// The logs' sizes as they were last counted, and the logs that have changed since.
#[derive(Debug, Default)]
pub(super) struct Tally {
    changed: Arc<Changed>,
    /// Held while logs are counted, which does no I/O. Precedes the guards of the log maps.
    counts: Mutex<Counts>,
}

/// Logs add themselves under their own locks, so no lock is taken under this one.
type Changed = Mutex<BTreeSet<TopicPartition>>;

#[derive(Debug, Default)]
struct Counts {
    by_log: HashMap<TopicPartition, Counted>,
    total: Usage,
    /// The start of each tombstone hold, on the monotonic clock.
    holds: BTreeSet<(i64, TopicPartition)>,
    compacted: BTreeSet<TopicPartition>,
}

#[derive(Debug)]
struct Counted {
    /// The position of the log's directory in `log.dirs`.
    dir: usize,
    usage: Usage,
    held_since_ms: Option<i64>,
    is_compacted: bool,
}

/// The size of one log, or of all.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) segments: usize,
    pub(super) size_bytes: u64,
    pub(super) recovery_bytes: u64,
}

/// The values of the gauges that cover all logs.
pub(super) struct Totals {
    pub(super) usage: Usage,
    pub(super) longest_hold: Duration,
}

struct Watcher(Arc<Changed>, TopicPartition);

impl Wake for Watcher {
    fn wake(self: Arc<Self>) {
        self.0.lock().insert(self.1.clone());
    }
}

impl Tally {
    /// Has a partition counted again. Call this after adding, replacing or removing its log.
    pub(super) fn mark(&self, partition: &TopicPartition) {
        self.changed.lock().insert(partition.clone());
    }

    /// Counts a log that is not loaded, and so cannot change.
    pub(super) fn count_deferred(
        &self,
        partition: &TopicPartition,
        dir: &DataDir,
        log: &DeferredLog,
    ) {
        let usage =
            Usage { segments: log.segment_count, size_bytes: log.size_bytes, recovery_bytes: 0 };
        let counted = Counted { dir: dir.index, usage, held_since_ms: None, is_compacted: false };
        self.counts.lock().replace(partition, Some(counted));
    }
}

impl Counts {
    /// Returns the log's previous count.
    fn replace(&mut self, partition: &TopicPartition, new: Option<Counted>) -> Option<Counted> {
        let old = self.by_log.remove(partition);
        if let Some(Counted { usage, held_since_ms, .. }) = &old {
            self.compacted.remove(partition);
            self.total.segments -= usage.segments;
            self.total.size_bytes -= usage.size_bytes;
            self.total.recovery_bytes -= usage.recovery_bytes;
            held_since_ms.map(|since| self.holds.remove(&(since, partition.clone())));
        }
        if let Some(new) = new {
            self.total.segments += new.usage.segments;
            self.total.size_bytes += new.usage.size_bytes;
            self.total.recovery_bytes += new.usage.recovery_bytes;
            self.holds.extend(new.held_since_ms.map(|since| (since, partition.clone())));
            self.compacted.extend(new.is_compacted.then(|| partition.clone()));
            self.by_log.insert(partition.clone(), new);
        }
        old
    }
}

impl ManagerCleaning<'_> {
    /// Returns the [active](crate::lifecycle::ManagerHosting::active_partitions) partitions whose
    /// logs are compacted, sorted. Visits no other log, unless it has changed.
    #[must_use]
    pub fn compacted_partitions(self) -> Vec<TopicPartition> {
        self.manager.shared.count_changed_logs();
        let mut partitions: Vec<_> =
            self.manager.shared.tally.counts.lock().compacted.iter().cloned().collect();
        partitions.retain(|it| !self.manager.hosting().is_idle(it));
        partitions
    }
}

impl Shared {
    /// Returns the current values, in time linear in the logs that have changed.
    pub(super) fn totals(&self) -> Totals {
        self.count_changed_logs();
        let counts = self.tally.counts.lock();
        let held_ms = counts.holds.first().map(|it| self.clock.monotonic_ms().saturating_sub(it.0));
        let held_ms = held_ms.and_then(|it| it.try_into().ok()).unwrap_or(0);
        Totals { usage: counts.total, longest_hold: Duration::from_millis(held_ms) }
    }

    /// Counts the logs that have changed, and marks their directories' checkpoints as outdated.
    pub(super) fn count_changed_logs(&self) {
        let mut counts = self.tally.counts.lock();
        let changed = std::mem::take(&mut *self.tally.changed.lock());
        for partition in changed {
            let new = self.logs.get(&partition).map(|it| self.count(&partition, &it.log, &it.dir));
            let new_dir = new.as_ref().map(|it| it.dir);
            let old_dir = counts.replace(&partition, new).map(|it| it.dir);
            for index in old_dir.into_iter().chain(new_dir) {
                self.dirs[index].mark_offsets_changed();
            }
        }
    }

    fn count(&self, partition: &TopicPartition, log: &Log, dir: &DataDir) -> Counted {
        let watcher = || Watcher(Arc::clone(&self.tally.changed), partition.clone());
        // First, so that a concurrent change is either counted now or reported again.
        log.hosting().watch(|| Waker::from(Arc::new(watcher())));
        let usage = Usage {
            segments: log.segment_count(),
            size_bytes: log.size_bytes(),
            recovery_bytes: log.hosting().recovery_bytes(),
        };
        let since = |age_ms| self.clock.monotonic_ms().saturating_sub_unsigned(age_ms);
        let held_since_ms = log.hosting().tombstone_hold().map(|hold| since(hold.age_ms));
        let is_compacted = log.config().cleanup_policy().compacts();
        Counted { dir: dir.index, usage, held_since_ms, is_compacted }
    }
}
