//! Commits that a task awaits.
//!
//! A log with pending futures has one job in its disk's queue. The job runs the blocking commit
//! for all of them, so it shares syncs and the journal with blocking callers. The log's
//! `Background` is not used: it may run inline, wait to be polled, or be busy with a long flush.

use std::mem;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use alluvium_record_format::Offset;
use alluvium_tasks::Lane;

use crate::log::{InFlight, Log, LogError, Shared, Unshown, offset_after};
use crate::sync::Mutex;

type Outcome = Result<Offset, LogError>;

/// A future that resolves to the durable offset, created by [`Log::commit_through_async`].
///
/// It is `Send` and `'static`, and does not keep the log open.
#[derive(Debug)]
#[must_use = "the records may not be durable until the future resolves"]
pub struct Committed {
    last: Offset,
    log_start: Offset,
    reply: Arc<Mutex<Reply>>,
}

#[derive(Debug, Default)]
struct Reply {
    outcome: Option<Outcome>,
    waker: Option<Waker>,
    /// The lowest truncation offset since the call.
    truncated_to: Option<Offset>,
}

impl Future for Committed {
    type Output = Result<Offset, LogError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut reply = self.reply.lock();
        if let Some(outcome) = reply.outcome.take() {
            // The log can have been truncated since the sync.
            let end = outcome?.min(reply.truncated_to.unwrap_or(Offset::MAX));
            let (offset, min, max) = (self.last, self.log_start.min(end), offset_after(end, -1));
            return Poll::Ready((offset < end).then_some(end).ok_or(LogError::OffsetOutOfRange {
                offset,
                min,
                max,
            }));
        }
        let previous = reply.waker.replace(context.waker().clone());
        drop((reply, previous));
        Poll::Pending
    }
}

impl Log {
    /// Makes the records up to and including `last` durable, and resolves to the durable offset.
    ///
    /// The future holds no thread and works on any runtime. All pending commits of a log share one
    /// sync. The syncs of one disk run on at most 16 threads, which exit when they are idle. If the
    /// process cannot start any of them, this call runs the sync itself.
    ///
    /// # Cancel safety
    ///
    /// The commit starts with this call. Dropping the future does not stop it or affect any other.
    ///
    /// # Errors
    ///
    /// | Error | Cause |
    /// |---|---|
    /// | `OffsetOutOfRange` | `last` is not in the log yet, or is truncated during the wait |
    /// | `Closed` | The log is closed, deleted or dropped first; the records may still be durable |
    /// | `Offline` | A sync failed |
    ///
    /// After a [`Shortage`](alluvium_platform::Shortage), the caller can commit again.
    ///
    /// # Examples
    ///
    /// See [`append_as_leader_async`](Self::append_as_leader_async).
    #[doc(alias = "commit_async")]
    pub fn commit_through_async(&self, last: Offset) -> Committed {
        self.start_commit(last, None)
    }

    /// Like [`commit_through_async`](Self::commit_through_async), for the append that wrote `last`.
    /// As in a blocking append, the log stays open for the commit, and a close does not fail it.
    pub(in crate::log) fn commit_append_async(&self, last: Offset) -> Committed {
        self.start_commit(last, Some(Appender { unshown: None, log: self.clone() }))
    }

    /// Like [`commit_append_async`](Self::commit_append_async), and then shows the batch to
    /// consumers. The job does that, so it also happens if the future is dropped.
    pub(in crate::log) fn commit_and_show_async(&self, unshown: Unshown) -> Committed {
        self.shared.flusher.commits.group.count_task();
        let last = unshown.last;
        self.start_commit(last, Some(Appender { unshown: Some(unshown), log: self.clone() }))
    }

    fn start_commit(&self, last: Offset, appender: Option<Appender>) -> Committed {
        let (shared, reply) = (&self.shared, Arc::<Mutex<Reply>>::default());
        let waiter = Waiter { last, reply: Arc::downgrade(&reply), appender };
        let future = Committed { last, log_start: shared.local_log_start(), reply };
        // Under the lock, a truncation or close is either visible here or finds the waiter.
        let mut waiters = shared.flusher.commits.waiters.lock();
        waiters.track(&future.reply);
        if let Some(outcome) = waiter.outcome(shared) {
            drop(waiters);
            resolve(vec![(waiter, outcome)]);
            return future;
        }
        waiters.pending.push(waiter);
        let has_job = mem::replace(&mut waiters.has_job, true);
        drop(waiters);
        // A close has missed this waiter and may wait for it. A waker can run that close on the
        // thread of the existing job.
        if !has_job || shared.check_open().is_err() {
            let job = Job::new(shared);
            self.disk().repeat(Lane::Commit, move || job.run());
        }
        future
    }
}

/// The pending futures of one log.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    pending: Vec<Waiter>,
    /// Also those that are resolved, but may not have been polled.
    replies: Vec<Weak<Mutex<Reply>>>,
    has_job: bool,
}

impl Waiters {
    /// Records a truncation, so that later records at the same offsets satisfy no earlier waiter.
    pub(super) fn truncated(&mut self, offset: Offset) {
        for reply in self.replies.iter().filter_map(Weak::upgrade) {
            let truncated_to = &mut reply.lock().truncated_to;
            *truncated_to = Some(truncated_to.map_or(offset, |it| it.min(offset)));
        }
    }

    fn track(&mut self, reply: &Arc<Mutex<Reply>>) {
        if self.replies.len() == self.replies.capacity() {
            self.replies.retain(|it| it.strong_count() > 0);
            self.replies.reserve(self.replies.len());
        }
        self.replies.push(Arc::downgrade(reply));
    }
}

