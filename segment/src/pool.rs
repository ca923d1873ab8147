//! A bounded cache of open log files and indexes, with clock eviction.

mod clock;

use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use alluvium_platform::blocking;
use arc_swap::ArcSwapOption;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::clock::Clock;
use crate::descriptors;
use crate::error::{IoOp, SegmentError};
use crate::io::Io;
use crate::shared_file::{FileShare, SharedFile};
use crate::truncations::Truncations;

/// The log files of every pool from [`FilePool::for_this_process`].
static PROCESS_FILES: LazyLock<Arc<Clock>> = LazyLock::new(|| Arc::new(Clock::new(1)));
/// The application's limit on those files.
static PROCESS_BUDGET: Mutex<Option<usize>> = Mutex::new(None);

/// Limits the number of open log files and indexes. Share one pool across the process.
///
/// Above the limit, a file that was not used recently is synced if necessary and closed. Files held
/// by a [`SegmentSlice`](crate::SegmentSlice) do not count toward the limit.
///
/// # Examples
///
/// ```
/// let pool = alluvium_segment::FilePool::new(1000);
/// assert_eq!((pool.open_files(), pool.max_open_files()), (0, 1000));
/// ```
#[derive(Debug)]
pub struct FilePool {
    io: Io,
    files: Arc<Clock>,
    indexes: Clock,
    /// The limits on files and on indexes when the pool was created.
    limits: (usize, usize),
}

impl FilePool {
    /// Creates a pool of at most `max_open_files` log files (minimum 1).
    ///
    /// Also grows the process's descriptor table, so that a later roll does not stall on that.
    #[must_use]
    pub fn new(max_open_files: usize) -> Arc<Self> {
        Self::with_io(max_open_files, Io::new())
    }

    /// Creates a pool like [`FilePool::new`] that uses the given [`Io`].
    #[must_use]
    pub fn with_io(max_open_files: usize, io: Io) -> Arc<Self> {
        Self::with_bounds(max_open_files, max_maps() / 4, io)
    }

    /// Creates a pool with an explicit limit on open indexes (minimum 1).
    ///
    /// The default is a quarter of `vm.max_map_count`. Lower it if the process maps many files.
    #[must_use]
    pub fn with_bounds(max_open_files: usize, max_open_indexes: usize, io: Io) -> Arc<Self> {
        Self::over(Arc::new(Clock::new(max_open_files)), max_open_indexes, io)
    }

    /// Creates a pool that shares one budget of open log files with every other such pool.
    ///
    /// The budget is half of the process's descriptor limit, unless
    /// [`set_process_budget`](Self::set_process_budget) has set it.
    #[must_use]
    pub fn for_this_process() -> Arc<Self> {
        let budget = PROCESS_BUDGET.lock();
        PROCESS_FILES.set_max(budget.unwrap_or_else(|| descriptors::limit() / 2), &Io::new());
        drop(budget);
        Self::over(Arc::clone(&PROCESS_FILES), max_maps() / 4, Io::new())
    }

    /// Sets how many log files the pools from [`for_this_process`](Self::for_this_process) keep
    /// open together (minimum 1). Also applies to existing pools, whose excess files it closes.
    pub fn set_process_budget(max_open_files: usize) {
        let mut budget = PROCESS_BUDGET.lock();
        PROCESS_FILES.set_max(*budget.insert(max_open_files), &Io::new());
    }

    fn over(files: Arc<Clock>, max_open_indexes: usize, io: Io) -> Arc<Self> {
        descriptors::grow_table(files.max());
        let indexes = Clock::new(max_open_indexes);
        Arc::new(Self { io, limits: (files.max(), indexes.max()), files, indexes })
    }

    /// Returns the handle for file system access.
    #[must_use]
    pub const fn io(&self) -> &Io {
        &self.io
    }

    /// Returns the limit on open log files, as it was when the pool was created.
    #[must_use]
    pub const fn max_open_files(&self) -> usize {
        self.limits.0
    }

    /// Returns the number of open log files that count toward the limit.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.files.open()
    }

    /// Returns the limit on open indexes.
    #[must_use]
    pub const fn max_open_indexes(&self) -> usize {
        self.limits.1
    }

    /// Returns the number of open indexes. Those of active segments are exempt from the limit.
    #[must_use]
    pub fn open_indexes(&self) -> usize {
        self.indexes.open()
    }

    fn admit(&self, file: &Arc<PooledFile>) {
        let file: Arc<dyn Pooled> = Arc::<PooledFile>::clone(file);
        self.files.admit(&file, &self.io);
    }

    pub(crate) fn admit_index(&self, index: &Arc<dyn Pooled>) {
        self.indexes.admit(index, &self.io);
    }
}

