//! The eviction order of a pool's files and indexes.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Closing, Pooled};
use crate::io::Io;

/// A ring of open resources, evicted by the clock (second chance) algorithm.
pub(super) struct Clock {
    max: AtomicUsize,
    ring: Mutex<VecDeque<Weak<dyn Pooled>>>,
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").field("max", &self.max).finish_non_exhaustive()
    }
}

impl Clock {
    pub(super) fn new(max: usize) -> Self {
        Self { max: max.max(1).into(), ring: Mutex::default() }
    }

    pub(super) fn max(&self) -> usize {
        self.max.load(Ordering::Relaxed)
    }

    /// Changes the limit, and evicts the resources above it.
    pub(super) fn set_max(&self, max: usize, io: &Io) {
        self.max.store(max.max(1), Ordering::Relaxed);
        let unsynced = self.close_some(&mut self.ring.lock());
        for item in unsynced {
            item.sync_and_close(io);
        }
    }

    pub(super) fn open(&self) -> usize {
        self.ring.lock().iter().filter_map(Weak::upgrade).filter(|item| item.is_open()).count()
    }

    /// Adds a newly opened resource and evicts others if the limit is exceeded.
    pub(super) fn admit(&self, item: &Arc<dyn Pooled>, io: &Io) {
        let unsynced = {
            let mut ring = self.ring.lock();
            if !item.counted().swap(true, Ordering::Relaxed) {
                prune_before_growth(&mut ring);
                ring.push_back(Arc::downgrade(item));
            }
            self.close_some(&mut ring)
        };
        for item in unsynced {
            item.sync_and_close(io);
        }
    }

    /// Evicts unused, synced resources down to the limit. Returns the unsynced ones that the caller
    /// must also evict.
    fn close_some(&self, ring: &mut VecDeque<Weak<dyn Pooled>>) -> Vec<Arc<dyn Pooled>> {
        let mut unsynced: Vec<Arc<dyn Pooled>> = Vec::new();
        // The first pass clears the reference bits, so two passes are enough.
        for _ in 0..ring.len().saturating_mul(2) {
            if ring.len() <= self.max() {
                return Vec::new();
            }
            let Some(weak) = ring.pop_front() else { break };
            let Some(item) = weak.upgrade() else { continue };
            let unused = !item.used().swap(false, Ordering::Relaxed);
            match if unused { item.close_if_synced() } else { Closing::Busy } {
                Closing::Done => item.counted().store(false, Ordering::Relaxed),
                Closing::Unsynced => {
                    unsynced.push(item);
                    ring.push_back(weak);
                }
                Closing::Busy => ring.push_back(weak),
            }
        }
        unsynced.truncate(ring.len().saturating_sub(self.max()));
        unsynced
    }
}

/// Removes the entries of dropped resources, each of which keeps its allocation. Leaves room to
/// double, so that the scan takes amortized constant time.
fn prune_before_growth(ring: &mut VecDeque<Weak<dyn Pooled>>) {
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
