//! Persistent worker threads, which keep thread creation out of the measurements.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, mpsc};
use std::thread::JoinHandle;

use anyhow::{Context, Result};

use super::pair::Slice;

/// Threads that each run one slice concurrently.
#[derive(Debug)]
pub(super) struct Workers {
    start: Arc<Barrier>,
    stop: Arc<AtomicBool>,
    results: mpsc::Receiver<Result<u64>>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    /// Spawns the threads, which wait for the first slice.
    pub(super) fn start<F>(workers: Vec<F>) -> Self
    where
        F: FnMut() -> Result<u64> + Send + 'static,
    {
        let start = Arc::new(Barrier::new(workers.len() + 1));
        let stop = Arc::new(AtomicBool::new(false));
        let (sender, results) = mpsc::channel();
        let spawn = |mut work: F| {
            let (start, stop, sender) = (Arc::clone(&start), Arc::clone(&stop), sender.clone());
            let is_called = move || {
                start.wait();
                !stop.load(Ordering::Acquire)
            };
            std::thread::spawn(move || while is_called() && sender.send(work()).is_ok() {})
        };
        let threads = workers.into_iter().map(spawn).collect();
        Self { start, stop, results, threads }
    }

    /// Like [`Self::start`], but pins each thread to its own CPU. If two threads wake on the same
    /// CPU, the second is delayed by milliseconds.
    ///
    /// # Errors
    ///
    /// Fails if there are fewer CPUs than threads or a thread cannot be pinned.
    #[cfg(target_os = "linux")]
    pub(super) fn start_pinned<F>(workers: Vec<F>) -> Result<Self>
    where
        F: FnMut() -> Result<u64> + Send + 'static,
    {
        use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

        let allowed = sched_getaffinity(None).context("cannot read the CPU affinity")?;
        let mut processors = (0..CpuSet::MAX_CPU).filter(|&number| allowed.is_set(number));
        let bind = |mut work: F| {
            let mut own = CpuSet::new();
            own.set(processors.next().context("there are more threads than processors")?);
            let mut is_bound = false;
            Ok(move || {
                if !is_bound {
                    sched_setaffinity(None, &own).context("cannot pin a thread")?;
                    is_bound = true;
                }
                work()
            })
        };
        let mut workers = Self::start(workers.into_iter().map(bind).collect::<Result<_>>()?);
        // The first slice pins the threads.
        workers.run()?;
        Ok(workers)
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn start_pinned<F>(_workers: Vec<F>) -> Result<Self> {
        anyhow::bail!("pinning threads to CPUs requires Linux")
    }
}

impl Slice for Workers {
    fn run(&mut self) -> Result<u64> {
        self.start.wait();
        let mut sum = 0_u64;
        for _ in &self.threads {
            sum = sum.wrapping_add(self.results.recv().context("a worker has exited")??);
        }
        Ok(sum)
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        self.start.wait();
        for worker in self.threads.drain(..) {
            // A panicking worker has already printed its message.
            let _joined = worker.join();
        }
    }
}
