//! A bounded thread pool for blocking work that a caller is waiting for.

use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::pool::Pool;

/// How long a thread waits for work before it exits.
const KEEP_ALIVE: Duration = Duration::from_millis(100);

/// A thread pool for a `static`. It starts a thread only when all others are busy, and keeps none
/// while it is idle. For work that can wait for a disk, use [`Disk`](crate::Disk).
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
    pool: OnceLock<Arc<Pool>>,
}

impl ElasticPool {
    /// Creates a pool of at most `max_threads` threads, each called `name`.
    #[must_use]
    pub const fn new(name: &'static str, max_threads: usize) -> Self {
        Self { name, max_threads, pool: OnceLock::new() }
    }

    /// Calls `job` until it returns `Break` or panics. Waiting jobs take turns between the calls.
    ///
    /// While the pool has no thread and cannot start one, the job runs on the calling thread.
    pub fn run(&'static self, job: impl FnMut() -> ControlFlow<()> + Send + 'static) {
        self.pool().submit(None, Box::new(job));
    }

    fn pool(&self) -> &Arc<Pool> {
        self.pool.get_or_init(|| Pool::new(self.name, self.max_threads, KEEP_ALIVE))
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
    use std::thread;

    use parking_lot::Mutex;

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
        assert_eq!(POOL.pool().threads(), 3);
        drop(gate);
        assert_eq!(starts.iter().count(), 4997);
        while POOL.pool().threads() > 0 {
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