#[derive(Debug)]
struct Waiter {
    last: Offset,
    reply: Weak<Mutex<Reply>>,
    appender: Option<Appender>,
}

/// An append that waits for its commit.
#[derive(Debug)]
struct Appender {
    /// Dropped first, because dropping the last clone of the log waits for it.
    unshown: Option<Unshown>,
    log: Log,
}

impl Waiter {
    /// Returns the result, or `None` if the waiter needs a sync.
    fn outcome(&self, shared: &Shared) -> Option<Outcome> {
        let (last, durable) = (self.last, shared.flusher.commits.durable());
        let truncated_to = self.reply.upgrade().and_then(|it| it.lock().truncated_to);
        let end = shared.log_end().min(truncated_to.unwrap_or(Offset::MAX));
        // A full truncation also deletes the records below its offset.
        if last >= end || (truncated_to.is_some() && last < shared.local_log_start()) {
            let (min, max) = (shared.local_log_start(), offset_after(end, -1));
            Some(Err(LogError::OffsetOutOfRange { offset: last, min, max }))
        } else if durable > last {
            Some(Ok(durable.min(shared.log_end())))
        } else if self.appender.is_some() {
            shared.health.check().err().map(Err)
        } else {
            shared.check_open().err().map(Err)
        }
    }

    /// Ends the append, if any, and stores the outcome. Returns the waker of the future.
    fn finish(self, mut outcome: Outcome) -> Option<Waker> {
        // The task may reopen the log as soon as it has the outcome, so the handle ends here.
        if let Some(Appender { unshown, log }) = self.appender
            && let Some(unshown) = unshown
        {
            outcome = outcome.and_then(|durable| unshown.show(&log.shared).map(|()| durable));
        }
        let reply = self.reply.upgrade()?;
        let mut reply = reply.lock();
        reply.outcome = Some(outcome);
        reply.waker.take()
    }
}

/// Resolves the futures that were not dropped. The caller holds none of the log's locks.
fn resolve(finished: Vec<(Waiter, Outcome)>) {
    // Newest first, so that the high watermark moves once.
    let newest_first = finished.into_iter().rev();
    // A waker may close the log, which waits for every append, so all end before the first wake.
    let wakers: Vec<_> = newest_first.filter_map(|(it, outcome)| it.finish(outcome)).collect();
    wakers.into_iter().rev().for_each(Waker::wake);
}

impl Shared {
    /// Runs the commit that async appends wait for, so that none holds the log after its close.
    pub(crate) fn commit_async_appends(&self) {
        if self.flusher.commits.waiters.lock().pending.iter().any(|it| it.appender.is_some()) {
            // After a failure, the job tries again and reports it.
            drop(self.commit(self.log_end()));
        }
    }

    /// Resolves the futures of a closed log without waiting for its job.
    pub(crate) fn resolve_commits(&self) {
        resolve(self.take_finished(None));
    }

    /// Removes the waiters that have a result. As in a blocking group commit, a `failure` that
    /// leaves the log online goes to one waiter, and the others try again.
    fn take_finished(&self, mut failure: Option<LogError>) -> Vec<(Waiter, Outcome)> {
        let mut waiters = self.flusher.commits.waiters.lock();
        let mut finished = Vec::with_capacity(waiters.pending.len());
        for waiter in mem::take(&mut waiters.pending) {
            match waiter.outcome(self).or_else(|| failure.take().map(Err)) {
                Some(outcome) => finished.push((waiter, outcome)),
                None => waiters.pending.push(waiter),
            }
        }
        finished
    }
}

/// Commits one log until it has no waiter. Holds the log only during a sync.
struct Job {
    log: Weak<Shared>,
    in_flight: Arc<InFlight>,
    waiters: Arc<Mutex<Waiters>>,
    path: PathBuf,
}

impl Job {
    fn new(shared: &Arc<Shared>) -> Self {
        Self {
            log: Arc::downgrade(shared),
            in_flight: Arc::clone(shared.tasks.in_flight()),
            waiters: Arc::clone(&shared.flusher.commits.waiters),
            path: shared.public_path(),
        }
    }

    fn run(&self) -> ControlFlow<()> {
        let Some(finished) = self.commit() else {
            self.give_up();
            return ControlFlow::Break(());
        };
        // A waker may close or drop the log, which waits for `commit` to return.
        resolve(finished);
        let mut waiters = self.waiters.lock();
        waiters.has_job = !waiters.pending.is_empty();
        if waiters.has_job { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    /// Runs one commit. Returns `None` if the log accepts no more tasks.
    fn commit(&self) -> Option<Vec<(Waiter, Outcome)>> {
        let _running = self.in_flight.begin()?;
        let shared = self.log.upgrade()?;
        Some(shared.take_finished(shared.commit(shared.log_end()).err()))
    }

    fn give_up(&self) {
        let waiters = mem::take(&mut *self.waiters.lock());
        let finished = waiters.pending.into_iter().map(|waiter| {
            // A blocking append also commits after a concurrent close.
            let appender = waiter.appender.as_ref().filter(|_| !std::thread::panicking());
            let committed = appender.map(|it| it.log.shared.commit(offset_after(waiter.last, 1)));
            let closed = || match self.log.upgrade() {
                Some(shared) => shared.closed(),
                None => LogError::Closed { path: self.path.clone(), is_deleted: false },
            };
            (waiter, committed.unwrap_or_else(|| Err(closed())))
        });
        resolve(finished.collect());
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.give_up();
        }
    }
}
