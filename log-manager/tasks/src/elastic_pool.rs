//! A bounded thread pool for blocking work that a caller is waiting for.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use std::{fmt, thread};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// How long a thread waits for work before it exits.
const KEEP_ALIVE: Duration = Duration::from_millis(100);

type Job = Box<dyn FnMut() -> ControlFlow<()> + Send>;

/// A thread pool for a `static`. It starts a thread only when all others are busy, and keeps none
/// while it is idle.
///
/// # Examples
///
/// ```
/// use std::ops::ControlFlow;
///
/// use alluvium_tasks::ElasticPool;
///
/// static POOL: ElasticPool = ElasticPool::new("example", 4);
/// let (sender, receiver) = std::sync::mpsc::channel();
/// POOL.run(move || ControlFlow::Break(sender.send("done").unwrap()));
/// assert_eq!(receiver.recv(), Ok("done"));
/// ```
pub struct ElasticPool {
    name: &'static str,
    max_threads: usize,
    state: Mutex<State>,
    has_work: Condvar,
}

struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The number of threads that are running a job.
    busy: usize,
}

impl ElasticPool {
    /// Creates a pool of at most `max_threads` threads, each called `name`.
    #[must_use]
    pub const fn new(name: &'static str, max_threads: usize) -> Self {
        let state = Mutex::new(State { jobs: VecDeque::new(), threads: 0, busy: 0 });
        Self { name, max_threads, state, has_work: Condvar::new() }
    }

    /// Calls `job` until it returns `Break` or panics. Waiting jobs take turns between the calls.
    ///
    /// While the pool has no thread and cannot start one, the job runs on the calling thread.
    pub fn run(&'static self, mut job: impl FnMut() -> ControlFlow<()> + Send + 'static) {
        loop {
            let mut state = self.state.lock();
            if state.threads < self.max_threads.min(state.busy + state.jobs.len() + 1) {
                let spawned = thread::Builder::new().name(self.name.into()).spawn(|| self.work());
                state.threads += usize::from(spawned.is_ok());
            }
            if state.threads > 0 {
                state.jobs.push_back(Box::new(job));
                self.has_work.notify_one();
                return;
            }
            drop(state);
            if job().is_break() {
                return;
            }
        }
    }

    fn work(&self) {
        let mut state = self.state.lock();
        loop {
            self.has_work.wait_while_for(&mut state, |it| it.jobs.is_empty(), KEEP_ALIVE);
            let Some(mut job) = state.jobs.pop_front() else { break };
            state.busy += 1;
            let step = AssertUnwindSafe(move || job().is_continue().then_some(job));
            // The panic hook has already reported any panic.
            let unfinished = MutexGuard::unlocked(&mut state, || catch_unwind(step).ok().flatten());
            state.busy -= 1;
            state.jobs.extend(unfinished);
        }
        state.threads -= 1;
    }
}

impl fmt::Debug for ElasticPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ElasticPool").field("name", &self.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn blocked_jobs_start_threads_up_to_the_limit_and_idle_threads_exit() {
        static POOL: ElasticPool = ElasticPool::new("test", 3);
        static GATE: Mutex<()> = Mutex::new(());
        let (gate, (started, starts)) = (GATE.lock(), channel());
        for started in vec![started; 5000] {
            POOL.run(move || {
                started.send(()).unwrap();
                drop(GATE.lock());
                ControlFlow::Break(())
            });
        }
        assert_eq!(starts.iter().take(3).count(), 3);
        assert_eq!(POOL.state.lock().threads, 3);
        drop(gate);
        assert_eq!(starts.iter().count(), 4997);
        while POOL.state.lock().threads > 0 {
            thread::sleep(KEEP_ALIVE);
        }
    }

    #[test]
    fn neither_a_panic_nor_a_repeating_job_starves_the_next() {
        static POOL: ElasticPool = ElasticPool::new("test", 1);
        let ((stop, stopped), (done, finished)) = (channel(), channel());
        POOL.run(|| panic!("in a job"));
        POOL.run(move || {
            let sent = stopped.try_recv().map(|()| done.send(()).unwrap());
            sent.map_or(ControlFlow::Continue(()), ControlFlow::Break)
        });
        POOL.run(move || stop.send(()).map(ControlFlow::Break).unwrap());
        finished.recv().unwrap();
    }

    #[test]
    fn the_caller_runs_the_job_if_no_thread_starts() {
        static POOL: ElasticPool = ElasticPool::new("test", 0);
        let (sender, receiver) = channel();
        POOL.run(move || sender.send(thread::current().id()).map(ControlFlow::Break).unwrap());
        assert_eq!(receiver.try_recv(), Ok(thread::current().id()));
    }
}
