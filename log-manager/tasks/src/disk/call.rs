//! The future of a call on a disk's threads.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{fmt, thread};

use parking_lot::Mutex;

use super::once;
use crate::pool::{Pool, Ticket, Work};

/// The future that [`Disk::run`](crate::Disk::run) returns. It works on any runtime.
///
/// A panic of the work continues in the task that polls the future.
///
/// # Cancel safety
///
/// Dropping the future withdraws work that has not started. Work that has started runs to its end.
#[must_use = "dropping the future withdraws the call"]
pub struct DiskCall<T> {
    reply: Arc<Mutex<Reply<T>>>,
    queued: Option<(Arc<Pool>, Ticket)>,
}

struct Reply<T> {
    result: Option<thread::Result<T>>,
    waker: Option<Waker>,
}

impl<T: Send + 'static> DiskCall<T> {
    pub(super) fn start(
        pool: &Arc<Pool>,
        submit: impl FnOnce(&Arc<Pool>, Work) -> Ticket,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Self {
        let reply = Arc::new(Mutex::new(Reply { result: None, waker: None }));
        let shared = Arc::clone(&reply);
        let job = once(move || {
            // This drops the work's handles before the caller can see the result.
            let result = catch_unwind(AssertUnwindSafe(work));
            let mut reply = shared.lock();
            reply.result = Some(result);
            let waker = reply.waker.take();
            drop(reply);
            if let Some(waker) = waker {
                waker.wake();
            }
        });
        Self { reply, queued: Some((Arc::clone(pool), submit(pool, job))) }
    }

    /// Makes the work run even if the future is dropped first.
    pub fn uncancellable(mut self) -> Self {
        self.queued = None;
        self
    }
}

impl<T> Future for DiskCall<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let mut reply = self.reply.lock();
        let Some(result) = reply.result.take() else {
            let previous = reply.waker.replace(context.waker().clone());
            drop((reply, previous));
            return Poll::Pending;
        };
        drop(reply);
        self.queued = None;
        Poll::Ready(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<T> Drop for DiskCall<T> {
    fn drop(&mut self) {
        drop(self.queued.take().and_then(|(pool, ticket)| pool.withdraw(ticket)));
    }
}

impl<T> fmt::Debug for DiskCall<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskCall").finish_non_exhaustive()
    }
}
