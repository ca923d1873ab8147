//! Decides which log of a log directory advances its resume point, and when.
//!
//! A directory has one thread while any of its logs has a backlog. The log's `Background` is not
//! used: it may run inline in an append, and writeback would delay its `flush.ms` timers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Backlog, MIN_BYTES};
use crate::Task;

/// The time without appends after which a burst has ended.
const QUIET: Duration = Duration::from_secs(5);
/// The time between two checks, and between the points of two logs with small backlogs.
const PAUSE: Duration = Duration::from_millis(100);
/// From this backlog on, writing the data costs more than the syncs of a point.
const LARGE_BYTES: u64 = 4 << 20;

/// The logs that each directory's thread has yet to pick up.
static ARRIVALS: Mutex<BTreeMap<PathBuf, Vec<Queued>>> = Mutex::new(BTreeMap::new());

struct Queued {
    backlog: Weak<Backlog>,
    advance: Task,
    not_before: Instant,
    budget_bytes: u64,
    bytes: u64,
    /// The backlog and the time when the log was last seen in a burst.
    busy: (u64, Instant),
}

/// Queues a log, which is not due before `delay`. Returns `false` if no thread can be started.
pub(super) fn add(dir: &Path, backlog: &Arc<Backlog>, advance: Task, delay: Duration) -> bool {
    let mut arrivals = ARRIVALS.lock();
    if !arrivals.contains_key(dir) {
        let (dir, thread) = (dir.to_owned(), thread::Builder::new().name("log-resume".into()));
        if thread.spawn(move || run(&dir)).is_err() {
            return false;
        }
    }
    arrivals
        .entry(dir.into())
        .or_default()
        .push(Queued { not_before: Instant::now() + delay, ..Queued::new(backlog, advance) });
    true
}

fn run(dir: &Path) {
    let mut logs = Vec::new();
    loop {
        let mut arrivals = ARRIVALS.lock();
        logs.append(arrivals.entry(dir.into()).or_default());
        if logs.is_empty() {
            arrivals.remove(dir);
            return;
        }
        drop(arrivals);
        let now = Instant::now();
        // These are closed, or have got a point in another way. Their tasks do no I/O.
        logs.extract_if(.., |it| it.refresh(now) < MIN_BYTES).for_each(|it| it.advance.run());
        let mut cleared = 0;
        if let Some(index) = next(&logs, now) {
            let Queued { backlog, advance, bytes, .. } = logs.swap_remove(index);
            advance.run();
            cleared = bytes.saturating_sub(backlog.upgrade().map_or(0, |it| it.bytes()));
        }
        if cleared < LARGE_BYTES {
            thread::sleep(PAUSE);
        }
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
