//! The commit thread, which writes async appends in order and commits them together.

pub(crate) mod searches;
pub(crate) mod worker;

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex};

use self::worker::Worker;
use super::round::Rounds;
use super::write::Write;
use crate::log::OpenLog;
use crate::log::consumers::ack::Ack;
use crate::log::consumers::workers::Caller;
use crate::log::keys::condition::KeyCondition;
use crate::log::room::usage::Waiter;
use crate::values::error::{Error, ErrorKind, Result};

/// The most bytes of appends that proceed even if their futures are dropped.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// What a job costs besides its batch.
const JOB_BYTES: usize = 256;

/// What the commit thread does for a job.
#[derive(Debug)]
pub(crate) enum Work {
    /// Appends the batch and replies once it is committed.
    Append(Vec<u8>),
    /// Like `Append`, but only if the log ends at this offset.
    AppendAt(Vec<u8>, u64),
    /// Like `Append`, but only if the condition holds.
    AppendIfLatest(Vec<u8>, Arc<KeyCondition>),
    /// Writes the acknowledgement, and replies once that is committed.
    Ack(Ack),
    /// Commits the write, which then holds its outcome.
    Atomic(Arc<Write>),
    /// Appends the batch, replies, and then commits it.
    AppendDeferred(Vec<u8>),
    /// Replies once the records below this offset are on disk, whatever the store's durability.
    Sync(u64),
    /// Commits everything that has been written to the log.
    Commit,
}

#[derive(Debug)]
struct Job {
    log: Arc<OpenLog>,
    work: Work,
    caller: Caller,
    reply: Reply,
    /// The offsets to commit, once the job is written.
    offsets: Option<Range<u64>>,
    /// The result of a slow search for its key conditions.
    searched: Option<Result<()>>,
    /// Whether the job waits for room in its log.
    is_parked: bool,
    waiter: Option<Waiter>,
}

impl Job {
    fn new(log: Arc<OpenLog>, work: Work, reply: Reply) -> Self {
        let caller = Caller::current();
        Self {
            log,
            work,
            caller,
            reply,
            offsets: None,
            searched: None,
            is_parked: false,
            waiter: None,
        }
    }

    fn batch(&self) -> Option<&[u8]> {
        match &self.work {
            Work::Append(batch)
            | Work::AppendAt(batch, _)
            | Work::AppendIfLatest(batch, _)
            | Work::AppendDeferred(batch) => Some(batch),
            Work::Atomic(_) | Work::Ack(..) | Work::Sync(_) | Work::Commit => None,
        }
    }

    fn size_bytes(&self) -> usize {
        JOB_BYTES
            + match &self.work {
                Work::Atomic(write) => write.size_bound(),
                _ => self.batch().map_or(0, <[u8]>::len),
            }
    }

    /// Returns whether the job must follow the earlier appends to its log.
    fn is_ordered(&self) -> bool {
        self.batch().is_some() || matches!(self.work, Work::Sync(u64::MAX))
    }

    fn is_awaited(&self) -> bool {
        self.reply.0.as_ref().is_some_and(|slot| !slot.lock().is_dropped)
    }

    /// Records the result of the write. Only a failure or a deferred append replies at once.
    fn written(&mut self, result: Result<Range<u64>>) {
        self.offsets = result.as_ref().ok().cloned();
        if self.offsets.is_none() || matches!(self.work, Work::AppendDeferred(_)) {
            self.reply.send(|| result);
        }
    }
}

/// The offsets or the error of a job, or the task that waits for them.
#[derive(Debug, Default)]
struct Slot {
    result: Option<Result<Range<u64>>>,
    waker: Option<Waker>,
    is_answered: bool,
    /// Whether the ticket is gone.
    is_dropped: bool,
}

/// Completes a [`Ticket`]. Dropping it unanswered fails the ticket, so that no task waits forever.
#[derive(Debug)]
struct Reply(Option<Arc<Mutex<Slot>>>);

impl Reply {
    fn send(&mut self, result: impl FnOnce() -> Result<Range<u64>>) {
        let Some(slot) = self.0.take() else { return };
        let result = result();
        let mut slot = slot.lock();
        (slot.result, slot.is_answered) = (Some(result), true);
        let waker = slot.waker.take();
        drop(slot);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.send(|| Err(closed()));
    }
}

/// A submitted job. Dropping it withdraws a job that waits for room in the queue or in its log.
#[derive(Debug)]
pub(crate) struct Ticket {
    slot: Arc<Mutex<Slot>>,
    queue: Arc<Queue>,
    waiting: Option<u64>,
}

