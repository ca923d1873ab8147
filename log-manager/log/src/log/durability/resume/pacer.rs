//! Decides which logs of a log directory advance their resume points, and when.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use alluvium_tasks::parallel_map;

use super::{Backlog, MIN_BYTES};
use crate::Task;

/// The time without appends after which a burst has ended.
const QUIET: Duration = Duration::from_secs(5);
/// The time between two checks, and between two turns with small backlogs.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// From this backlog on, writing the data costs more than the syncs of a point.
const LARGE_BYTES: u64 = 4 << 20;

/// The logs of one log directory that have a backlog.
#[derive(Default)]
pub(super) struct Pacer(Vec<Queued>);

/// The logs that a pacer has found due at one check.
pub(super) struct Turn(Vec<Queued>);

/// The steps that advance one log's point.
pub(super) struct Work {
    pub(super) write_back: Task,
    pub(super) advance: Task,
    /// The number of logs that may sync concurrently.
    pub(super) max_threads: usize,
}

struct Queued {
    backlog: Weak<Backlog>,
    work: Work,
    not_before: Instant,
    budget_bytes: u64,
    bytes: u64,
    /// The backlog and the time when the log was last seen in a burst.
    busy: (u64, Instant),
}

impl Pacer {
    /// Queues a log, which is not due before `delay`.
    pub(super) fn add(&mut self, backlog: &Arc<Backlog>, work: Work, delay: Duration) {
        self.0.push(Queued { not_before: Instant::now() + delay, ..Queued::new(backlog, work) });
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the next logs that are due, and those that no longer have a backlog.
    pub(super) fn take_turn(&mut self, now: Instant) -> Option<Turn> {
        // These are closed, or have got a point in another way.
        let mut due: Vec<_> = self.0.extract_if(.., |it| it.refresh(now) < MIN_BYTES).collect();
        let mut indexes = next(&self.0, now);
        indexes.sort_unstable();
        due.extend(indexes.into_iter().rev().map(|index| self.0.swap_remove(index)));
        (!due.is_empty()).then_some(Turn(due))
    }
}

impl Turn {
    /// Advances the points, and returns the time until the directory's next turn.
    pub(super) fn run(&mut self) -> Duration {
        let (mut advances, mut backlogs, mut threads) = (Vec::new(), Vec::new(), 0);
        // One after another, so that the disk writes each backlog in one run.
        for Queued { backlog, work, bytes, .. } in self.0.drain(..) {
            if bytes >= MIN_BYTES {
                work.write_back.run();
                threads += 1;
            }
            advances.push(work.advance);
            backlogs.push((backlog, bytes));
        }
        parallel_map(advances, threads, Task::run);
        let cleared = backlogs.iter().map(|(backlog, bytes)| {
            bytes.saturating_sub(backlog.upgrade().map_or(0, |it| it.bytes()))
        });
        if cleared.sum::<u64>() < LARGE_BYTES { PAUSE } else { Duration::ZERO }
    }
}

/// Returns the due logs with the largest backlogs, as many as should share their syncs.
fn next(logs: &[Queued], now: Instant) -> Vec<usize> {
    let budget = logs.iter().map(|it| it.budget_bytes).min().unwrap_or(0);
    // The other half is for the appends that arrive while points advance.
    let is_tight = logs.iter().map(|it| it.bytes).sum::<u64>() > budget / 2;
    let is_due = |it: &Queued| it.not_before <= now && (is_tight || now - it.busy.1 >= QUIET);
    let mut due: Vec<_> = (0..logs.len()).filter(|it| is_due(&logs[*it])).collect();
    due.sort_by_key(|it| Reverse(logs[*it].bytes));
    let Some(largest) = due.first().map(|it| &logs[*it]) else { return due };
    let mut taken = 0;
    due.truncate(largest.work.max_threads);
    // No point advances before all are written back, and a small backlog costs as many seeks.
    due.retain(|it| {
        let has_room = taken <= budget / 4;
        taken += logs[*it].bytes;
        has_room && logs[*it].bytes >= largest.bytes / 4
    });
    due
}

impl Queued {
    fn new(backlog: &Arc<Backlog>, work: Work) -> Self {
        let (bytes, budget_bytes) = (backlog.bytes(), backlog.budget_bytes.unwrap_or(u64::MAX));
        Self {
            backlog: Arc::downgrade(backlog),
            work,
            not_before: Instant::now(),
            budget_bytes,
            bytes,
            busy: (bytes, Instant::now()),
        }
    }

    /// Reads and returns the backlog, or 0 if it is not worth a point.
    fn refresh(&mut self, now: Instant) -> u64 {
        let backlog = self.backlog.upgrade().filter(|it| it.exceeds(MIN_BYTES));
        self.bytes = backlog.map_or(0, |it| it.bytes());
        // A trickle of appends does not prolong a large burst.
        let trickle = if self.bytes >= LARGE_BYTES { self.bytes / 16 } else { 0 };
        if self.bytes.abs_diff(self.busy.0) > trickle {
            self.busy = (self.bytes, now);
        }
        self.bytes
    }
}

#[cfg(test)]
impl Work {
    pub(super) fn of(advance: impl FnOnce() + Send + 'static) -> Self {
        let write_back = Task::new("test", || {});
        Self { write_back, advance: Task::new("test", advance), max_threads: 3 }
    }
}

#[test]
fn a_turn_is_limited_by_its_threads_and_bytes_and_omits_small_backlogs() {
    for (sizes, turn) in [([5, 6, 7, 8], 3), ([17, 18, 19, 20], 2), ([1, 2, 3, 20], 1)] {
        let backlogs = sizes.map(|mib| Backlog::new(Some(100 << 20), mib << 20));
        let logs = backlogs.each_ref().map(|it| Queued::new(it, Work::of(|| {})));
        assert_eq!(next(&logs, Instant::now() + QUIET), [3, 2, 1][..turn]);
    }
}

#[test]
fn a_log_is_due_after_its_burst_or_at_half_the_budget() {
    const MIB: usize = 1 << 20;
    let backlogs = [1, 32].map(|mib| Backlog::new(Some(100 << 20), mib << 20));
    let mut logs = backlogs.each_ref().map(|it| Queued::new(it, Work::of(|| {})));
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
        assert_eq!(next(&logs, now), due.as_slice(), "{appended:?}");
    }
}
