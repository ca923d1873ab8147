//! The eviction order of a pool's files and indexes.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};

use super::Pooled;
use super::writers::Demand;
use crate::io::Io;

/// The resources that one eviction considers. A full turn of the ring would cost every append
/// beyond the limit as much as the pool is large.
const MAX_CANDIDATES: usize = 16;

type Ring = VecDeque<Weak<dyn Pooled>>;

/// A ring of open resources, evicted by the clock (second chance) algorithm.
pub(super) struct Clock {
    max: AtomicUsize,
    ring: Mutex<Ring>,
    pub(super) demand: Demand,
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").field("max", &self.max).finish_non_exhaustive()
    }
}

impl Clock {
    pub(super) fn new(max: usize) -> Self {
        Self { max: max.max(1).into(), ring: Mutex::default(), demand: Demand::default() }
    }

    pub(super) fn max(&self) -> usize {
        self.max.load(Ordering::Relaxed)
    }

    /// Changes the limit, and evicts the resources above it.
    pub(super) fn set_max(&self, max: usize, io: &Io) {
        self.max.store(max.max(1), Ordering::Relaxed);
        self.make_room(None, self.max(), io);
    }

    pub(super) fn open(&self) -> usize {
        self.ring.lock().iter().filter_map(Weak::upgrade).filter(|item| item.is_open()).count()
    }

    /// Adds a newly opened resource and evicts others if the limit is exceeded.
    pub(super) fn admit(&self, item: &Arc<dyn Pooled>, io: &Io) {
        self.make_room(Some(item), self.max(), io);
    }

    /// Closes one open resource, even below the limit.
    pub(super) fn evict_one(&self, io: &Io) {
        // This scans the ring, so it suits only a shortage.
        self.make_room(None, self.open().saturating_sub(1), io);
    }

    /// Evicts resources until `new` fits into `max`, and adds it. Stops if too many are in use.
    fn make_room(&self, mut new: Option<&Arc<dyn Pooled>>, max: usize, io: &Io) {
        let mut busy = Vec::new();
        let mut ring = self.ring.lock();
        let is_outside = |it: &Arc<dyn Pooled>| !it.counted().load(Ordering::Relaxed);
        while ring.len() + busy.len() + usize::from(new.is_some_and(is_outside)) > max
            && busy.len() < MAX_CANDIDATES
            && !ring.is_empty()
        {
            let Some(victim) = take_victim(&mut ring) else { continue };
            victim.counted().store(false, Ordering::Relaxed);
            // Closing can wait for the victim's disk, and the ring serves all disks.
            let (eviction, kept) = MutexGuard::unlocked(&mut ring, || {
                let eviction = evict(&victim, new, io);
                // The last reference closes the file, so it too is dropped without the lock.
                (eviction, matches!(eviction, Eviction::Busy | Eviction::Spared).then_some(victim))
            });
            busy.extend(kept);
            match eviction {
                Eviction::Spared => new = None,
                // Other threads fill the ring during a sync. The caller waits for no second one.
                Eviction::Synced if new.is_some() => break,
                _ => {}
            }
        }
        for item in busy.iter().chain(new) {
            if !item.counted().swap(true, Ordering::Relaxed) {
                prune_before_growth(&mut ring);
                ring.push_back(Arc::downgrade(item));
            }
        }
    }
}

/// What an attempt to close one resource did.
#[derive(Clone, Copy)]
enum Eviction {
    Closed,
    /// It was closed after a sync.
    Synced,
    /// It is in use.
    Busy,
    /// It needs a sync, so the new resource was closed instead.
    Spared,
}

fn evict(victim: &Arc<dyn Pooled>, new: Option<&Arc<dyn Pooled>>, io: &Io) -> Eviction {
    let needs_sync = victim.needs_sync();
    // A reader keeps its own handle, and so need not wait for another file's sync.
    if needs_sync && new.is_some_and(|it| it.close_if_synced()) {
        Eviction::Spared
    } else if needs_sync && new.is_some_and(|it| it.device() != victim.device()) {
        // That disk can be stalled. The pool exceeds its limit until the file is synced.
        Eviction::Busy
    } else if new.is_some_and(|it| Arc::ptr_eq(it, victim)) || !victim.evict(io) {
        Eviction::Busy
    } else if needs_sync {
        Eviction::Synced
    } else {
        Eviction::Closed
    }
}

/// Removes one entry: of the next few, the cheapest to close. Returns `None` if it was dropped.
fn take_victim(ring: &mut Ring) -> Option<Arc<dyn Pooled>> {
    let mut best: Option<(Cost, usize)> = None;
    let mut passed = 0;
    while passed < MAX_CANDIDATES.min(ring.len()) && best.is_none_or(|it| it.0 > Cost::default()) {
        let open = ring[passed].upgrade().filter(|it| it.is_open());
        let cost = open.map_or_else(Cost::default, |it| Cost {
            is_unsynced: it.is_unsynced(),
            is_used: it.used().swap(false, Ordering::Relaxed),
        });
        best = best.filter(|it| it.0 <= cost).or(Some((cost, passed)));
        passed += 1;
    }
    let victim = ring.remove(best?.1)?;
    ring.rotate_left(passed - 1);
    victim.upgrade()
}

/// The cost of closing a resource. The fields are in order of weight.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    is_unsynced: bool,
    is_used: bool,
}

/// Removes the entries of dropped resources, each of which keeps its allocation. Leaves room to
/// double, so that the scan takes amortized constant time.
fn prune_before_growth(ring: &mut Ring) {
    if ring.len() == ring.capacity() {
        ring.retain(|it| it.strong_count() > 0);
        ring.reserve(ring.len());
    }
}

#[test]
fn dropped_resources_do_not_accumulate_below_the_limit() {
    let clock = Clock::new(100_000);
    for _ in 0..1000 {
        clock.admit(&(Arc::new(super::PooledFile::default()) as _), &Io::new());
    }
    assert!(clock.ring.lock().len() < 10);
}
