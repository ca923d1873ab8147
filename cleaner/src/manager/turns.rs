//! Limits the concurrent compactions of all log directories to `log.cleaner.threads`.
//!
//! A compaction that waits for a stalled disk keeps its thread and its offset map, but stops
//! counting toward the limit. The one that runs in its place gets a smaller map.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// The time without progress after which a compaction counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How often a waiting thread checks for stalls and for its cancellation.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The running and waiting threads, in order of arrival.
    queue: Mutex<Vec<Entry>>,
    ended: Condvar,
}

#[derive(Debug)]
struct Entry {
    thread: usize,
    /// `None` while the thread waits for its turn.
    stalls_at: Option<Instant>,
    has_full_map: bool,
}

/// A thread's right to compact a log.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    thread: usize,
    /// `false` if other compactions hold the whole memory budget.
    pub(super) has_full_map: bool,
}

impl Turns {
    /// Waits until fewer than `limit` earlier threads are waiting or making progress. Gives up
    /// once `limit` returns `None`.
    pub(super) fn wait(
        &self,
        thread: usize,
        limit: impl Fn() -> Option<usize>,
    ) -> Option<Turn<'_>> {
        let mut turn = Turn { turns: self, thread, has_full_map: false };
        self.queue.lock().push(Entry { thread, stalls_at: None, has_full_map: false });
        loop {
            let (limit, mut queue, now) = (limit()?, self.queue.lock(), Instant::now());
            let index = queue.iter().position(|it| it.thread == thread)?;
            let ahead = queue[..index].iter().filter(|it| it.stalls_at.is_none_or(|at| now < at));
            if ahead.count() < limit {
                let has_full_map = queue.iter().filter(|it| it.has_full_map).count() < limit;
                queue[index] = Entry { thread, stalls_at: Some(now + STALLED_AFTER), has_full_map };
                turn.has_full_map = has_full_map;
                return Some(turn);
            }
            self.ended.wait_for(&mut queue, CHECK_INTERVAL);
        }
    }
}

impl Turn<'_> {
    /// Reports progress, after which the rate limit makes the thread sleep for `pause`.
    pub(super) fn progress(&self, pause: Duration) {
        if let Some(entry) = self.turns.queue.lock().iter_mut().find(|it| it.thread == self.thread)
        {
            entry.stalls_at = Instant::now().checked_add(pause.saturating_add(STALLED_AFTER));
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.queue.lock().retain(|it| it.thread != self.thread);
        self.turns.ended.notify_all();
    }
}

#[test]
fn only_a_stalled_compaction_is_overtaken_and_it_keeps_its_memory() {
    let (turns, asked) = (Turns::default(), std::cell::Cell::new(false));
    let first = turns.wait(1, || Some(1)).unwrap();
    first.progress(Duration::MAX);
    assert!(turns.wait(2, || (!asked.replace(true)).then_some(1)).is_none());
    first.progress(Duration::ZERO);
    assert!(first.has_full_map && !turns.wait(2, || Some(1)).unwrap().has_full_map);
    drop(first);
    assert!(turns.wait(2, || Some(1)).unwrap().has_full_map);
}
