//! Pauses compaction of logs that are being truncated, moved or deleted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_log_manager::lifecycle::CleaningGate;
use alluvium_recovery::TopicPartition;
use parking_lot::{Condvar, Mutex};

/// Tracks which logs are being compacted and which are paused.
///
/// Create the gate first, then pass it to both the [`LogManager`](alluvium_log_manager::LogManager)
/// and the [`LogCleaner`](super::LogCleaner), as the example on `LogCleaner` shows. The log manager
/// uses it to pause compaction while it truncates, moves or deletes a log.
///
/// Source: `LogCleanerManager` in Kafka.
#[derive(Debug)]
#[doc(alias = "LogCleanerManager")]
pub struct CleanerGate {
    states: Mutex<HashMap<TopicPartition, State>>,
    changed: Condvar,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// Whether the cleaner is compacting the log or applying retention to it.
    busy: bool,
    /// Whether that work has been asked to stop.
    abort: bool,
    /// Number of outstanding pauses.
    pauses: usize,
}

impl CleanerGate {
    /// Creates a gate to share between one log manager and one cleaner.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self { states: Mutex::default(), changed: Condvar::new() })
    }

    /// Returns `true` if compaction of `partition` is paused.
    #[must_use]
    pub fn is_paused(&self, partition: &TopicPartition) -> bool {
        self.states.lock().get(partition).is_some_and(|state| state.pauses > 0)
    }

    /// Returns the partitions that the cleaner is working on.
    #[must_use]
    pub fn in_progress(&self) -> Vec<TopicPartition> {
        let states = self.states.lock();
        states.iter().filter(|(_, state)| state.busy).map(|(name, _)| name.clone()).collect()
    }

    /// Claims a log for exclusive work. Returns `None` if it is already claimed or is paused.
    pub(super) fn begin<'a>(&'a self, partition: &'a TopicPartition) -> Option<Claim<'a>> {
        let mut states = self.states.lock();
        let state = states.entry(partition.clone()).or_default();
        if state.busy || state.pauses > 0 {
            return None;
        }
        state.busy = true;
        Some(Claim { gate: self, partition })
    }

    /// Returns `true` if the log is neither claimed nor paused.
    pub(super) fn is_free(&self, partition: &TopicPartition) -> bool {
        self.states.lock().get(partition).is_none_or(|state| !state.busy && state.pauses == 0)
    }

    /// Requests cancellation of all work in progress.
    pub(super) fn abort_all(&self) {
        for state in self.states.lock().values_mut() {
            state.abort |= state.busy;
        }
        self.changed.notify_all();
    }

    fn pause_one(&self, partition: &TopicPartition, abort: bool) {
        let mut states = self.states.lock();
        let state = states.entry(partition.clone()).or_default();
        state.pauses += 1;
        state.abort |= abort && state.busy;
        self.changed.notify_all();
        while abort && states.get(partition).is_some_and(|state| state.busy) {
            self.changed.wait(&mut states);
        }
    }
}

impl CleaningGate for CleanerGate {
    fn pause(&self, partition: &TopicPartition) {
        self.pause_one(partition, false);
    }

    fn abort_and_pause(&self, partition: &TopicPartition) {
        self.pause_one(partition, true);
    }

    fn resume(&self, partition: &TopicPartition) {
        let mut states = self.states.lock();
        if let Some(state) = states.get_mut(partition) {
            state.pauses = state.pauses.saturating_sub(1);
            if state.pauses == 0 && !state.busy {
                states.remove(partition);
            }
        }
    }
}

/// An exclusive claim on a log, released on drop.
#[derive(Debug)]
#[must_use]
pub(super) struct Claim<'a> {
    gate: &'a CleanerGate,
    partition: &'a TopicPartition,
}

impl Claim<'_> {
    /// Returns `true` if cancellation was requested.
    pub(super) fn must_stop(&self) -> bool {
        self.gate.states.lock().get(self.partition).is_some_and(|state| state.abort)
    }

    /// Sleeps for `time` or until cancelled. Returns `true` if cancelled.
    pub(super) fn wait(&self, time: Duration) -> bool {
        let Some(until) = Instant::now().checked_add(time) else { return self.must_stop() };
        let mut states = self.gate.states.lock();
        while !states.get(self.partition).is_some_and(|state| state.abort) {
            if self.gate.changed.wait_until(&mut states, until).timed_out() {
                return false;
            }
        }
        true
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut states = self.gate.states.lock();
        if let Some(state) = states.get_mut(self.partition) {
            (state.busy, state.abort) = (false, false);
            if state.pauses == 0 {
                states.remove(self.partition);
            }
        }
        self.gate.changed.notify_all();
    }
}
