//! The commit thread, which writes async appends in order and commits them together.

pub(crate) mod searches;
pub(crate) mod worker;

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, ready};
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
        self.reply.0.as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Records the result of the write. Only a failure or a deferred append replies at once.
    fn written(&mut self, result: Result<Range<u64>>) {
        self.offsets = result.as_ref().ok().cloned();
        if self.offsets.is_none() || matches!(self.work, Work::AppendDeferred(_)) {
            self.reply.send(|| result);
        }
    }
}

/// The offsets or the error of a job.
type Answer = Result<Range<u64>>;

/// Completes a [`Ticket`]. Dropping it unanswered fails the ticket, so that no task waits forever.
#[derive(Debug)]
struct Reply(Option<oneshot::Sender<Answer>>);

impl Reply {
    fn send(&mut self, answer: impl FnOnce() -> Answer) {
        if let Some(sender) = self.0.take() {
            // The caller may have dropped the ticket.
            drop(sender.send(answer()));
        }
    }
}

/// A submitted job. Dropping it withdraws a job that waits for room in the queue or in its log.
#[derive(Debug)]
pub(crate) struct Ticket {
    /// `None` once the answer has been returned.
    receiver: Option<oneshot::AsyncReceiver<Answer>>,
    queue: Arc<Queue>,
    waiting: Option<u64>,
}

impl Future for Ticket {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let receiver = self.receiver.as_mut().expect("`Ticket` polled after completion");
        let answer = ready!(Pin::new(receiver).poll(context));
        self.receiver = None;
        Poll::Ready(answer.unwrap_or_else(|_unanswered| Err(closed())))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Some(receiver) = self.receiver.take().filter(|it| !it.has_message()) else { return };
        // First, so that the commit thread finds a parked job no longer awaited when it wakes.
        drop(receiver);
        drop(self.waiting.and_then(|number| self.queue.jobs.lock().waiting.remove(&number)));
        self.queue.retry_parked();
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
        let (sender, receiver) = oneshot::async_channel();
        let job = Job::new(log, work, Reply(Some(sender)));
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
        Ok(Ticket { receiver: Some(receiver), queue: Arc::clone(&self.queue), waiting })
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