/// A resource that the pool can evict.
pub(crate) trait Pooled: Send + Sync {
    /// The reference bit, set on use and cleared by the clock.
    fn used(&self) -> &AtomicBool;
    /// Whether the resource is in the clock's ring.
    fn counted(&self) -> &AtomicBool;
    fn is_open(&self) -> bool;
    fn close_if_synced(&self) -> Closing;
    fn sync_and_close(&self, io: &Io);
}

/// The outcome of an eviction attempt.
pub(crate) enum Closing {
    Done,
    Unsynced,
    Busy,
}

/// A file that the pool may close and that is reopened on demand.
#[derive(Debug, Default)]
pub(crate) struct PooledFile {
    /// Lock-free access for readers. `put` and `close` update this together with `gate`.
    file: ArcSwapOption<SharedFile>,
    /// The same file. Held while it is opened, closed, renamed or written to.
    gate: Mutex<Option<Arc<File>>>,
    /// The reference bit, set on use and cleared by the clock.
    used: AtomicBool,
    /// Whether the file is in the clock's ring.
    counted: AtomicBool,
    sync: AtomicU8,
    in_doubt: AtomicBool,
    /// Whether the pool has started a sync and not yet recorded its result.
    pool_syncs: AtomicBool,
    truncations: Arc<Truncations>,
}

/// An open file that other threads cannot close, rename or write to.
pub(crate) type HeldFile<'a> = MappedMutexGuard<'a, Arc<File>>;

/// Values of `PooledFile::sync`.
mod sync_state {
    /// Neither written nor synced by this process.
    pub(super) const UNKNOWN: u8 = 0;
    /// Synced since the last write.
    pub(super) const SYNCED: u8 = 1;
    /// Written since the last sync.
    pub(super) const UNSYNCED: u8 = 2;
}

impl PooledFile {
    /// Creates the closed handle of a log file.
    pub(crate) fn of_log(file: &std::fs::Metadata) -> Self {
        Self { truncations: Truncations::of(file), ..Self::default() }
    }

    /// Returns the file. If it is closed, calls `open` while renames are blocked.
    pub(crate) fn get(
        self: &Arc<Self>,
        pool: &FilePool,
        open: impl FnOnce() -> Result<File, SegmentError>,
    ) -> Result<Arc<File>, SegmentError> {
        if let Some(file) = self.get_open(|shared| Arc::clone(shared.file())) {
            return Ok(file);
        }
        blocking::run(|| {
            let mut gate = self.gate.lock();
            if let Some(file) = &*gate {
                self.touch();
                return Ok(Arc::clone(file));
            }
            let file = Arc::new(open()?);
            self.put(&mut gate, Arc::clone(&file));
            drop(gate);
            pool.admit(self);
            Ok(file)
        })
    }

    /// Returns the file with a sharded reference count, for concurrent readers.
    pub(crate) fn get_share(
        self: &Arc<Self>,
        pool: &FilePool,
        open: impl FnOnce() -> Result<File, SegmentError>,
    ) -> Result<FileShare, SegmentError> {
        if let Some(share) = self.get_open(SharedFile::share) {
            return Ok(share);
        }
        self.get(pool, open).map(|file| FileShare::of(file, &self.truncations))
    }

