//! A lazily opened index that the file pool can evict.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use alluvium_platform::blocking;
use arc_swap::{ArcSwapOption, Guard};
use parking_lot::{Mutex, MutexGuard};

use crate::pool::{FilePool, Pooled};

/// A slot for an index that is reopened on demand. At most one object maps the file at a time.
#[derive(Debug)]
pub(crate) struct IndexSlot<T> {
    value: ArcSwapOption<T>,
    /// Held while opening, closing or renaming. Tracks an evicted index that a reader still uses.
    gate: Mutex<Weak<T>>,
    used: AtomicBool,
    counted: AtomicBool,
    /// Prevents the eviction of entries that are not in the file.
    pinned: AtomicBool,
    /// Whether the index may have changed since the last flush.
    unsynced: AtomicBool,
}

impl<T> Default for IndexSlot<T> {
    fn default() -> Self {
        Self {
            value: ArcSwapOption::empty(),
            gate: Mutex::new(Weak::new()),
            used: AtomicBool::new(false),
            counted: AtomicBool::new(false),
            pinned: AtomicBool::new(false),
            unsynced: AtomicBool::new(false),
        }
    }
}

impl<T: Send + Sync + 'static> IndexSlot<T> {
    /// Returns the index, calling `open` if it is closed.
    pub(crate) fn get<E>(
        self: &Arc<Self>,
        pool: &FilePool,
        open: impl FnOnce() -> Result<T, E>,
    ) -> Result<Guard<Option<Arc<T>>>, E> {
        let opened = self.value.load();
        if opened.is_some() {
            self.touch();
            return Ok(opened);
        }
        blocking::run(|| {
            let mut gate = self.gate.lock();
            if self.value.load().is_none() {
                let value = match gate.upgrade() {
                    Some(value) => value,
                    None => Arc::new(open()?),
                };
                *gate = Arc::downgrade(&value);
                self.value.store(Some(value));
            }
            self.touch();
            let opened = self.value.load();
            drop(gate);
            pool.admit_index(&(Arc::clone(self) as Arc<dyn Pooled>));
            Ok(opened)
        })
    }

    /// Returns the index if it is open.
    pub(crate) fn opened(&self) -> Option<Arc<T>> {
        self.value.load_full()
    }

    /// Prevents other threads from opening or closing the index.
    pub(crate) fn hold(&self) -> MutexGuard<'_, Weak<T>> {
        self.gate.lock()
    }

    /// Drops the index if `stale` returns true. Lookups in progress finish on the old object.
    pub(crate) fn drop_if(&self, stale: impl Fn(&T) -> bool) {
        let mut gate = self.gate.lock();
        if gate.upgrade().is_some_and(|value| stale(&value)) {
            self.clear_held(&mut gate);
        }
    }

    /// Closes the index, and returns it if another owner keeps it alive.
    pub(crate) fn close(&self) -> Option<Arc<T>> {
        let mut gate = self.gate.lock();
        self.value.store(None);
        std::mem::take(&mut *gate).upgrade()
    }

    /// Forgets the open index while the caller holds the slot.
    pub(crate) fn clear_held(&self, gate: &mut Weak<T>) {
        self.value.store(None);
        *gate = Weak::new();
    }

    /// Installs an index that was opened while the caller held the slot.
    pub(crate) fn put_held(&self, gate: &mut Weak<T>, value: T) {
        let value = Arc::new(value);
        *gate = Arc::downgrade(&value);
        self.value.store(Some(value));
        self.touch();
    }

    /// Prevents eviction.
    pub(crate) fn pin(&self) {
        self.pinned.store(true, Ordering::Release);
    }

    /// Allows eviction again.
    pub(crate) fn unpin(self: &Arc<Self>, pool: &FilePool) {
        self.pinned.store(false, Ordering::Release);
        if self.is_open() {
            pool.admit_index(&(Arc::clone(self) as Arc<dyn Pooled>));
        }
    }

    /// Makes the next flush sync the file.
    ///
    /// Call this after the write. A concurrent flush could otherwise clear the flag too early.
    pub(crate) fn mark_unsynced(&self) {
        if !self.unsynced.load(Ordering::Relaxed) {
            self.unsynced.store(true, Ordering::Release);
        }
    }

    /// Returns and clears the unsynced flag.
    pub(crate) fn take_unsynced(&self) -> bool {
        self.unsynced.swap(false, Ordering::AcqRel)
    }

    fn touch(&self) {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }
}

impl<T> IndexSlot<T> {
    /// Closes the index unless it is in use or pinned. Returns whether it may leave the ring.
    fn close_unless_used(&self) -> bool {
        let Some(mut gate) = self.gate.try_lock() else { return false };
        if self.pinned.load(Ordering::Acquire) {
            // The index leaves the ring but stays open. It rejoins when it is unpinned.
            return true;
        }
        // A writer or a view keeps the mapping anyway, and a rename must still find it here.
        if gate.strong_count() > 1 {
            return false;
        }
        self.value.store(None);
        if gate.strong_count() == 0 {
            // A weak reference would keep the allocation.
            *gate = Weak::new();
        }
        true
    }
}

impl<T: Send + Sync> Pooled for IndexSlot<T> {
    fn used(&self) -> &AtomicBool {
        &self.used
    }

    fn counted(&self) -> &AtomicBool {
        &self.counted
    }

    fn is_open(&self) -> bool {
        self.value.load().is_some()
    }

    fn is_unsynced(&self) -> bool {
        // Dirty pages stay in the page cache, and a later flush of the file writes them.
        false
    }

    fn evict(&self, _io: &crate::Io) -> bool {
        self.close_unless_used()
    }

    fn close_if_synced(&self) -> bool {
        self.close_unless_used() && !self.is_open()
    }
}
