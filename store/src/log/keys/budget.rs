//! The memory budget that all key indexes of a store share.
//!
//! A thread that indexes can exceed it by the growth from 4 MiB of batches. An index does not count
//! while it is written to its file, which also takes twice the size of that file.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::log::OpenLog;

/// Unit tests use a budget that small logs exceed.
pub(super) const BUDGET_BYTES: usize = if cfg!(test) { 256 << 10 } else { 256 << 20 };

#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The bytes of entries and fences, which are evicted.
    entries: Arc<AtomicUsize>,
    /// The bytes of filters and summaries, which are refused instead, so that they never thrash.
    filters: Arc<AtomicUsize>,
    /// The logs that have used their indexes since they were last idle.
    logs: Mutex<Vec<Weak<OpenLog>>>,
}

/// Bytes that count toward the budget until this is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    bytes: AtomicUsize,
    total: Arc<AtomicUsize>,
}

impl Budget {
    pub(super) fn used_bytes(&self) -> usize {
        self.entries.load(Ordering::Relaxed) + self.filters.load(Ordering::Relaxed)
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.used_bytes() > BUDGET_BYTES
    }

    /// Returns an empty charge for the entries of one segment.
    pub(super) fn charge_entries(&self) -> Charge {
        Charge { bytes: 0.into(), total: Arc::clone(&self.entries) }
    }

    /// Charges for a filter or a summary, unless those would take more than half of the budget.
    pub(super) fn charge_filter(&self, bytes: usize) -> Option<Charge> {
        let add = |total| Some(total + bytes).filter(|it| *it <= BUDGET_BYTES / 2);
        self.filters.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Charge { bytes: bytes.into(), total: Arc::clone(&self.filters) })
    }

    pub(super) fn add_log(&self, log: Weak<OpenLog>) {
        self.logs.lock().push(log);
    }

    /// Evicts the largest indexes until the rest fit. The caller holds the lock of no index.
    pub(super) fn enforce(&self) {
        while self.is_exceeded() {
            let (logs, mut parts) = (self.logs(), Vec::new());
            for (log, view) in logs.iter().filter_map(|it| Some((it, it.keys.last_view()?))) {
                parts.extend(view.parts.iter().map(|it| (it.memory_bytes(), log, Arc::clone(it))));
            }
            parts.sort_unstable_by_key(|it| Reverse(it.0));
            // While the largest index is busy, evicting much smaller ones would gain nothing.
            let floor = parts.first().map_or(0, |it| it.0 / 16);
            if !parts.iter().any(|(bytes, log, part)| *bytes > floor && part.evict(log)) {
                return;
            }
        }
    }

    /// Removes and returns the logs that have not used their indexes since the previous call.
    pub(crate) fn take_idle(&self) -> Vec<Arc<OpenLog>> {
        let listed = std::mem::take(&mut *self.logs.lock());
        let (idle, busy): (Vec<_>, Vec<_>) =
            listed.iter().filter_map(Weak::upgrade).partition(|it| it.keys.age());
        self.logs.lock().extend(busy.iter().map(Arc::downgrade));
        idle
    }

    fn logs(&self) -> Vec<Arc<OpenLog>> {
        self.logs.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl Charge {
    pub(super) fn get(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        if before != bytes {
            self.total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
