//! The rare disk waits of reads that run on the runtime's threads.
//!
//! Each wait takes a thread out of the runtime, which has 512 to spare by default. The counts are
//! process-wide, like the disks.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::LocalKey;

use alluvium_log_manager::tasks::Disk;
use alluvium_platform::blocking;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::block_in_place;

/// The waiting threads that any disks may have together.
const SHARED_THREADS: usize = 64;
/// The waiting threads that each disk may have regardless of the others.
const OWN_THREADS: usize = 8;

static WAITING: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The ID of the disk that this thread reads.
    static DISK: Cell<Option<(u64, usize)>> = const { Cell::new(None) };
    /// The permit to release before a wait.
    static PERMIT: Cell<Option<OwnedSemaphorePermit>> = const { Cell::new(None) };
}

/// Runs `task`. Before each of its disk waits, moves the thread's other tasks to another thread.
pub(super) fn with_disk_handoff<T>(task: impl Future<Output = T>) -> impl Future<Output = T> {
    // An `async fn` would store the task twice: as its argument, and pinned.
    let mut task = Box::pin(task);
    poll_fn(move |context| blocking::with_handler(hand_off, || task.as_mut().poll(context)))
}

fn hand_off(wait: &mut dyn FnMut()) {
    let disk = DISK.get().map(|(device, index)| Disk::nth(device, index));
    let _counted = disk.map(|disk| (disk.track(), Wait::start(&disk)));
    drop(PERMIT.take());
    // The control plane's runtime has only its own thread, and tokio would panic.
    let is_alone = |it: Handle| it.runtime_flavor() == RuntimeFlavor::CurrentThread;
    if Handle::try_current().is_ok_and(is_alone) { wait() } else { block_in_place(wait) }
}

/// Runs `work`, and counts its waits as pending operations of `disk`.
pub(crate) fn charged_to<T>(disk: &Disk, work: impl FnOnce() -> T) -> T {
    let _restore = Restore(&DISK, DISK.replace(Some(disk.id())));
    work()
}

/// Runs `work`, and holds `permit` until its first wait.
pub(super) fn holding<T>(permit: Option<OwnedSemaphorePermit>, work: impl FnOnce() -> T) -> T {
    let _restore = Restore(&PERMIT, PERMIT.replace(permit));
    work()
}

/// Returns whether [`await_room`] may wait for any disk.
pub(crate) fn is_crowded() -> bool {
    WAITING.load(Ordering::Relaxed) >= SHARED_THREADS
}

/// Returns whether another thread may wait for `disk`.
pub(crate) fn has_room(disk: &Disk) -> bool {
    !is_crowded() || Waits::of(disk).threads.load(Ordering::Relaxed) < OWN_THREADS
}

/// Waits until another thread may wait for `disk`. This function is cancel safe.
pub(crate) async fn await_room(disk: &Disk) {
    if is_crowded() {
        let waits = Waits::of(disk);
        let _first = waits.queue.lock().await;
        while !has_room(disk) {
            waits.ended.notified().await;
        }
    }
}

/// The threads and tasks that wait for one disk.
#[derive(Default)]
struct Waits {
    threads: AtomicUsize,
    ended: Notify,
    queue: tokio::sync::Mutex<()>,
}

impl Waits {
    fn of(disk: &Disk) -> Arc<Self> {
        static ALL: Mutex<BTreeMap<(u64, usize), Arc<Waits>>> = Mutex::new(BTreeMap::new());
        Arc::clone(ALL.lock().entry(disk.id()).or_default())
    }
}

/// A waiting thread, counted until it is dropped.
struct Wait(Arc<Waits>);

impl Wait {
    fn start(disk: &Disk) -> Self {
        let waits = Waits::of(disk);
        waits.threads.fetch_add(1, Ordering::Relaxed);
        WAITING.fetch_add(1, Ordering::Relaxed);
        Self(waits)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        WAITING.fetch_sub(1, Ordering::Relaxed);
        self.0.threads.fetch_sub(1, Ordering::Relaxed);
        self.0.ended.notify_one();
    }
}

/// Restores a thread-local value, also during unwinding.
struct Restore<T: 'static>(&'static LocalKey<Cell<Option<T>>>, Option<T>);

impl<T> Drop for Restore<T> {
    fn drop(&mut self) {
        self.0.set(self.1.take());
    }
}
