//! Parallel execution with ordered results.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// The interval between callbacks while no result is ready.
const TICK: Duration = Duration::from_millis(100);

/// Returns the number of available CPUs.
#[must_use]
pub fn default_jobs() -> NonZeroUsize {
    thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

/// Runs `work` for each item on `jobs` threads.
///
/// `each` receives the index and result of every item, in order, on the calling thread. While it
/// waits for worker threads, it receives `None` every 100 ms. Its first error stops the run.
pub fn run_ordered<T: Sync, R: Send, E>(
    jobs: NonZeroUsize,
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
    mut each: impl FnMut(Option<(usize, R)>) -> Result<(), E>,
) -> Result<(), E> {
    if jobs == NonZeroUsize::MIN {
        // Run inline: on a busy machine, waking a thread can take longer than the work.
        for (index, item) in items.iter().enumerate() {
            each(Some((index, work(item))))?;
        }
        return Ok(());
    }
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        // An early return drops the receiver, which stops the workers.
        let (sender, receiver) = mpsc::channel();
        for _ in 0..jobs.get().min(items.len()) {
            let (sender, next, work) = (sender.clone(), &next, &work);
            scope.spawn(move || {
                // `fetch_add` yields each index once under any memory ordering.
                while let index = next.fetch_add(1, Ordering::Relaxed)
                    && let Some(item) = items.get(index)
                    && sender.send((index, work(item))).is_ok()
                {}
            });
        }
        drop(sender);
        let mut early = BTreeMap::new();
        let mut due = 0;
        loop {
            match receiver.recv_timeout(TICK) {
                Ok((index, result)) => {
                    early.insert(index, result);
                }
                Err(RecvTimeoutError::Timeout) => each(None)?,
                Err(RecvTimeoutError::Disconnected) => break Ok(()),
            }
            while let Some(result) = early.remove(&due) {
                each(Some((due, result)))?;
                due += 1;
            }
        }
    })
}