impl Ticket {
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<Result<Range<u64>>> {
        let mut slot = self.slot.lock();
        if let Some(result) = slot.result.take() {
            return Poll::Ready(result);
        }
        if !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            slot.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut slot = self.slot.lock();
        slot.is_dropped = true;
        if !slot.is_answered {
            drop(slot);
            drop(self.waiting.and_then(|number| self.queue.jobs.lock().waiting.remove(&number)));
            self.queue.retry_parked();
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    jobs: Mutex<Jobs>,
    has_work: Condvar,
}

impl Wake for Queue {
    fn wake(self: Arc<Self>) {
        self.retry_parked();
    }
}

impl Queue {
    /// Makes the thread look at the jobs that wait for room in a log, or for a search.
    pub(crate) fn retry_parked(&self) {
        self.jobs.lock().is_retry_due = true;
        self.has_work.notify_one();
    }
}

#[derive(Debug, Default)]
struct Jobs {
    is_retry_due: bool,
    admitted: Vec<Job>,
    admitted_bytes: usize,
    /// The jobs for which there is no room yet, in order. Each has a live future.
    waiting: BTreeMap<u64, Job>,
    waiting_count: u64,
    /// `None` until the first job.
    thread: Option<JoinHandle<()>>,
    is_closed: bool,
}

impl Jobs {
    fn admit(&mut self, job: Job) {
        self.admitted_bytes += job.size_bytes();
        self.admitted.push(job);
    }

    /// Takes the admitted jobs, and admits waiting ones in their place.
    fn take(&mut self) -> Vec<Job> {
        let next = Vec::with_capacity(self.admitted.len());
        let taken = mem::replace(&mut self.admitted, next);
        self.admitted_bytes = 0;
        while self.admitted_bytes < MAX_QUEUED_BYTES
            && let Some((_, job)) = self.waiting.pop_first()
        {
            self.admit(job);
        }
        taken
    }
}

/// The queue of a store. The thread holds no handle of the store, so it never closes it.
pub(crate) struct CommitQueue {
    queue: Arc<Queue>,
    rounds: Arc<Rounds>,
}

impl CommitQueue {
    pub(crate) fn new(queue: Arc<Queue>, rounds: Arc<Rounds>) -> Self {
        Self { queue, rounds }
    }

    /// Starts the thread, unless it runs.
    pub(crate) fn start(&self) -> Result<()> {
        self.start_locked(&mut self.queue.jobs.lock())
    }

    fn start_locked(&self, jobs: &mut Jobs) -> Result<()> {
        if jobs.is_closed {
            return Err(closed());
        }
        if jobs.thread.is_none() {
            let (queue, rounds) = (Arc::clone(&self.queue), Arc::clone(&self.rounds));
            let worker = Worker { queue, rounds };
            let builder = thread::Builder::new().name("store-commit".into());
            jobs.thread = Some(builder.spawn(move || worker.run())?);
        }
        Ok(())
    }

    /// Queues a job behind all earlier ones.
    pub(crate) fn submit(&self, log: Arc<OpenLog>, work: Work) -> Result<Ticket> {
        let slot = Arc::<Mutex<Slot>>::default();
        let job = Job::new(log, work, Reply(Some(Arc::clone(&slot))));
        let jobs = &mut *self.queue.jobs.lock();
        self.start_locked(jobs)?;
        let mut waiting = None;
        if jobs.waiting.is_empty() && jobs.admitted_bytes < MAX_QUEUED_BYTES {
            jobs.admit(job);
            self.queue.has_work.notify_one();
        } else {
            jobs.waiting_count += 1;
            jobs.waiting.insert(jobs.waiting_count, job);
            waiting = Some(jobs.waiting_count);
        }
        Ok(Ticket { slot, queue: Arc::clone(&self.queue), waiting })
    }

    /// Commits a log in the background. There is at most one such job per log.
    pub(crate) fn request_commit(&self, log: &Arc<OpenLog>) {
        if !log.is_commit_queued.swap(true, Ordering::AcqRel) {
            let job = Job::new(Arc::clone(log), Work::Commit, Reply(None));
            let mut jobs = self.queue.jobs.lock();
            // Closing the store commits every log.
            if !jobs.is_closed {
                jobs.admit(job);
                self.queue.has_work.notify_one();
            }
        }
    }

    /// Completes the queued jobs, and refuses new ones.
    pub(crate) fn stop(&self) {
        let mut jobs = self.queue.jobs.lock();
        jobs.is_closed = true;
        let thread = jobs.thread.take();
        drop(jobs);
        self.queue.has_work.notify_one();
        // A waker can run its task on the commit thread, and that task can drop the store.
        if let Some(thread) = thread.filter(|it| it.thread().id() != thread::current().id()) {
            // The panic hook has already reported any panic.
            drop(thread.join());
        }
    }
}

fn closed() -> Error {
    Error::new(ErrorKind::Closed, "the store is closed")
}
