//! A file that the pool can close at any time, and the state of its unsynced writes.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use alluvium_platform::file::keeps_writeback_errors;
use alluvium_platform::{Shortage, blocking};
use alluvium_record_format::Position;
use arc_swap::ArcSwapOption;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::{FilePool, Pooled};
use crate::error::{IoOp, SegmentError};
use crate::io::Io;
use crate::shared_file::{FileShare, SharedFile};
use crate::truncations::Truncations;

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
    first_unsynced: FirstUnsynced,
    /// Whether the pool has closed the file without a sync since the last one.
    needs_read_back: AtomicBool,
    /// Whether the file system allows that.
    may_close_unsynced: OnceLock<bool>,
    /// The number of callers that need the current descriptor to stay open.
    pins: AtomicU32,
    in_doubt: AtomicBool,
    /// Whether the pool has started a sync and not yet recorded its result.
    pool_syncs: AtomicBool,
    truncations: Arc<Truncations>,
    /// The device of a log file.
    device: Option<u64>,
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

/// The lowest position written since the last sync, if any. A batch starts there.
#[derive(Debug)]
struct FirstUnsynced(AtomicU32);

impl Default for FirstUnsynced {
    fn default() -> Self {
        Self(AtomicU32::new(u32::MAX))
    }
}

impl FirstUnsynced {
    fn lower(&self, position: Position) {
        // Most appends change nothing, and need no atomic write.
        if position.get() < self.0.load(Ordering::Acquire) {
            self.0.fetch_min(position.get(), Ordering::AcqRel);
        }
    }

    fn take(&self) -> Option<Position> {
        let position = self.0.swap(u32::MAX, Ordering::AcqRel);
        (position != u32::MAX).then(|| Position::new(position))
    }
}

impl PooledFile {
    /// Creates the closed handle of a log file.
    pub(crate) fn of_log(file: &std::fs::Metadata) -> Self {
        Self { truncations: Truncations::of(file), device: Some(file.dev()), ..Self::default() }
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

    /// Runs `work` while the pool does not evict the file, which the caller has opened.
    pub(crate) fn pinned<T>(&self, held: HeldFile<'_>, work: impl FnOnce() -> T) -> T {
        self.pins.fetch_add(1, Ordering::AcqRel);
        let _pin = Pinned(&self.pins);
        drop(held);
        work()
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

    /// Records a write or a truncation at `position`. Call this afterwards, while holding the file.
    pub(crate) fn mark_unsynced(&self, position: Position) {
        self.first_unsynced.lower(position);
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
    ///
    /// If the file was closed unsynced, `read_back` must check the batches from a position on.
    pub(crate) fn sync(
        self: &Arc<Self>,
        pool: &FilePool,
        path: &dyn Fn() -> PathBuf,
        open: impl Fn() -> Result<File, SegmentError>,
        read_back: impl FnOnce(Arc<File>, Position) -> Result<(), SegmentError>,
    ) -> Result<(), SegmentError> {
        if self.is_in_doubt() {
            return Err(SegmentError::InDoubt { path: path() });
        }
        if self.sync.load(Ordering::Acquire) == sync_state::SYNCED {
            return Ok(());
        }
        let file = self.get(pool, &open).or_else(|error| {
            // An append has succeeded, so its commit must not depend on a free descriptor.
            if Shortage::of(&error) != Some(Shortage::Descriptors) || !self.is_unsynced() {
                return Err(error);
            }
            pool.files.evict_one(&pool.io);
            self.get(pool, &open)
        })?;
        // Set before the sync, so that a concurrent write marks the file unsynced again.
        self.sync.store(sync_state::SYNCED, Ordering::Release);
        let first_unsynced = self.first_unsynced.take();
        let was_closed = self.needs_read_back.swap(false, Ordering::AcqRel);
        pool.io.sync(&file, path).map_err(|source| {
            self.sync.store(sync_state::UNSYNCED, Ordering::Release);
            self.mark_in_doubt();
            SegmentError::io(IoOp::Sync, path(), 0, source)
        })?;
        // The error of a writeback while the file was closed may not have reached this descriptor.
        if let Some(from) = first_unsynced.filter(|_| was_closed) {
            read_back(file, from).inspect_err(|error| {
                self.needs_read_back.store(true, Ordering::Release);
                self.mark_unsynced(from);
                if Shortage::of(error).is_none() {
                    self.mark_in_doubt();
                }
            })?;
        }
        self.wait_for_pool();
        if self.is_in_doubt() {
            return Err(SegmentError::InDoubt { path: path() });
        }
        Ok(())
    }

    /// Syncs the held file for an eviction. The next append or flush reports a failure.
    fn sync_held(&self, file: &File, io: &Io) {
        self.pool_syncs.store(true, Ordering::SeqCst);
        if io.sync(file, &PathBuf::new).is_ok() {
            self.first_unsynced.take();
            self.sync.store(sync_state::SYNCED, Ordering::Release);
        } else {
            self.mark_in_doubt();
        }
        // Cleared last, so that a thread that sees it cleared also sees `in_doubt`.
        self.pool_syncs.store(false, Ordering::SeqCst);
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

/// Releases a pin, also if the work panics.
struct Pinned<'a>(&'a AtomicU32);

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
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

    fn is_unsynced(&self) -> bool {
        self.sync.load(Ordering::Acquire) == sync_state::UNSYNCED
    }

    fn needs_sync(&self) -> bool {
        let may_close = |it: &Arc<SharedFile>| {
            *self.may_close_unsynced.get_or_init(|| keeps_writeback_errors(it.file()))
        };
        // No sync can succeed for a file in doubt.
        self.is_unsynced()
            && !self.is_in_doubt()
            && self.file.load().as_ref().is_some_and(|it| !may_close(it))
    }

    fn device(&self) -> Option<u64> {
        self.device
    }

    fn evict(&self, io: &Io) -> bool {
        let Some(mut gate) = self.gate.try_lock() else { return false };
        if self.pins.load(Ordering::Acquire) > 0 {
            return false;
        }
        match gate.as_ref() {
            Some(file) if self.needs_sync() => self.sync_held(file, io),
            Some(_) if self.is_unsynced() => self.needs_read_back.store(true, Ordering::Release),
            _ => {}
        }
        self.close(&mut gate);
        true
    }

    fn close_if_synced(&self) -> bool {
        let is_free = || !self.is_unsynced() && self.pins.load(Ordering::Acquire) == 0;
        self.gate.try_lock().filter(|_| is_free()).map(|mut it| self.close(&mut it)).is_some()
    }
}

const _: () = assert!(sync_state::UNKNOWN == 0, "the default of an `AtomicU8`");
