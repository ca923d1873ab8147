//! A capped log's disk use, and the writers that wait for it to fall.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::{Duration, Instant};

use alluvium_log_manager::Log as RawLog;
use parking_lot::{Condvar, Mutex};

use crate::disk::reserve::used_bytes;
use crate::values::error::{Error, Result};
use crate::values::limits::{Limits, WhenFull};
use crate::values::units::signed;

/// A log's limits, and its disk use as far as they need it.
#[derive(Debug)]
pub(crate) struct Usage {
    has_cap: AtomicBool,
    /// Rises, while `counts` is locked, whenever a refused write may have room.
    generation: AtomicU64,
    /// Its lock serializes the claims of room under the size cap.
    counts: Mutex<Counts>,
    changed: Condvar,
    commit_thread: Waker,
    /// The records that `DropOldest` has deleted since the store was opened.
    pub(crate) dropped: AtomicU64,

    /// The position of the consumer that last tried to move a job to a capped log.
    pub(crate) forwarded_from: AtomicU64,
}

#[derive(Debug, Default)]
struct Counts {
    limits: Limits,
    /// The bytes that producers can still get, or `None` until the directory is measured.
    free: Option<i64>,
    /// The bytes that were granted and may not be written yet.
    granted: i64,
    /// The least `free` that a writer of this generation waits for.
    awaited: Option<i64>,
    /// Whether a writer waits for the end of a granted write.
    awaits_writers: bool,
    /// When each waiter began to wait, oldest first.
    waiters: BTreeMap<u64, Instant>,
    /// The queues whose jobs this log has refused since it last freed a segment.
    refused_queues: Vec<Weak<Usage>>,
}

impl Counts {
    fn measure(&mut self, log: &RawLog) -> Result<()> {
        log.hosting().delete_pending_files()?;
        let dir = log.dir().path();
        let used = used_bytes(&dir, 0).map_err(Error::io("measure", &dir))?;
        // After the measurement, XFS can preallocate up to twice the size of a segment.
        let margin = 2 * u64::from(log.config().roll_bytes());
        self.free =
            self.limits.cap.map(|(cap, _)| signed(cap) - signed(used + margin) - self.granted);
        Ok(())
    }
}

/// The permission to write some bytes. Drop it after the write.
#[derive(Debug, Default)]
pub(crate) struct Room(Option<(Arc<Usage>, i64)>);

impl Drop for Room {
    fn drop(&mut self) {
        let Some((usage, bytes)) = &self.0 else { return };
        let mut counts = usage.counts.lock();
        counts.granted -= bytes;
        if counts.awaits_writers {
            drop(counts);
            usage.wake();
        }
    }
}

/// Counts as a blocked writer until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiter(Arc<Usage>, u64);

impl Waiter {
    /// Returns the waiter in `slot`, after replacing it unless it waits for `usage`.
    pub(crate) fn on<'a>(slot: &'a mut Option<Self>, usage: &Arc<Usage>) -> &'a Self {
        slot.take_if(|it| !Arc::ptr_eq(&it.0, usage));
        slot.get_or_insert_with(|| {
            let waiters = &mut usage.counts.lock().waiters;
            let number = waiters.last_key_value().map_or(0, |it| it.0 + 1);
            waiters.insert(number, Instant::now());
            Self(Arc::clone(usage), number)
        })
    }

    /// Blocks until the generation is no longer `seen`.
    pub(crate) fn sleep(&self, seen: u64) {
        self.0.changed.wait_while(&mut self.0.counts.lock(), |_| self.0.generation() == seen);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.counts.lock().waiters.remove(&self.1);
    }
}

impl Usage {
    pub(crate) fn new(commit_thread: Waker) -> Self {
        let (has_cap, generation, counts, changed, dropped, forwarded_from) = Default::default();
        Self { has_cap, generation, counts, changed, commit_thread, dropped, forwarded_from }
    }

