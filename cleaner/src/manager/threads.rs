//! The background cleaner threads.

use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::ranking::Ranking;
use super::{Shared, metrics};

/// A resizable pool of cleaner threads, numbered from 1. Each serves one log directory.
pub(super) struct ThreadPool {
    shared: Arc<Shared>,
    control: Arc<Control>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct Control {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The target thread count, or `None` while the pool is stopped.
    wanted: Option<usize>,
    /// The numbers of the running threads. A thread removes itself in the same critical section in
    /// which it decides to exit, so a later `resize` knows to spawn a replacement.
    alive: BTreeSet<usize>,
    /// A generation counter, incremented by each `wake`.
    woken: u64,
    /// Number of [`PausedThreads`] guards.
    pauses: usize,
    /// Number of threads that are in a round.
    working: usize,
}

/// Keeps the threads of a [`LogCleaner`](crate::LogCleaner) idle until it is dropped.
#[derive(Debug)]
#[must_use = "the threads resume when the guard is dropped"]
pub struct PausedThreads<'a>(&'a Control);

impl Drop for PausedThreads<'_> {
    fn drop(&mut self) {
        self.0.state.lock().pauses -= 1;
        self.0.changed.notify_all();
    }
}

/// Rejects a thread count that would exhaust the process's memory or threads.
pub(super) fn check_count(threads: usize) -> io::Result<()> {
    const MAX_THREADS: usize = 4096;
    if threads <= MAX_THREADS {
        return Ok(());
    }
    let message = format!("cannot start {threads} cleaner threads; the maximum is {MAX_THREADS}");
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

impl ThreadPool {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, control: Arc::default(), threads: Mutex::default() }
    }

    pub(super) fn is_started(&self) -> bool {
        self.control.state.lock().wanted.is_some()
    }

    /// Sets the thread count of each log directory. Surplus threads exit after their current log.
    pub(super) fn resize(&self, wanted: usize) -> io::Result<()> {
        check_count(wanted)?;
        let wanted = wanted * self.shared.dirs.len();
        let mut threads = self.threads.lock();
        let missing: Vec<usize> = {
            let mut state = self.control.state.lock();
            state.wanted = Some(wanted);
            (1..=wanted).filter(|number| !state.alive.contains(number)).collect()
        };
        self.wake();
        threads.retain(|thread| !thread.is_finished());
        for number in missing {
            threads.push(self.spawn(number)?);
        }
        Ok(())
    }

    /// Cancels the rounds in progress, and waits until every thread is idle.
    pub(super) fn pause(&self) -> PausedThreads<'_> {
        let mut state = self.control.state.lock();
        state.pauses += 1;
        while state.working > 0 {
            // Cancel repeatedly: a thread may claim a log just after a cancellation.
            self.shared.gate.abort_all();
            self.control.changed.wait_for(&mut state, Duration::from_millis(1));
        }
        PausedThreads(&self.control)
    }

    pub(super) fn stop(&self) {
        let mut threads = self.threads.lock();
        self.control.state.lock().wanted = None;
        self.wake();
        while threads.iter().any(|thread| !thread.is_finished()) {
            // Cancel repeatedly: a thread may claim a log just after a cancellation.
            self.shared.gate.abort_all();
            let mut state = self.control.state.lock();
            if !state.alive.is_empty() {
                self.control.changed.wait_for(&mut state, Duration::from_millis(1));
            }
        }
        for thread in threads.drain(..) {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
        self.shared.gate.abort_all();
    }

    /// Wakes idle threads to check for work.
    pub(super) fn wake(&self) {
        self.control.state.lock().woken += 1;
        self.control.changed.notify_all();
    }

    /// Returns the number of configured threads that are not running.
    pub(super) fn dead(&self) -> usize {
        let state = self.control.state.lock();
        state.wanted.map_or(0, |wanted| wanted.saturating_sub(state.alive.len()))
    }

    fn spawn(&self, number: usize) -> io::Result<JoinHandle<()>> {
        let (shared, control) = (Arc::clone(&self.shared), Arc::clone(&self.control));
        let name = format!("log-cleaner-{number}");
        control.state.lock().alive.insert(number);
        let spawned =
            thread::Builder::new().name(name).spawn(move || control.work(&shared, number));
        if spawned.is_err() {
            self.control.state.lock().alive.remove(&number);
        }
        spawned
    }
}

impl Control {
    fn work(&self, shared: &Shared, number: usize) {
        let mut ranking = Ranking::default();
        while let Some(seen) = self.next_round(number) {
            // Keep the thread alive after a panic outside the per-log work.
            let round = catch_unwind(AssertUnwindSafe(|| shared.round(number, &mut ranking)));
            self.state.lock().working -= 1;
            if round.is_ok_and(|round| !round.is_idle()) {
                continue;
            }
            self.sleep(seen, Duration::from_millis(shared.config.read().backoff_ms));
        }
        self.changed.notify_all();
    }

    /// Waits while the pool is paused. Then returns the wake generation, or deregisters a surplus
    /// thread and returns `None`.
    fn next_round(&self, number: usize) -> Option<u64> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |it| it.pauses > 0 && Some(number) <= it.wanted);
        let wanted = state.wanted.unwrap_or(0);
        metrics::dead(wanted.saturating_sub(state.alive.len()));
        if number > wanted {
            state.alive.remove(&number);
            return None;
        }
        state.working += 1;
        Some(state.woken)
    }

    fn sleep(&self, seen: u64, time: Duration) {
        let until = Instant::now().checked_add(time);
        let mut state = self.state.lock();
        while state.woken == seen {
            let Some(until) = until else {
                self.changed.wait(&mut state);
                continue;
            };
            if self.changed.wait_until(&mut state, until).timed_out() {
                return;
            }
        }
    }
}
