//! The interface through which the log manager pauses compaction.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};

use alluvium_record_format::Offset;
use alluvium_recovery::TopicPartition;
use parking_lot::Mutex;

/// Pauses compaction of a log while the log manager truncates, deletes or moves it.
///
/// A cleaner implements this trait. The default is [`NoCleaner`]. Methods are called without any of
/// the log's locks held, and may block until a running compaction stops. The log manager updates
/// the cleaner checkpoint itself, whether or not there is a cleaner.
///
/// Source: `LogCleaner.abortAndPauseCleaning` and related methods in Kafka.
pub trait CleaningGate: fmt::Debug + Send + Sync {
    /// Prevents compaction of the log from starting until [`resume`](Self::resume) is called.
    fn pause(&self, partition: &TopicPartition);

    /// Like [`pause`](Self::pause), but also cancels a running compaction and waits for it to stop.
    fn abort_and_pause(&self, partition: &TopicPartition);

    /// Undoes one call to [`pause`](Self::pause) or [`abort_and_pause`](Self::abort_and_pause).
    fn resume(&self, partition: &TopicPartition);

    /// Reports that the log's cleaner checkpoint is now at most `to`, or was removed if `to` is
    /// `None`. The checkpoint file has already been updated.
    ///
    /// Source: `LogCleaner.maybeTruncateCheckpoint` in Kafka, which also writes the file.
    fn checkpoint_moved(&self, partition: &TopicPartition, to: Option<Offset>) {
        let _ = (partition, to); // most cleaners read the checkpoint on each run
    }
}

/// A [`CleaningGate`] that does nothing, for a log manager without a cleaner.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct NoCleaner;

impl CleaningGate for NoCleaner {
    fn pause(&self, _partition: &TopicPartition) {}

    fn abort_and_pause(&self, _partition: &TopicPartition) {}

    fn resume(&self, _partition: &TopicPartition) {}
}

/// The gate that a manager was started with, and those of the cleaners that were created later.
#[derive(Debug)]
pub(crate) struct Gates {
    first: Arc<dyn CleaningGate>,
    state: Mutex<Added>,
}

#[derive(Debug, Default)]
struct Added {
    gates: Vec<Weak<dyn CleaningGate>>,
    /// The number of pauses in effect for each log.
    pauses: HashMap<TopicPartition, usize>,
}

impl Gates {
    pub(crate) fn new(first: Arc<dyn CleaningGate>) -> Self {
        Self { first, state: Mutex::default() }
    }

    pub(crate) fn add(&self, gate: &Arc<dyn CleaningGate>) {
        let Added { gates, pauses } = &mut *self.state.lock();
        gates.retain(|it| it.strong_count() > 0);
        let weak = Arc::downgrade(gate);
        if !Arc::ptr_eq(gate, &self.first) && !gates.iter().any(|it| it.ptr_eq(&weak)) {
            for (partition, count) in pauses {
                (0..*count).for_each(|_| gate.pause(partition));
            }
            gates.push(weak);
        }
    }

    pub(crate) fn checkpoint_moved(&self, partition: &TopicPartition, to: Option<Offset>) {
        self.all(|_| ()).for_each(|gate| gate.checkpoint_moved(partition, to));
    }

    fn abort_and_pause(&self, partition: &TopicPartition) {
        let count = |it: &mut Added| *it.pauses.entry(partition.clone()).or_default() += 1;
        self.all(count).for_each(|gate| gate.abort_and_pause(partition));
    }

    fn resume(&self, partition: &TopicPartition) {
        let count = |it: &mut Added| {
            if let Some((partition, count @ 2..)) = it.pauses.remove_entry(partition) {
                it.pauses.insert(partition, count - 1);
            }
        };
        self.all(count).for_each(|gate| gate.resume(partition));
    }

    /// Returns the gates as of `change`, without holding the lock.
    fn all(&self, change: impl FnOnce(&mut Added)) -> impl Iterator<Item = Arc<dyn CleaningGate>> {
        let mut state = self.state.lock();
        change(&mut state);
        let added: Vec<_> = state.gates.iter().filter_map(Weak::upgrade).collect();
        std::iter::once(Arc::clone(&self.first)).chain(added)
    }
}

/// A guard that pauses compaction of a log until it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct CleanerPause {
    gate: Arc<Gates>,
    partition: TopicPartition,
}

impl CleanerPause {
    /// Cancels any running compaction and prevents new ones.
    pub(crate) fn new(gate: &Arc<Gates>, partition: &TopicPartition) -> Self {
        gate.abort_and_pause(partition);
        Self { gate: Arc::clone(gate), partition: partition.clone() }
    }

    /// Reports the new upper bound of the cleaner checkpoint.
    pub(crate) fn checkpoint_moved(&self, to: Option<Offset>) {
        self.gate.checkpoint_moved(&self.partition, to);
    }
}

impl Drop for CleanerPause {
    fn drop(&mut self) {
        self.gate.resume(&self.partition);
    }
}
