//! Lets several rounds share one inspection of all logs.

use alluvium_recovery::TopicPartition;

/// The most inspections that a round pays for. With up to this many logs, no ranking is reused.
const LOGS_PER_ROUND: usize = 16;

/// The age at which a ranking expires. This is the default `log.cleaner.backoff.ms`, so a busy
/// cleaner notices an overdue log as soon as an idle one does.
const MAX_AGE_MS: i64 = 15_000;

/// The logs that were due when a thread last inspected all of its logs.
///
/// Each thread has its own. It is only a hint: the thread inspects a log again after claiming it.
#[derive(Debug, Default)]
pub(super) struct Ranking {
    /// The dirtiest log is last.
    due: Vec<TopicPartition>,
    /// The number of further rounds that may use it.
    rounds: usize,
    started: Moment,
}

/// The state on which the expiry of a ranking depends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    pub(super) monotonic_ms: i64,
    /// See `Shared::generation`.
    pub(super) generation: u64,
}

impl Ranking {
    /// Ranks the `due` logs by their dirty ratio. They were found among `inspected` logs.
    pub(super) fn new(
        mut due: Vec<(f64, TopicPartition)>,
        inspected: usize,
        started: Moment,
    ) -> Self {
        debug_assert!(due.len() <= inspected);
        due.sort_by(|a, b| a.0.total_cmp(&b.0).then_with(|| b.1.cmp(&a.1)));
        let due = due.into_iter().map(|(_, partition)| partition).collect();
        Self { due, rounds: inspected.saturating_sub(1) / LOGS_PER_ROUND, started }
    }

    /// Returns whether another round may use this ranking, and counts that round.
    pub(super) fn reuse(&mut self, now: Moment) -> bool {
        let Some(rounds) = self.rounds.checked_sub(1) else { return false };
        self.rounds = rounds;
        now.generation == self.started.generation
            && now.monotonic_ms.saturating_sub(self.started.monotonic_ms) < MAX_AGE_MS
    }

    /// Removes and returns the dirtiest log.
    pub(super) fn pop(&mut self) -> Option<TopicPartition> {
        self.due.pop()
    }
}
