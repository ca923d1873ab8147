//! The crate's synchronization primitives. With `--cfg shuttle` they are replaced by those of the
//! model checker. See `cargo xtask schedules`.

#[cfg(all(test, shuttle))]
#[path = "../schedules/model.rs"]
mod model;

#[cfg(not(all(test, shuttle)))]
pub(crate) use {
    arc_swap::{ArcSwap, ArcSwapOption},
    crossbeam_utils::atomic::AtomicCell,
    parking_lot::{Condvar, Mutex, MutexGuard},
    std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize},
};

/// A mutex and condition variable whose `notify_all` wakes all waiters at once, not one by one.
pub(crate) mod broadcast {
    #[cfg(all(test, shuttle))]
    pub(crate) use shuttle::sync::{Condvar, Mutex, MutexGuard};
    #[cfg(not(all(test, shuttle)))]
    pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
}

#[cfg(all(test, shuttle))]
pub(crate) use {
    model::{ArcSwap, ArcSwapOption, AtomicCell, Condvar, Mutex, MutexGuard},
    shuttle::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize},
};
