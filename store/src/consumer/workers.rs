//! Tracks where each worker of a consumer began to read, so that an atomic acknowledgement can
//! tell whether another worker has processed some of its records.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, ThreadId};

use parking_lot::Mutex;

/// Beyond this many workers with unacknowledged records, the one that read first is forgotten.
const MAX_WORKERS: usize = 4096;

/// The stored position that a worker expects: where it began to read, or after its last
/// acknowledgement.
pub(super) type Expected = Arc<AtomicU64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Thread(ThreadId),
    #[cfg(feature = "tokio")]
    Task(tokio::task::Id),
}

impl Caller {
    fn current() -> Self {
        #[cfg(feature = "tokio")]
        if let Some(task) = tokio::task::try_id() {
            return Self::Task(task);
        }
        Self::Thread(thread::current().id())
    }
}

#[derive(Debug)]
struct Worker {
    handle: u64,
    caller: Caller,
    expected: Expected,
    /// The offset after the last record delivered. Each of the worker's readers holds a reference.
    end: Arc<AtomicU64>,
}

/// One handle's view of the workers that use it and its clones, in the order of their last read.
#[derive(Debug, Default)]
pub(super) struct Workers {
    handle: u64,
    all: Arc<Mutex<Vec<Worker>>>,
}

impl Clone for Workers {
    fn clone(&self) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self { handle: NEXT.fetch_add(1, Ordering::Relaxed), all: Arc::clone(&self.all) }
    }
}

impl Workers {
    /// Records a read from the stored `position`. Returns the worker's `expected` and `end`.
    pub(super) fn begin_read(&self, position: u64) -> (Expected, Arc<AtomicU64>) {
        let (handle, caller, all) = (self.handle, Caller::current(), &mut *self.all.lock());
        let own = all.iter().position(|it| (it.handle, it.caller) == (handle, caller));
        let end = own.map(|index| all.remove(index).end).unwrap_or_default();
        all.retain(|it| Arc::strong_count(&it.end) > 1 || it.end.load(Ordering::SeqCst) > position);
        all.drain(..all.len().saturating_sub(MAX_WORKERS - 1));
        // A new value, because a cancelled acknowledgement can still advance the previous one.
        let expected = Arc::new(AtomicU64::new(position));
        all.push(Worker { handle, caller, expected: Arc::clone(&expected), end: Arc::clone(&end) });
        (expected, end)
    }

    /// Returns what the workers expect for whom the caller may be acknowledging `offset`, newest
    /// first, and whether that offset was delivered to them.
    pub(super) fn expectations(&self, offset: u64) -> (Vec<Expected>, bool) {
        let (caller, all) = (Caller::current(), self.all.lock());
        let likeness = |it: &Worker| {
            (offset < it.end.load(Ordering::SeqCst), it.handle == self.handle, it.caller == caller)
        };
        let Some(best) = all.iter().map(likeness).max() else { return (Vec::new(), false) };
        let closest = all.iter().rev().filter(|it| likeness(it) >= best);
        (closest.map(|it| Arc::clone(&it.expected)).collect(), best.0)
    }

    /// Records that this handle has set the position.
    pub(super) fn seek(&self, position: u64) {
        let own = |it: &&Worker| (it.handle, it.caller) == (self.handle, Caller::current());
        self.all
            .lock()
            .iter()
            .filter(own)
            .for_each(|it| it.expected.store(position, Ordering::SeqCst));
    }
}

/// The expectations that a round has advanced, each with its previous value.
#[derive(Debug, Default)]
pub(crate) struct Advances(Vec<(Expected, u64)>);

impl Advances {
    pub(super) fn push(&mut self, expected: &Expected, position: u64) {
        self.0.push((Arc::clone(expected), expected.fetch_max(position, Ordering::SeqCst)));
    }

    pub(crate) fn undo(&mut self) {
        self.0.drain(..).rev().for_each(|(expected, old)| expected.store(old, Ordering::SeqCst));
    }
}
