//! Runs and measures blocking work on the runtime's threads.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use alluvium_platform::blocking;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

/// The default of `num.io.threads` in Kafka.
const MIN_DISK_PERMITS: usize = 8;

/// The limits on concurrent blocking work, by class of request.
#[derive(Debug)]
pub(crate) struct Permits {
    /// Limits large or compressed appends to the number of CPUs.
    pub(crate) append: Pool,
    /// Limits producer requests that may wait for the disk, so that they hold no other permit.
    pub(crate) disk: Pool,
    /// Limits admin requests that wait for the disk to the number of CPUs.
    pub(crate) admin: Pool,
    /// Limits other requests to the number of CPUs.
    pub(crate) request: Pool,
}

impl Permits {
    pub(crate) fn new(usage: &Arc<Usage>) -> Self {
        let pool = |size| Pool { permits: Semaphore::new(size), usage: Arc::clone(usage) };
        let cpus = usage.threads as usize;
        let disk = pool(cpus.max(MIN_DISK_PERMITS));
        Self { append: pool(cpus), disk, admin: pool(cpus), request: pool(cpus) }
    }
}

/// The permits of one class of request.
#[derive(Debug)]
pub(crate) struct Pool {
    permits: Semaphore,
    usage: Arc<Usage>,
}

impl Pool {
    /// Acquires a permit and runs blocking work without stalling other connections.
    pub(crate) async fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed, so this cannot fail.
        let _permit = self.permits.acquire().await.ok();
        self.usage.busy(|| block_in_place(work))
    }
}

/// Tracks the time spent handling requests.
#[derive(Debug)]
pub(crate) struct Usage {
    busy_ns: AtomicU64,
    threads: u32,
    last: Mutex<(Instant, u64)>,
}

impl Usage {
    pub(crate) fn new() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            busy_ns: AtomicU64::new(0),
            threads: u32::try_from(threads).unwrap_or(1),
            last: Mutex::new((Instant::now(), 0)),
        }
    }

    /// Runs `work` and counts its duration as busy time.
    pub(crate) fn busy<T>(&self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let done = work();
        let took = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.busy_ns.fetch_add(took, Ordering::Relaxed);
        done
    }

    /// Returns the handlers' idle fraction since the last call, from 0 to 1.
    pub(crate) fn idle_since_last(&self) -> f64 {
        let (now, busy) = (Instant::now(), self.busy_ns.load(Ordering::Relaxed));
        let mut last = self.last.lock();
        let (then, before) = std::mem::replace(&mut *last, (now, busy));
        let spent = Duration::from_nanos(busy.saturating_sub(before)).as_secs_f64();
        let all = now.duration_since(then).as_secs_f64() * f64::from(self.threads);
        if all > 0.0 { (1.0 - spent / all).clamp(0.0, 1.0) } else { 1.0 }
    }
}

/// Runs `task`. Before each of its disk waits, moves the thread's other tasks to another thread.
pub(crate) fn with_disk_handoff<T>(task: impl Future<Output = T>) -> impl Future<Output = T> {
    // An `async fn` would store the task twice: as its argument, and pinned.
    let mut task = Box::pin(task);
    poll_fn(move |context| {
        blocking::with_handler(|wait| block_in_place(wait), || task.as_mut().poll(context))
    })
}
