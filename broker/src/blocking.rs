//! Runs and measures blocking work.

mod handover;
mod inline;
mod lookup;
mod tasks;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

pub(crate) use self::handover::by_disk;
pub(crate) use self::inline::{await_room, charged_to, has_room, is_crowded};
pub(crate) use self::lookup::lookup_host;
pub(crate) use self::tasks::{TaskSet, spawn};

/// The limits on concurrent blocking work, by class of request.
#[derive(Debug)]
pub(crate) struct Permits {
    /// Limits admin requests that may wait for every disk to the number of CPUs.
    pub(crate) admin: Pool,
    /// Limits other requests to the number of CPUs.
    pub(crate) request: Pool,
}

impl Permits {
    pub(crate) fn new(usage: &Arc<Usage>) -> Self {
        let permits = || Arc::new(Semaphore::new(usage.threads as usize));
        let pool = || Pool { permits: permits(), usage: Arc::clone(usage) };
        Self { admin: pool(), request: pool() }
    }
}

/// The permits of one class of request.
#[derive(Debug)]
pub(crate) struct Pool {
    permits: Arc<Semaphore>,
    usage: Arc<Usage>,
}

impl Pool {
    /// Acquires a permit and runs blocking work without stalling other connections.
    pub(crate) async fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed, so this cannot fail.
        let _permit = self.permits.acquire().await.ok();
        self.usage.busy(|| block_in_place(work))
    }

    /// Like [`Self::run`], but releases the permit at the first disk wait.
    pub(crate) async fn run_cached<T>(&self, work: impl FnOnce() -> T) -> T {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        self.usage.busy(|| block_in_place(|| inline::holding(permit, work)))
    }
}

/// Tracks the time spent handling requests.
#[derive(Debug)]
pub(crate) struct Usage {
    threads: u32,
    period: Mutex<Period>,
}

/// The work since the last sample.
#[derive(Debug)]
struct Period {
    began: Instant,
    /// The time up to which `busy` includes the running work.
    counted: Instant,
    busy: Duration,
    running: u32,
}

impl Usage {
    pub(crate) fn new() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let now = Instant::now();
        Self {
            threads: u32::try_from(threads).unwrap_or(1),
            period: Mutex::new(Period {
                began: now,
                counted: now,
                busy: Duration::ZERO,
                running: 0,
            }),
        }
    }

    /// Runs `work` and counts it as busy time while it runs.
    pub(crate) fn busy<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Running<'a>(&'a Usage);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                self.0.until_now().running -= 1;
            }
        }
        self.until_now().running += 1;
        let _running = Running(self);
        work()
    }

    /// Returns the handlers' idle fraction since the last call, from 0 to 1.
    pub(crate) fn idle_since_last(&self) -> f64 {
        let period = &mut *self.until_now();
        let began = std::mem::replace(&mut period.began, period.counted);
        let spent = std::mem::take(&mut period.busy).as_secs_f64();
        let all = period.counted.duration_since(began).as_secs_f64() * f64::from(self.threads);
        if all > 0.0 { (1.0 - spent / all).clamp(0.0, 1.0) } else { 1.0 }
    }

    fn until_now(&self) -> MutexGuard<'_, Period> {
        let (now, mut period) = (Instant::now(), self.period.lock());
        let Period { counted, running, .. } = *period;
        period.busy += now.saturating_duration_since(counted) * running;
        period.counted = counted.max(now);
        period
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_work_counts_as_busy() {
        let usage = Usage { threads: 1, ..Usage::new() };
        let sample = || {
            usage.idle_since_last();
            std::thread::sleep(Duration::from_millis(1));
            usage.idle_since_last()
        };
        assert!(usage.busy(sample) < 0.01);
        assert!(sample() > 0.99);
    }
}
