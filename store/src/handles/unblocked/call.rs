//! Runs a call on the blocking pool, without leaving the store locked if its future is dropped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{panic, thread};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::services::engine::Engine;
use crate::values::error::{Error, ErrorKind, Result};

/// How long an open waits for cancelled calls before it reports that the store is locked.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The most threads of the blocking pool that a stalled disk can hold: a quarter of the default.
/// Reads that wait for a bucket count too, so a low limit would let them delay local reads.
const MAX_CALLS_PER_DISK: usize = 128;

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

/// The store that a call uses. A read-only log has none.
#[derive(Default)]
pub(crate) struct Target {
    path: PathBuf,
    permits: Option<Arc<Semaphore>>,
}

impl Target {
    pub(crate) fn of(engine: &Engine) -> Self {
        static PERMITS: Mutex<BTreeMap<u64, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
        let new = || Arc::new(Semaphore::new(MAX_CALLS_PER_DISK));
        let permits = Arc::clone(PERMITS.lock().entry(engine.disk.device).or_insert_with(new));
        Self { path: engine.path.clone(), permits: Some(permits) }
    }
}

pub(crate) async fn unblock<T: Send + 'static>(
    Target { path: store, permits }: Target,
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
    let start = move |permit| {
        tokio::task::spawn_blocking(move || {
            let work = call.work.lock().take();
            *call.result.lock() = work.map(|work| work());
            drop(permit);
        })
    };
    let permit = permits.map(|it| Arc::clone(&it).try_acquire_owned().map_err(|_full| it));
    let joined = match permit.transpose() {
        Ok(permit) => start(permit).await,
        Err(permits) => {
            let queued = async move { start(permits.acquire_owned().await.ok()).await };
            match on_drop {
                OnDrop::Cancel => queued.await,
                OnDrop::Proceed => runtime.spawn(queued).await.flatten(),
            }
        }
    };
    if let Err(Ok(payload)) = joined.map_err(tokio::task::JoinError::try_into_panic) {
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

#[test]
fn a_stalled_disk_leaves_the_runtime_and_most_of_its_blocking_pool_free() {
    use crate::handles::store::Store;
    use crate::values::record::Record;

    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log("jobs").unwrap();
    log.append([Record::unkeyed("job")]).unwrap();
    let worker = log.consumer("worker").unwrap();
    assert_eq!(worker.records().count(), 1);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.max_blocking_threads(MAX_CALLS_PER_DISK + 1).build().unwrap();

    // A stalled write of the state log holds this lock.
    let stalled = log.engine.disk.state.entries();
    let ack = runtime.spawn(worker.clone().ack_async(0));
    let create = |number: usize| {
        let log = log.clone();
        runtime.spawn(async move { log.consumer_async(&number.to_string()).await.map(drop) })
    };
    let calls: Vec<_> = (0..2 * MAX_CALLS_PER_DISK).map(create).chain([ack]).collect();
    let other = runtime.spawn(async { tokio::task::spawn_blocking(|| "served").await });
    assert_eq!(runtime.block_on(other).flatten().unwrap(), "served");
    drop(stalled);
    for call in calls {
        runtime.block_on(call).unwrap().unwrap();
    }
}
