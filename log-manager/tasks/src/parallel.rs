//! Runs work that waits for the disk on several threads.

use std::thread;

use parking_lot::Mutex;

/// Applies `work` to each item on up to `threads` threads, and returns the results in order.
///
/// The calling thread takes part, so the work completes even if no thread can be spawned. A panic
/// is a bug and is propagated.
pub fn parallel_map<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    threads: usize,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let items: Vec<_> = items.into_iter().collect();
    let extra_threads = threads.min(items.len()).saturating_sub(1);
    let queue = Mutex::new(items.into_iter().enumerate());
    let drain = || -> Vec<_> {
        // The closure releases the lock before the item is processed.
        let items = std::iter::from_fn(|| queue.lock().next());
        items.map(|(index, item)| (index, work(item))).collect()
    };
    let mut results = thread::scope(|scope| {
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, drain).ok();
        let spawned: Vec<_> = (0..extra_threads).map_while(spawn).collect();
        let mut results = drain();
        for thread in spawned {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
