//! Runs a call on the blocking pool, without leaving the store locked if its future is dropped.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{panic, thread};

use parking_lot::Mutex;

use crate::values::error::{Error, ErrorKind, Result};

/// How long an open waits for cancelled calls before it reports that the store is locked.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The store of each call that has outlived its future.
static CANCELLED: Mutex<Vec<Weak<PathBuf>>> = Mutex::new(Vec::new());

/// What dropping the future does to a call that has not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnDrop {
    Cancel,
    Proceed,
}

/// The work and its result can both hold handles of the store.
struct Call<W, T> {
    work: Mutex<Option<W>>,
    result: Mutex<Option<T>>,
    /// Declared last, so that it outlives those handles.
    store: Arc<PathBuf>,
}

/// The future's reference to its call.
struct Guard<W, T>(Arc<Call<W, T>>, OnDrop);

impl<W, T> Drop for Guard<W, T> {
    fn drop(&mut self) {
        let withdrawn = self.0.work.lock().take_if(|_| self.1 == OnDrop::Cancel);
        if withdrawn.is_none() && Arc::strong_count(&self.0) > 1 {
            let mut cancelled = CANCELLED.lock();
            cancelled.retain(|it| it.strong_count() > 0);
            cancelled.push(Arc::downgrade(&self.0.store));
        }
    }
}

pub(crate) async fn unblock<T: Send + 'static>(
    store: PathBuf,
    on_drop: OnDrop,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let runtime = tokio::runtime::Handle::try_current()
        .map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
    let call = Arc::new(Call {
        work: Mutex::new(Some(work)),
        result: Mutex::new(None),
        store: store.into(),
    });
    let guard = Guard(Arc::clone(&call), on_drop);
    let task = runtime.spawn_blocking(move || {
        let work = call.work.lock().take();
        *call.result.lock() = work.map(|work| work());
    });
    if let Err(Ok(payload)) = task.await.map_err(tokio::task::JoinError::try_into_panic) {
        panic::resume_unwind(payload);
    }
    let result = guard.0.result.lock().take();
    result.ok_or_else(|| Error::new(ErrorKind::Closed, "the tokio runtime is shutting down"))
}

/// Waits for the calls on the store in `path` whose futures were dropped.
pub(crate) fn await_cancelled_calls(path: &Path) {
    let (mut calls, started) = (CANCELLED.lock().clone(), Instant::now());
    calls.retain(|it| {
        it.upgrade().is_some_and(|store| path.canonicalize().is_ok_and(|it| it == *store))
    });
    while calls.iter().any(|it| it.strong_count() > 0) && started.elapsed() < MAX_WAIT {
        thread::sleep(Duration::from_millis(1));
    }
}
