//! Decides which log of a log directory advances its resume point, and when.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::{Backlog, MIN_BYTES};
use crate::Task;

/// The time without appends after which a burst has ended.
const QUIET: Duration = Duration::from_secs(5);
/// The time between two checks, and between the points of two logs with small backlogs.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// From this backlog on, writing the data costs more than the syncs of a point.
const LARGE_BYTES: u64 = 4 << 20;

/// The logs of one log directory that have a backlog.
#[derive(Default)]
pub(super) struct Pacer(Vec<Queued>);

/// The logs that a pacer has found due at one check.
pub(super) struct Turn(Vec<Queued>);

struct Queued {
    backlog: Weak<Backlog>,
    advance: Task,
    not_before: Instant,
    budget_bytes: u64,
    bytes: u64,
    /// The backlog and the time when the log was last seen in a burst.
    busy: (u64, Instant),
}

impl Pacer {
    /// Queues a log, which is not due before `delay`.
    pub(super) fn add(&mut self, backlog: &Arc<Backlog>, advance: Task, delay: Duration) {
        self.0.push(Queued { not_before: Instant::now() + delay, ..Queued::new(backlog, advance) });
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the next log that is due, and those that no longer have a backlog.
    pub(super) fn take_turn(&mut self, now: Instant) -> Option<Turn> {
        // These are closed, or have got a point in another way.
        let mut due: Vec<_> = self.0.extract_if(.., |it| it.refresh(now) < MIN_BYTES).collect();
        due.extend(next(&self.0, now).map(|index| self.0.swap_remove(index)));
        (!due.is_empty()).then_some(Turn(due))
    }
}

impl Turn {
    /// Advances the points, and returns the time until the directory's next turn.
    pub(super) fn run(&mut self) -> Duration {
        let cleared = self.0.drain(..).map(|Queued { backlog, advance, bytes, .. }| {
            advance.run();
            bytes.saturating_sub(backlog.upgrade().map_or(0, |it| it.bytes()))
        });
        if cleared.max() < Some(LARGE_BYTES) { PAUSE } else { Duration::ZERO }
    }
}

/// Returns the log with the largest backlog among those that are due.
fn next(logs: &[Queued], now: Instant) -> Option<usize> {
    let budget = logs.iter().map(|it| it.budget_bytes).min()?;
    // The other half is for the appends that arrive while points advance.
    let is_tight = logs.iter().map(|it| it.bytes).sum::<u64>() > budget / 2;
    let due = logs.iter().enumerate().filter(|(_, it)| is_tight || now - it.busy.1 >= QUIET);
    due.filter(|(_, it)| it.not_before <= now)
        .max_by_key(|(_, it)| it.bytes)
        .map(|(index, _)| index)
}

impl Queued {
    fn new(backlog: &Arc<Backlog>, advance: Task) -> Self {
        let (bytes, budget_bytes) = (backlog.bytes(), backlog.budget_bytes.unwrap_or(u64::MAX));
        Self {
            backlog: Arc::downgrade(backlog),
            advance,
            not_before: Instant::now(),
            budget_bytes,
            bytes,
            busy: (bytes, Instant::now()),
        }
    }

    /// Reads and returns the backlog.
    fn refresh(&mut self, now: Instant) -> u64 {
        self.bytes = self.backlog.upgrade().map_or(0, |it| it.bytes());
        // A trickle of appends does not prolong a large burst.
        let trickle = if self.bytes >= LARGE_BYTES { self.bytes / 16 } else { 0 };
        if self.bytes.abs_diff(self.busy.0) > trickle {
            self.busy = (self.bytes, now);
        }
        self.bytes
    }
}

#[test]
fn a_log_is_due_after_its_burst_or_at_half_the_budget() {
    const MIB: usize = 1 << 20;
    let backlogs = [1, 32].map(|mib| Backlog::new(Some(100 << 20), mib << 20));
    let mut logs = backlogs.each_ref().map(|it| Queued::new(it, Task::new("test", || {})));
    let mut now = Instant::now();
    for (appended, due) in [
        ([1, 4 * MIB], None),
        ([1, MIB], Some(1)),
        ([0, 4 * MIB], Some(0)),
        ([1, 9 * MIB], Some(1)),
    ] {
        now += QUIET;
        for ((log, backlog), bytes) in logs.iter_mut().zip(&backlogs).zip(appended) {
            backlog.add(bytes);
            log.refresh(now);
        }
        assert_eq!(next(&logs, now), due, "{appended:?}");
    }
}
