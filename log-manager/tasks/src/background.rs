//! Deferred log work: flushing after a roll, deleting files and writing checkpoints.
//!
//! Tasks run outside the log's writer lock, on the [`Background`] executor that the caller chose.

mod backoff;
mod queue;
mod scheduler;

use std::sync::{Arc, OnceLock, Weak};
use std::{fmt, io};

use parking_lot::Mutex;

pub use backoff::backoff_ms;
pub use queue::TaskQueue;
pub use scheduler::Scheduler;

/// A named unit of background work.
pub struct Task {
    name: &'static str,
    work: Box<dyn FnOnce() + Send>,
}

impl Task {
    /// Creates a task. `name` describes it for diagnostics.
    #[must_use]
    pub fn new(name: &'static str, work: impl FnOnce() + Send + 'static) -> Self {
        Self { name, work: Box::new(work) }
    }

    /// Returns the task's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Runs the task on the calling thread.
    pub fn run(self) {
        (self.work)();
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An executor for a log's deferred work, such as flushing after a roll or deleting files.
///
/// [`Scheduler`] runs tasks on threads, [`TaskQueue`] when polled, and [`Inline`] immediately.
pub trait Background: fmt::Debug + Send + Sync {
    /// Schedules `task` to run once, at least `delay_ms` milliseconds from now.
    fn after(&self, delay_ms: u64, task: Task);
}

/// Returns a shared executor with one thread. It runs tasks [`Inline`] for as long as the thread
/// cannot be spawned.
///
/// The thread ends, and discards its pending tasks, when the last returned handle is dropped.
#[must_use]
pub fn process_default() -> Arc<dyn Background> {
    default_for(0)
}

/// The most default executors. One disk can have a device ID for each directory, as with Btrfs
/// subvolumes.
const MAX_DEFAULTS: usize = 8;

fn default_for(device: u64) -> Arc<dyn Background> {
    device_default(device).unwrap_or_else(|error| {
        tracing::warn!(target: "alluvium_log_manager::log", %error, "cannot spawn a background thread; running tasks inline");
        Arc::new(Unstarted(device, OnceLock::new()))
    })
}

/// Returns the executor that the logs on a device (`st_dev`) share. Up to eight devices get their
/// own thread, and the others share the last one.
///
/// # Errors
///
/// Returns an error if the thread cannot be spawned.
pub fn device_default(device: u64) -> io::Result<Arc<dyn Background>> {
    static SCHEDULERS: Mutex<Vec<(u64, Weak<Scheduler>)>> = Mutex::new(Vec::new());
    let mut all = SCHEDULERS.lock();
    all.retain(|(_, it)| it.strong_count() > 0);
    let index = all.iter().position(|it| it.0 == device).unwrap_or(all.len().min(MAX_DEFAULTS - 1));
    if index == all.len() {
        all.push((device, Weak::new()));
    }
    let shared = &mut all[index].1;
    let scheduler = shared.upgrade().map_or_else(|| Scheduler::start(1).map(Arc::new), Ok)?;
    *shared = Arc::downgrade(&scheduler);
    Ok(scheduler)
}

/// The default executor of a device, whose thread each task tries to spawn until it runs.
#[derive(Debug)]
struct Unstarted(u64, OnceLock<Arc<dyn Background>>);

impl Background for Unstarted {
    fn after(&self, delay_ms: u64, task: Task) {
        if let Some(started) = self.1.get() {
            return started.after(delay_ms, task);
        }
        match device_default(self.0) {
            Ok(started) => self.1.get_or_init(|| started).after(delay_ms, task),
            Err(_) => task.run(),
        }
    }
}

/// A handle of an executor that can be released before it is dropped, so that a closed log keeps
/// no thread alive.
#[derive(Debug)]
pub struct Lease(Mutex<Option<Arc<dyn Background>>>);

impl Lease {
    /// Holds `background`, or else the [`process_default`].
    #[must_use]
    pub fn new(background: Option<Arc<dyn Background>>) -> Self {
        Self::on_device(background, 0)
    }

    /// Holds `background`, or else the [`device_default`], so that a stalled disk delays no other.
    #[must_use]
    pub fn on_device(background: Option<Arc<dyn Background>>, device: u64) -> Self {
        Self(Mutex::new(Some(background.unwrap_or_else(|| default_for(device)))))
    }

    /// Drops the handle, which can wait for a running task. Later tasks are discarded.
    pub fn release(&self) {
        let background = self.0.lock().take();
        drop(background);
    }
}

impl Background for Lease {
    fn after(&self, delay_ms: u64, task: Task) {
        let background = self.0.lock().clone();
        if let Some(background) = background {
            background.after(delay_ms, task);
        }
    }
}

/// An executor that runs each task immediately on the calling thread, ignoring its delay.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Inline;

impl Background for Inline {
    fn after(&self, _delay_ms: u64, task: Task) {
        task.run();
    }
}

#[test]
fn each_device_has_its_own_default_thread_up_to_the_limit() {
    let leases: Vec<_> = (1..=100).chain([1]).map(|it| Lease::on_device(None, it)).collect();
    let thread_of = |lease: &Lease| {
        let (sender, receiver) = std::sync::mpsc::channel();
        lease
            .after(0, Task::new("test", move || sender.send(std::thread::current().id()).unwrap()));
        receiver.recv().unwrap()
    };
    let threads: Vec<_> = leases.iter().map(thread_of).collect();
    assert!(threads[0] != threads[1] && threads[0] == threads[100]);
    assert_eq!(threads.iter().collect::<std::collections::HashSet<_>>().len(), MAX_DEFAULTS);
    let late = Lease::new(Some(Arc::new(Unstarted(1, OnceLock::new()))));
    assert_eq!([thread_of(&late), thread_of(&late)], [threads[0]; 2]);
}
