//! Deferred log work: flushing after a roll, deleting files and writing checkpoints.
//!
//! Tasks run outside the log's writer lock, on the [`Background`] executor that the caller chose.

mod backoff;
mod queue;
mod scheduler;

use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;

pub use backoff::backoff_ms;
pub use queue::TaskQueue;
pub use scheduler::Scheduler;

use crate::Disk;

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

    /// Returns `false` if [`after`](Self::after) runs each task before it returns, whatever the
    /// delay. A task must not reschedule itself on such an executor, because that would recurse.
    fn has_timers(&self) -> bool {
        true
    }
}

/// A handle of an executor that can be released before it is dropped, so that a closed log keeps
/// no thread alive.
#[derive(Debug)]
pub struct Lease(Mutex<Option<Arc<dyn Background>>>);

impl Lease {
    /// Holds `background`, or else the [disk's own executor](Disk::background).
    ///
    /// # Errors
    ///
    /// Returns an error if the thread of the disk's executor cannot be spawned.
    pub fn on_disk(background: Option<Arc<dyn Background>>, disk: &Disk) -> io::Result<Self> {
        let background = background.map_or_else(|| disk.background(), Ok)?;
        Ok(Self(Mutex::new(Some(background))))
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

    fn has_timers(&self) -> bool {
        self.0.lock().as_ref().is_none_or(|background| background.has_timers())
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

    fn has_timers(&self) -> bool {
        false
    }
}
