//! Decides which logs of a log directory advance their resume points, and when.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use alluvium_tasks::parallel_map;

use super::{Backlog, MIN_BYTES};
use crate::tasks::Task;

/// The time without appends after which a burst has ended.
const QUIET: Duration = Duration::from_secs(5);
/// The time between two checks, and between two turns with small backlogs.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// From this backlog on, writing the data costs more than the syncs of a point.
const LARGE_BYTES: u64 = 4 << 20;
/// The most logs that one check examines, under a lock that an append takes to queue its log. This
/// many backlogs fill the default budget, so a longer queue is the exception.
const MAX_CHECKED_LOGS: usize = 1024;

/// The logs of one log directory that have a backlog.
#[derive(Default)]
pub(super) struct Pacer {
    /// The log that has waited longest for a check is first.
    logs: VecDeque<Queued>,
    /// The sum of their backlogs, as last seen.
    bytes: u64,
    /// The lowest budget since the queue was last empty.
    budget_bytes: Option<u64>,
}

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
    bytes: u64,
    /// The backlog and the time when the log was last seen in a burst.
    busy: (u64, Instant),
}

impl Pacer {
    /// Queues a log, which is not due before `delay`.
    pub(super) fn add(&mut self, backlog: &Arc<Backlog>, work: Work, delay: Duration) {
        let others = self.budget_bytes.filter(|_| !self.is_empty());
        self.budget_bytes = others.into_iter().chain(backlog.budget_bytes).min();
        self.push(Queued { not_before: Instant::now() + delay, ..Queued::new(backlog, work) });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    /// Removes the next logs that are due, and those that no longer have a backlog.
    pub(super) fn take_turn(&mut self, now: Instant) -> Option<Turn> {
        let mut checked: Vec<_> =
            self.logs.drain(..self.logs.len().min(MAX_CHECKED_LOGS)).collect();
        self.bytes -= checked.iter().map(|it| it.bytes).sum::<u64>();
        debug_assert!(self.bytes == 0 || !self.is_empty(), "{} bytes of no log", self.bytes);
        // These are closed, have got a point in another way, or are no longer worth one.
        let mut due: Vec<_> = checked.extract_if(.., |it| it.refresh(now) < MIN_BYTES).collect();
        let mut indexes = next(&checked, self.bytes, self.budget_bytes.unwrap_or(u64::MAX), now);
        indexes.sort_unstable();
        due.extend(indexes.into_iter().rev().map(|index| checked.swap_remove(index)));
        for log in checked {
            self.push(log);
        }
        (!due.is_empty()).then_some(Turn(due))
    }

    fn push(&mut self, log: Queued) {
        self.bytes += log.bytes;
        self.logs.push_back(log);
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
/// `other_bytes` is the backlog of the directory's other logs.
fn next(logs: &[Queued], other_bytes: u64, budget: u64, now: Instant) -> Vec<usize> {
    // The other half is for the appends that arrive while points advance.
    let is_tight = other_bytes + logs.iter().map(|it| it.bytes).sum::<u64>() > budget / 2;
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
        let bytes = backlog.bytes();
        Self {
            backlog: Arc::downgrade(backlog),
            work,
            not_before: Instant::now(),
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
        assert_eq!(next(&logs, 0, 100 << 20, Instant::now() + QUIET), [3, 2, 1][..turn]);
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
        assert_eq!(next(&logs, 0, 100 << 20, now), due.as_slice(), "{appended:?}");
    }
}

#[test]
fn a_check_examines_part_of_a_long_queue_and_counts_all_of_it_against_the_budget() {
    let count = 3 * MAX_CHECKED_LOGS;
    // Only the whole queue exceeds half of this.
    let budget = Some(2 * MIN_BYTES * (count as u64 - 1));
    let backlogs: Vec<_> = (0..count).map(|_| Backlog::new(budget, MIN_BYTES)).collect();
    let (mut pacer, now) = (Pacer::default(), Instant::now());
    for backlog in &backlogs {
        pacer.add(backlog, Work::of(|| {}), Duration::ZERO);
        backlog.add(1);
    }
    // No log is quiet at this time, because each has grown.
    let now = now + 100 * QUIET;
    assert_eq!(pacer.take_turn(now).unwrap().0.len(), 3);
    let unchecked = |pacer: &Pacer| pacer.logs.iter().filter(|it| it.bytes == MIN_BYTES).count();
    assert_eq!(unchecked(&pacer), count - MAX_CHECKED_LOGS);
    assert!(pacer.take_turn(now).is_none() && pacer.take_turn(now).is_none());
    assert_eq!(unchecked(&pacer), 0);
}