    /// Returns the file, which cannot be closed or renamed while the guard lives.
    pub(crate) fn get_held(
        self: &Arc<Self>,
        pool: &FilePool,
        open: impl FnOnce() -> Result<File, SegmentError>,
    ) -> Result<HeldFile<'_>, SegmentError> {
        let mut gate = self.gate.try_lock().unwrap_or_else(|| blocking::run(|| self.gate.lock()));
        if gate.is_some() {
            self.touch();
        } else {
            self.put(&mut gate, Arc::new(blocking::run(open)?));
            blocking::run(|| pool.admit(self));
        }
        Ok(MutexGuard::map(gate, |file| file.as_mut().expect("it was opened above")))
    }

    /// Publishes an open file to readers.
    fn put(&self, gate: &mut Option<Arc<File>>, file: Arc<File>) {
        *gate = Some(Arc::clone(&file));
        self.file.store(Some(Arc::new(SharedFile::new(file, Arc::clone(&self.truncations)))));
        self.touch();
    }

    /// Applies `take` to the file if it is open.
    fn get_open<T>(&self, take: impl FnOnce(&SharedFile) -> T) -> Option<T> {
        let file = self.file.load();
        let file = file.as_deref()?;
        self.touch();
        Some(take(file))
    }

    /// Adds an already open file, such as a newly created one, to the pool.
    pub(crate) fn adopt(self: &Arc<Self>, pool: &FilePool, file: File) {
        self.put(&mut self.gate.lock(), Arc::new(file));
        pool.admit(self);
    }

    /// Prevents other threads from opening, closing or renaming the file.
    pub(crate) fn hold(&self) -> MutexGuard<'_, Option<Arc<File>>> {
        self.gate.lock()
    }

    /// Like [`hold`](Self::hold), but returns `None` after `limit`.
    pub(crate) fn try_hold(&self, limit: Duration) -> Option<MutexGuard<'_, Option<Arc<File>>>> {
        self.gate.try_lock_for(limit)
    }

    /// Releases the held file without syncing. It closes when the last reader drops it.
    pub(crate) fn close(&self, held: &mut Option<Arc<File>>) {
        *held = None;
        self.file.store(None);
    }

    pub(crate) const fn truncations(&self) -> &Arc<Truncations> {
        &self.truncations
    }

    /// Records a write. Call this after every write, while holding the file.
    pub(crate) fn mark_unsynced(&self) {
        self.sync.store(sync_state::UNSYNCED, Ordering::Release);
    }

    /// Permanently marks the file's content as unreliable.
    pub(crate) fn mark_in_doubt(&self) {
        self.in_doubt.store(true, Ordering::Release);
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.in_doubt.load(Ordering::Acquire)
    }

    /// Makes all earlier writes durable. A failure is permanent, because the kernel may drop the
    /// dirty pages and report the next sync as successful.
    pub(crate) fn sync(
        self: &Arc<Self>,
        pool: &FilePool,
        path: &dyn Fn() -> PathBuf,
        open: impl FnOnce() -> Result<File, SegmentError>,
    ) -> Result<(), SegmentError> {
        if self.is_in_doubt() {
            return Err(SegmentError::InDoubt { path: path() });
        }
        if self.sync.load(Ordering::Acquire) == sync_state::SYNCED {
            return Ok(());
        }
        let file = self.get(pool, open)?;
        // Set before the sync, so that a concurrent write marks the file unsynced again.
        self.sync.store(sync_state::SYNCED, Ordering::Release);
        pool.io.sync(&file, path).map_err(|source| {
            self.sync.store(sync_state::UNSYNCED, Ordering::Release);
            self.mark_in_doubt();
            SegmentError::io(IoOp::Sync, path(), 0, source)
        })?;
        self.wait_for_pool();
        if self.is_in_doubt() {
            return Err(SegmentError::InDoubt { path: path() });
        }
        Ok(())
    }

    /// Waits for the result of a concurrent sync by the pool. The kernel reports a writeback error
    /// only once, and the pool may have received it.
    fn wait_for_pool(&self) {
        // The flag avoids contending with the writer for the gate on every sync.
        if self.pool_syncs.load(Ordering::SeqCst) {
            drop(self.gate.lock());
        }
    }

    fn touch(&self) {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }
}

impl Pooled for PooledFile {
    fn used(&self) -> &AtomicBool {
        &self.used
    }

    fn counted(&self) -> &AtomicBool {
        &self.counted
    }

    fn is_open(&self) -> bool {
        self.file.load().is_some()
    }

    fn close_if_synced(&self) -> Closing {
        let Some(mut gate) = self.gate.try_lock() else { return Closing::Busy };
        if self.sync.load(Ordering::Acquire) == sync_state::UNSYNCED && gate.is_some() {
            return Closing::Unsynced;
        }
        self.close(&mut gate);
        Closing::Done
    }

    fn sync_and_close(&self, io: &Io) {
        let Some(mut gate) = self.gate.try_lock() else { return };
        let Some(file) = &*gate else { return };
        if self.sync.load(Ordering::Acquire) == sync_state::UNSYNCED {
            self.pool_syncs.store(true, Ordering::SeqCst);
            let synced = io.sync(file, &PathBuf::new);
            if synced.is_err() {
                // Keep the descriptor open. The next append or flush reports the failure.
                self.mark_in_doubt();
            }
            // Cleared last, so that a thread that sees it cleared also sees `in_doubt`.
            self.pool_syncs.store(false, Ordering::SeqCst);
            if synced.is_err() {
                return;
            }
            self.sync.store(sync_state::SYNCED, Ordering::Release);
        }
        self.close(&mut gate);
    }
}

/// Returns the maximum number of memory mappings per process.
fn max_maps() -> usize {
    alluvium_platform::process::max_mappings().unwrap_or(DEFAULT_MAPS)
}

/// Linux's default.
const DEFAULT_MAPS: usize = 65_530;

const _: () = assert!(sync_state::UNKNOWN == 0, "the default of an `AtomicU8`");

#[cfg(test)]
mod tests;
