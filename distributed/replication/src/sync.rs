//! Locks whose holder may wait for the disk.
//!
//! A long wait for one counts as a disk wait, so that an async caller's blocking handler sees it.

use std::time::Duration;

use alluvium_platform::blocking;
use parking_lot::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

/// The wait that is cheaper than handing a runtime thread's tasks to another thread.
const SHORT_WAIT: Duration = Duration::from_micros(500);

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(parking_lot::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(parking_lot::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock_for(SHORT_WAIT).unwrap_or_else(|| blocking::run(|| self.0.lock()))
    }

    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.0.get_mut()
    }
}

#[derive(Debug, Default)]
pub(crate) struct RwLock<T>(parking_lot::RwLock<T>);

impl<T> RwLock<T> {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.try_read_for(SHORT_WAIT).unwrap_or_else(|| blocking::run(|| self.0.read()))
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.try_write().unwrap_or_else(|| blocking::run(|| self.0.write()))
    }
}
