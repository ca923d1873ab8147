//! Runs requests on a private runtime. Callers never enter it, so they may be inside another one.

use std::io;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use crate::error::Fault;

pub(super) struct Executor(Mutex<Option<Runtime>>);

impl Executor {
    pub(super) fn new() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.thread_name("tiered-io").worker_threads(2).max_blocking_threads(4).enable_all();
        Ok(Self(Mutex::new(Some(builder.build()?))))
    }

    pub(super) fn spawn<T: Send + Sync + 'static>(
        &self,
        request: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Task<T> {
        let result = Arc::new(OnceLock::new());
        let promise = Promise(Arc::clone(&result));
        if let Some(runtime) = &*self.0.lock() {
            runtime.spawn(async move { promise.fulfil(request.await) });
        }
        Task(result)
    }

    pub(super) fn close(&self) {
        if let Some(runtime) = self.0.lock().take() {
            runtime.shutdown_background();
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
