//! The `parking_lot`, `arc_swap` and `AtomicCell` APIs, on the model checker's primitives.
//!
//! `ArcSwap` never blocks, so its wrapper uses the real type and adds a scheduling point before
//! each operation.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{AsRaw, Guard};
use shuttle::sync;
use shuttle::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(sync::Mutex<T>);

#[derive(Debug)]
pub(crate) struct MutexGuard<'a, T>(Option<sync::MutexGuard<'a, T>>);

#[derive(Debug, Default)]
pub(crate) struct Condvar(sync::Condvar);

#[derive(Debug)]
pub(crate) struct Waited;

#[derive(Debug)]
pub(crate) struct ArcSwap<T>(arc_swap::ArcSwap<T>, Step);

#[derive(Debug)]
pub(crate) struct ArcSwapOption<T>(arc_swap::ArcSwapOption<T>, Step);

#[derive(Debug)]
pub(crate) struct AtomicCell<T: Copy>(crossbeam_utils::atomic::AtomicCell<T>, Step);

/// A scheduling point.
#[derive(Debug, Default)]
struct Step(AtomicBool);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard(Some(self.0.lock().unwrap()))
    }

    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().ok().map(|guard| MutexGuard(Some(guard)))
    }

    pub(crate) fn try_lock_for(&self, _timeout: Duration) -> Option<MutexGuard<'_, T>> {
        self.try_lock()
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().unwrap()
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().unwrap()
    }
}

impl Condvar {
    pub(crate) fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let held = guard.0.take().unwrap();
        guard.0 = Some(self.0.wait(held).unwrap());
    }

    /// The model has no clock, so this never times out.
    pub(crate) fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, _until: Instant) -> Waited {
        self.wait(guard);
        Waited
    }

    pub(crate) fn notify_all(&self) {
        self.0.notify_all();
    }
}

impl Waited {
    pub(crate) const fn timed_out(&self) -> bool {
        false
    }
}

impl<T> ArcSwap<T> {
    pub(crate) fn new(value: Arc<T>) -> Self {
        Self(arc_swap::ArcSwap::new(value), Step::default())
    }

    pub(crate) fn from_pointee(value: T) -> Self {
        Self(arc_swap::ArcSwap::from_pointee(value), Step::default())
    }

    pub(crate) fn load(&self) -> Guard<Arc<T>> {
        self.1.take();
        self.0.load()
    }

    pub(crate) fn load_full(&self) -> Arc<T> {
        self.1.take();
        self.0.load_full()
    }

    pub(crate) fn store(&self, value: Arc<T>) {
        self.1.take();
        self.0.store(value);
    }
}

impl<T: Copy> From<T> for AtomicCell<T> {
    fn from(value: T) -> Self {
        Self(value.into(), Step::default())
    }
}

impl<T: Copy + Eq> AtomicCell<T> {
    pub(crate) fn load(&self) -> T {
        self.1.take();
        self.0.load()
    }

    pub(crate) fn store(&self, value: T) {
        self.1.take();
        self.0.store(value);
    }

    pub(crate) fn compare_exchange(&self, current: T, new: T) -> Result<T, T> {
        self.1.take();
        self.0.compare_exchange(current, new)
    }
}

impl<T> ArcSwapOption<T> {
    pub(crate) fn empty() -> Self {
        Self(arc_swap::ArcSwapOption::empty(), Step::default())
    }

    pub(crate) fn load(&self) -> Guard<Option<Arc<T>>> {
        self.1.take();
        self.0.load()
    }

    pub(crate) fn store(&self, value: Option<Arc<T>>) {
        self.1.take();
        self.0.store(value);
    }

    pub(crate) fn compare_and_swap(
        &self,
        current: impl AsRaw<T>,
        new: Option<Arc<T>>,
    ) -> Guard<Option<Arc<T>>> {
        self.1.take();
        self.0.compare_and_swap(current, new)
    }
}

impl Step {
    fn take(&self) {
        self.0.load(Ordering::SeqCst);
    }
}
