//! Runs requests on a private runtime. Callers never enter it, so they may be inside another one.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use std::{future, io, thread};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;

use crate::error::Fault;

/// The runtime, and the task that keeps its thread running.
pub(super) struct Executor(Mutex<Option<(Handle, AbortHandle)>>);

impl Executor {
    /// Starts the thread itself, because tokio panics if it cannot start its first worker.
    pub(super) fn new() -> io::Result<Self> {
        let (sender, started) = mpsc::channel();
        thread::Builder::new().name("tiered-io".into()).spawn(move || {
            let mut builder = Builder::new_current_thread();
            builder.thread_name("tiered-io").max_blocking_threads(4).enable_all();
            builder.thread_keep_alive(Duration::from_secs(u32::MAX.into()));
            let runtime = match builder.build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(sender.send(Err(error))),
            };
            // While one blocking thread exists, tokio survives a failure to start another.
            drop(catch_unwind(AssertUnwindSafe(|| runtime.spawn_blocking(|| {}))));
            let alive = runtime.spawn(future::pending::<()>());
            drop(sender.send(Ok((runtime.handle().clone(), alive.abort_handle()))));
            let _aborted = runtime.block_on(alive);
            runtime.shutdown_background();
        })?;
        Ok(Self(Mutex::new(Some(started.recv().map_err(io::Error::other)??))))
    }

    pub(super) fn spawn<T: Send + Sync + 'static>(
        &self,
        request: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Task<T> {
        let result = Arc::new(OnceLock::new());
        let promise = Promise(Arc::clone(&result));
        if let Some((runtime, _)) = &*self.0.lock() {
            runtime.spawn(async move { promise.fulfil(request.await) });
        }
        Task(result)
    }

    pub(super) fn close(&self) {
        if let Some((_, alive)) = self.0.lock().take() {
            alive.abort();
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.close();
    }
}

/// The eventual result of a request. Any number of threads can wait for it.
#[derive(Clone)]
pub(super) struct Task<T>(Arc<OnceLock<Result<T, Fault>>>);

impl<T: Clone> Task<T> {
    pub(super) fn wait(&self) -> Result<T, Fault> {
        self.0.wait().clone()
    }

    pub(super) fn peek(&self) -> Option<&Result<T, Fault>> {
        self.0.get()
    }

    /// Returns the value if the request succeeded and this is its last handle.
    pub(super) fn into_value(self) -> Option<T> {
        Arc::into_inner(self.0)?.into_inner()?.ok()
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.peek(), Some(Err(_)))
    }
}

/// Wakes the waiters even if the runtime drops the request.
struct Promise<T>(Arc<OnceLock<Result<T, Fault>>>);

impl<T> Promise<T> {
    fn fulfil(&self, result: Result<T, Fault>) {
        self.0.get_or_init(|| result);
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        // The runtime panics if it cannot start a thread. That must not pass for a shutdown.
        let panicked = std::thread::panicking().then(|| Fault::Request("it panicked".into()));
        self.fulfil(Err(panicked.unwrap_or(Fault::Closed)));
    }
}
