//! A bounded cache of open log files and indexes, with clock eviction.

mod clock;
mod file;
mod writers;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;

use self::clock::Clock;
pub(crate) use self::file::{HeldFile, PooledFile};
pub(crate) use self::writers::CountedWriter;
pub use self::writers::PoolShortfall;
use crate::descriptors;
use crate::io::Io;

/// The log files of every pool from [`FilePool::for_this_process`].
static PROCESS_FILES: LazyLock<Arc<Clock>> = LazyLock::new(|| Arc::new(Clock::new(1)));
/// Their indexes.
static PROCESS_INDEXES: LazyLock<Arc<Clock>> = LazyLock::new(|| Arc::new(Clock::new(1)));
/// The application's limit on the log files.
static PROCESS_BUDGET: Mutex<Option<usize>> = Mutex::new(None);

/// Limits the number of open log files and indexes. Share one pool across the process.
///
/// At a limit, a file or index that was not used recently is closed, even if its segment is active.
/// Files held by a [`SegmentSlice`](crate::SegmentSlice) do not count toward the limit.
///
/// On a local Linux file system, the pool closes an unsynced file without a sync. Its next flush
/// reads those batches back, and fails if the kernel has lost any. Elsewhere, the pool syncs first.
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
    indexes: Arc<Clock>,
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
        Self::with_bounds(max_open_files, default_max_indexes(), io)
    }

    /// Creates a pool with an explicit limit on open indexes (minimum 1).
    ///
    /// The default is a quarter of `vm.max_map_count`. Lower it if the process maps many files.
    #[must_use]
    pub fn with_bounds(max_open_files: usize, max_open_indexes: usize, io: Io) -> Arc<Self> {
        Self::over(Clock::new(max_open_files).into(), Clock::new(max_open_indexes).into(), io)
    }

    /// Creates a pool that shares its limits with every other such pool.
    ///
    /// The budget of open log files is half of the process's descriptor limit, unless
    /// [`set_process_budget`](Self::set_process_budget) has set it.
    #[must_use]
    pub fn for_this_process() -> Arc<Self> {
        let budget = PROCESS_BUDGET.lock();
        PROCESS_FILES.set_max(budget.unwrap_or_else(|| descriptors::limit() / 2), &Io::new());
        drop(budget);
        PROCESS_INDEXES.set_max(default_max_indexes(), &Io::new());
        Self::over(Arc::clone(&PROCESS_FILES), Arc::clone(&PROCESS_INDEXES), Io::new())
    }

    /// Sets how many log files the pools from [`for_this_process`](Self::for_this_process) keep
    /// open together (minimum 1). Also applies to existing pools, whose excess files it closes.
    pub fn set_process_budget(max_open_files: usize) {
        let mut budget = PROCESS_BUDGET.lock();
        PROCESS_FILES.set_max(*budget.insert(max_open_files), &Io::new());
    }

    fn over(files: Arc<Clock>, indexes: Arc<Clock>, io: Io) -> Arc<Self> {
        descriptors::grow_table(files.max());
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

    /// Returns the number of open indexes that count toward the limit.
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
    /// Whether closing it makes a later sync more expensive, or needs a sync now.
    fn is_unsynced(&self) -> bool;
    /// Whether an eviction would have to sync it.
    fn needs_sync(&self) -> bool {
        false
    }
    /// The device that a sync waits for, if it is known.
    fn device(&self) -> Option<u64> {
        None
    }
    /// Closes the resource, unless it is in use. Returns whether it may leave the ring.
    fn evict(&self, io: &Io) -> bool;
    /// Closes the resource, unless it is in use or unsynced. Returns whether it did.
    fn close_if_synced(&self) -> bool;
}

/// Returns the default limit on indexes. A large index has two mappings, so this leaves half of the
/// process's mappings to its threads and its allocator.
fn default_max_indexes() -> usize {
    alluvium_platform::process::max_mappings().unwrap_or(DEFAULT_MAPS) / 4
}

/// Linux's default.
const DEFAULT_MAPS: usize = 65_530;

#[cfg(test)]
mod tests;
