//! The executors of a manager's background tasks.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use alluvium_log::hosting::Lease;
use alluvium_log::tasks::{Background, Disk, Task};
use parking_lot::Mutex;

use super::data_dir::DataDir;

/// Each executor has its own thread, unless the caller supplies one executor for all.
#[derive(Debug)]
pub(super) struct Executors {
    /// In `log.dirs` order.
    dirs: Vec<Arc<Lease>>,
    /// For tasks that may wait for any directory.
    pub(super) any_dir: Lease,
    /// For tasks that wait for no directory.
    pub(super) monitor: Lease,
}

impl Executors {
    pub(super) fn new(
        supplied: Option<Arc<dyn Background>>,
        dirs: &[Arc<DataDir>],
    ) -> io::Result<Self> {
        let lease = |dir: &Arc<DataDir>| {
            let share = |executor: Arc<dyn Background>| {
                // An inline task takes no thread from the executor, and must not wait for a turn.
                let waiting = (dirs.len() > 1 && executor.has_timers()).then(Arc::default);
                Arc::new(Share { executor, disk: dir.disk.clone(), waiting }) as _
            };
            Lease::on_disk(supplied.clone().map(share), &dir.disk).map(Arc::new)
        };
        Ok(Self {
            dirs: dirs.iter().map(lease).collect::<io::Result<_>>()?,
            // No log directory has these IDs.
            monitor: Lease::on_disk(supplied.clone(), &Disk::nth(0, usize::MAX))?,
            any_dir: Lease::on_disk(supplied, &Disk::of(0))?,
        })
    }

    pub(super) fn of(&self, dir: &DataDir) -> Arc<dyn Background> {
        Arc::<Lease>::clone(&self.dirs[dir.index])
    }

    /// Returns whether a task can schedule itself again. Without timers, it would recurse.
    pub(super) fn have_timers(&self) -> bool {
        // Either the caller's executor serves all, or each has timers.
        self.any_dir.has_timers()
    }

    pub(super) fn release(&self) {
        let dirs = self.dirs.iter().map(Arc::as_ref);
        dirs.chain([&self.any_dir, &self.monitor]).for_each(Lease::release);
    }
}

/// One directory's share of the caller's executor: one thread at a time, so that a stalled
/// directory cannot occupy them all.
#[derive(Debug)]
struct Share {
    executor: Arc<dyn Background>,
    disk: Disk,
    /// `None` for a manager's only directory, which may use every thread, or an inline executor.
    waiting: Option<Arc<Waiting>>,
}

/// The due tasks that follow the running one, or `None` if no task is running.
type Waiting = Mutex<Option<VecDeque<Task>>>;

impl Background for Share {
    fn after(&self, delay_ms: u64, task: Task) {
        let (disk, waiting, name) = (self.disk.clone(), self.waiting.clone(), task.name());
        let work = move || match waiting {
            Some(waiting) => run_in_turn(&waiting, &disk, task),
            None => run(&disk, task),
        };
        self.executor.after(delay_ms, Task::new(name, work));
    }

    fn has_timers(&self) -> bool {
        self.executor.has_timers()
    }
}

/// Queues `task`, and serves the queue unless another thread does.
fn run_in_turn(waiting: &Waiting, disk: &Disk, task: Task) {
    let mut queue = waiting.lock();
    if let Some(queue) = &mut *queue {
        return queue.push_back(task);
    }
    *queue = Some([task].into());
    let mut result = Ok(());
    while let Some(task) = queue.as_mut().and_then(VecDeque::pop_front) {
        drop(queue);
        result = result.and(catch_unwind(AssertUnwindSafe(|| run(disk, task))));
        queue = waiting.lock();
    }
    *queue = None;
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

fn run(disk: &Disk, task: Task) {
    let _pending = disk.track();
    task.run();
}