    #[inline]
    pub(crate) fn has_cap(&self) -> bool {
        self.has_cap.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    pub(crate) fn limits(&self) -> Limits {
        self.counts.lock().limits
    }

    pub(crate) fn drops_oldest(&self) -> bool {
        matches!(self.limits().cap, Some((_, WhenFull::DropOldest)))
    }

    /// Returns whether the log is a queue that holds more than half of its cap.
    pub(crate) fn is_full_queue(&self, log: &RawLog) -> bool {
        let Limits { is_queue, cap } = self.limits();
        is_queue && cap.is_some_and(|(cap, _)| log.size_bytes() > cap / 2)
    }

    /// Returns the number of blocked writers, and the longest wait among them.
    pub(crate) fn blocked(&self) -> (usize, Duration) {
        let waiters = &self.counts.lock().waiters;
        (waiters.len(), waiters.values().next().map(Instant::elapsed).unwrap_or_default())
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        self.counts.lock().limits = limits;
        self.has_cap.store(limits.cap.is_some(), Ordering::Release);
        self.freed();
    }

    /// Records that the log has shrunk.
    pub(crate) fn freed(&self) {
        let mut counts = self.counts.lock();
        (counts.free, counts.refused_queues) = (None, Vec::new());
        drop(counts);
        self.wake();
    }

    /// Makes the blocked writers try again.
    pub(crate) fn wake(&self) {
        let mut counts = self.counts.lock();
        self.generation.fetch_add(1, Ordering::SeqCst);
        counts.awaits_writers = false;
        if counts.awaited.take().is_some() {
            drop(counts);
            self.changed.notify_all();
            self.commit_thread.wake_by_ref();
        }
    }

    /// Forgets the measurement, which a roll or retention outdates. Wakes the blocked writers if
    /// one has room or would fail.
    pub(crate) fn remeasure(&self, log: &RawLog) {
        let mut counts = self.counts.lock();
        counts.free = None;
        let is_stale = |it: &mut Counts| {
            it.waiters.is_empty() || it.measure(log).is_err() || it.free >= it.awaited
        };
        if counts.awaited.is_some() && is_stale(&mut counts) {
            drop(counts);
            self.wake();
        }
    }

    /// Grants `bytes` if at least `min_free` are known to be free. `None` always grants them.
    pub(super) fn take(self: &Arc<Self>, bytes: i64, min_free: Option<i64>) -> Option<Room> {
        self.take_locked(&mut self.counts.lock(), bytes, min_free)
    }

    /// Like [`take`](Self::take), but measures the directory before it refuses.
    pub(crate) fn grant(
        self: &Arc<Self>,
        log: &RawLog,
        bytes: i64,
        min_free: i64,
    ) -> Result<Option<Room>> {
        let mut counts = self.counts.lock();
        if counts.free < Some(min_free) {
            counts.measure(log)?;
        }
        Ok(self.take_locked(&mut counts, bytes, Some(min_free)))
    }

    fn take_locked(
        self: &Arc<Self>,
        counts: &mut Counts,
        bytes: i64,
        min_free: Option<i64>,
    ) -> Option<Room> {
        (counts.free >= min_free).then(|| {
            counts.free = counts.free.map(|free| free - bytes);
            counts.granted += bytes;
            Room(Some((Arc::clone(self), bytes)))
        })
    }

    /// Returns whether a writer that needs no more than `min_free` already waits.
    pub(super) fn is_refused(&self, min_free: i64) -> bool {
        self.counts.lock().awaited.is_some_and(|it| it <= min_free)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.counts.lock().granted > 0
    }

    /// Records that a writer will wait. Returns `false` if its reason is already outdated.
    pub(super) fn refuse(&self, seen: u64, min_free: i64, awaits_writers: bool) -> bool {
        let mut counts = self.counts.lock();
        let is_current = self.generation() == seen && (!awaits_writers || counts.granted > 0);
        if is_current {
            counts.awaited = Some(counts.awaited.map_or(min_free, |it| it.min(min_free)));
            counts.awaits_writers |= awaits_writers;
        }
        is_current
    }

    /// Records that this log has no room for a job of `source`. Returns whether this log's own
    /// jobs wait for `source`, directly or through other queues.
    pub(crate) fn refuse_forward(self: &Arc<Self>, source: &Arc<Self>) -> bool {
        let mut counts = self.counts.lock();
        if !counts.refused_queues.iter().any(|it| it.as_ptr() == Arc::as_ptr(source)) {
            counts.refused_queues.push(Arc::downgrade(source));
        }
        drop(counts);
        let (mut seen, mut next) = (Vec::new(), vec![Arc::clone(source)]);
        while let Some(queue) = next.pop() {
            if !seen.contains(&Arc::as_ptr(&queue)) {
                seen.push(Arc::as_ptr(&queue));
                next.extend(queue.counts.lock().refused_queues.iter().filter_map(Weak::upgrade));
            }
        }
        seen.contains(&Arc::as_ptr(self))
    }
}
