//! The queue and the threads that load the files of one device.
//!
//! Devices share no thread, so a stalled disk delays no other disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::time::Duration;
use std::{io, thread};

use alluvium_platform::cache::Loader;

use super::Load;
use crate::lock;

/// The number of threads per device, and so of windows in flight. Kafka has as many I/O threads.
const MAX_THREADS: usize = 8;

/// The time after which a thread without work exits.
const MAX_IDLE: Duration = Duration::from_secs(2);

static DISKS: Mutex<BTreeMap<u64, Weak<Disk>>> = Mutex::new(BTreeMap::new());

/// The loads of one device that need a thread.
#[derive(Debug, Default)]
pub(super) struct Disk {
    queue: Mutex<Queue>,
    has_work: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    loads: BTreeMap<Ticket, Weak<Load>>,
    tickets: u64,
    threads: usize,
    idle_threads: usize,
}

/// A place in the queue. Lower tickets are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(Priority, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A sender cannot continue without the load.
    Awaited,
    Ahead,
}

impl Disk {
    pub(super) fn of(device: u64) -> Arc<Self> {
        let mut disks = lock(&DISKS);
        disks.get(&device).and_then(Weak::upgrade).unwrap_or_else(|| {
            let disk = Arc::default();
            disks.retain(|_, it| it.strong_count() > 0);
            disks.insert(device, Arc::downgrade(&disk));
            disk
        })
    }

    /// Queues a load and finds a thread for it. Fails if the device has none, and none can start.
    pub(super) fn submit(self: &Arc<Self>, load: &Arc<Load>) -> io::Result<Ticket> {
        let mut queue = lock(&self.queue);
        let has_idle_thread = queue.idle_threads > queue.loads.len();
        if !has_idle_thread && queue.threads < MAX_THREADS {
            let disk = Arc::clone(self);
            match thread::Builder::new().name("net-load".into()).spawn(move || disk.work()) {
                Ok(_detached) => queue.threads += 1,
                Err(error) if queue.threads == 0 => return Err(error),
                Err(_) => {}
            }
        }
        let (ticket, has_sleeper) = (queue.push(load), queue.idle_threads > 0);
        drop(queue);
        if has_sleeper {
            self.has_work.notify_one();
        }
        Ok(ticket)
    }

    /// Queues a load again after its turn. The calling thread goes on to serve the queue.
    pub(super) fn requeue(&self, load: &Arc<Load>) -> Ticket {
        lock(&self.queue).push(load)
    }

    /// Moves a load before those that no sender waits for, unless a thread has just taken it.
    pub(super) fn promote(&self, ticket: &mut Ticket) {
        let mut queue = lock(&self.queue);
        if let Some(load) = queue.loads.remove(ticket) {
            ticket.0 = Priority::Awaited;
            queue.loads.insert(*ticket, load);
        }
    }

    pub(super) fn cancel(&self, ticket: Ticket) {
        lock(&self.queue).loads.remove(&ticket);
    }

    fn work(&self) {
        let mut loader = Loader::new();
        while let Some(load) = self.next() {
            if let Some(load) = load.upgrade() {
                load.take_turn(&mut loader);
            }
        }
    }

    /// Waits for a load. Returns `None` if the calling thread must exit.
    fn next(&self) -> Option<Weak<Load>> {
        let mut queue = lock(&self.queue);
        queue.idle_threads += 1;
        let waited = self.has_work.wait_timeout_while(queue, MAX_IDLE, |it| it.loads.is_empty());
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.idle_threads -= 1;
        let next = queue.loads.pop_first();
        queue.threads -= usize::from(next.is_none());
        next.map(|(_, load)| load)
    }
}

impl Queue {
    fn push(&mut self, load: &Arc<Load>) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(Priority::Ahead, self.tickets);
        self.loads.insert(ticket, Arc::downgrade(load));
        ticket
    }
}
