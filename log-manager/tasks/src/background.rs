//! Deferred log work: flushing after a roll, deleting files and writing checkpoints.
//!
//! Tasks run outside the log's writer lock, on the [`Background`] executor that the caller chose.

mod backoff;
mod queue;
mod scheduler;

use std::sync::{Arc, OnceLock};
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
}

/// Returns a shared executor with one thread. It runs tasks [`Inline`] for as long as the thread
/// cannot be spawned.
///
/// The thread ends, and discards its pending tasks, when the last returned handle is dropped.
#[deprecated(since = "0.1.5", note = "use `device_default`, so that no disk delays another")]
#[must_use]
pub fn process_default() -> Arc<dyn Background> {
    default_for(&Disk::of(0))
}

fn default_for(disk: &Disk) -> Arc<dyn Background> {
    disk.background().unwrap_or_else(|error| {
        tracing::warn!(target: "alluvium_log_manager::log", %error, "cannot spawn a background thread; running tasks inline");
        Arc::new(Unstarted(disk.clone(), OnceLock::new()))
    })
}

/// Returns the executor that the logs on a device (`st_dev`) share: [`Disk::background`].
///
/// # Errors
///
/// Returns an error if the thread cannot be spawned.
pub fn device_default(device: u64) -> io::Result<Arc<dyn Background>> {
    Disk::of(device).background()
}

/// The default executor of a device, whose thread each task tries to spawn until it runs.
#[derive(Debug)]
struct Unstarted(Disk, OnceLock<Arc<dyn Background>>);

impl Background for Unstarted {
    fn after(&self, delay_ms: u64, task: Task) {
        if let Some(started) = self.1.get() {
            return started.after(delay_ms, task);
        }
        match self.0.background() {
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
    /// Holds `background`, or else the [`device_default`] of device 0.
    #[must_use]
    pub fn new(background: Option<Arc<dyn Background>>) -> Self {
        Self::on_device(background, 0)
    }

    /// Holds `background`, or else the [`device_default`], so that a stalled disk delays no other.
    #[must_use]
    pub fn on_device(background: Option<Arc<dyn Background>>, device: u64) -> Self {
        Self::on_disk(background, &Disk::of(device))
    }

    /// Holds `background`, or else the disk's own executor.
    #[must_use]
    pub fn on_disk(background: Option<Arc<dyn Background>>, disk: &Disk) -> Self {
        Self(Mutex::new(Some(background.unwrap_or_else(|| default_for(disk)))))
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
fn an_executor_that_could_not_start_tries_again() {
    let (late, (sender, receiver)) =
        (Unstarted(Disk::of(1), OnceLock::new()), std::sync::mpsc::channel());
    for sender in [sender.clone(), sender] {
        late.after(0, Task::new("test", move || sender.send(std::thread::current()).unwrap()));
        assert_eq!(receiver.recv().unwrap().name(), Some("log-task"));
    }
}
