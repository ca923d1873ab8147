//! Deferred log work: flushing after a roll, deleting files and writing checkpoints.
//!
//! Tasks run outside the log's writer lock, on the [`Background`] executor that the caller chose.

mod backoff;
mod queue;
mod scheduler;

use std::fmt;
use std::sync::{Arc, Weak};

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

/// Returns the default executor: one thread per process, or [`Inline`] if it cannot be spawned.
///
/// The thread ends, and discards its pending tasks, when the last returned handle is dropped.
#[must_use]
pub fn process_default() -> Arc<dyn Background> {
    static SCHEDULER: Mutex<Weak<Scheduler>> = Mutex::new(Weak::new());
    let mut shared = SCHEDULER.lock();
    match shared.upgrade().map_or_else(|| Scheduler::start(1).map(Arc::new), Ok) {
        Ok(scheduler) => {
            *shared = Arc::downgrade(&scheduler);
            scheduler
        }
        Err(error) => {
            tracing::warn!(target: "alluvium_log_manager::log", %error, "cannot spawn a background thread; running tasks inline");
            Arc::new(Inline)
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
        Self(Mutex::new(Some(background.unwrap_or_else(process_default))))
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
