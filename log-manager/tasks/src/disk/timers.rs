//! The default executor of a disk. One thread times the tasks of all disks, and hands them over.

use std::io;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Disk, Lane};
use crate::{Background, Scheduler, Task};

#[derive(Debug)]
struct Timers {
    scheduler: Arc<Scheduler>,
    disk: Disk,
}

impl Disk {
    /// Returns an executor that runs its tasks on [`Lane::Background`].
    ///
    /// The timer thread ends, and discards the tasks that are not due, when the process drops its
    /// last such executor.
    ///
    /// # Errors
    ///
    /// Returns an error if the timer thread cannot be spawned.
    pub fn background(&self) -> io::Result<Arc<dyn Background>> {
        static SCHEDULER: Mutex<Weak<Scheduler>> = Mutex::new(Weak::new());
        let mut shared = SCHEDULER.lock();
        let scheduler = shared.upgrade().map_or_else(|| Scheduler::start(1).map(Arc::new), Ok)?;
        *shared = Arc::downgrade(&scheduler);
        Ok(Arc::new(Timers { scheduler, disk: self.clone() }))
    }
}

impl Background for Timers {
    fn after(&self, delay_ms: u64, task: Task) {
        let (disk, name) = (self.disk.clone(), task.name());
        let hand_over = move || disk.spawn(Lane::Background, || task.run());
        self.scheduler.after(delay_ms, Task::new(name, hand_over));
    }
}
