//! A partition directory, which locates its segments' files even across renames.

mod hook;
mod location;
mod order;
mod owner;
mod resume_point;

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;

use alluvium_record_format::Offset;
use alluvium_sparse_index::MapPermit;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use crate::dir_lock::DirLock;
use crate::error::{IoOp, SegmentError};
use crate::io::Io;
use crate::names::{SegmentFileName, Suffix};
use crate::pool::FilePool;
use crate::segment::Segment;

use location::Claim;
pub use owner::Owner;

/// A partition directory, shared by its segments.
///
/// When opened with the log directory's [`DirLock`], segments are writable and indexes are
/// memory-mapped. When opened read-only, no file is created, changed or mapped.
///
/// # Examples
///
/// ```
/// use alluvium_segment::{DirLock, FilePool, PartitionDir, ownership};
///
/// let log_dir = tempfile::tempdir()?;
/// let path = log_dir.path().join("orders-0");
/// ownership::create_dir(&path)?;
///
/// let listed = PartitionDir::listed_path(&path)?;
/// let lock = DirLock::acquire(listed.parent().expect("a partition has a parent"))?;
/// let dir = PartitionDir::open(&listed, &lock, &FilePool::new(64))?;
/// assert!(!dir.is_read_only());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct PartitionDir {
    /// Read recursively, because a write that has pinned it can unlink expired files.
    path: RwLock<PathBuf>,
    /// `None` if read-only. The claim is released before the lock.
    writable: Option<(Claim, DirLock)>,
    pool: Arc<FilePool>,
    /// Open segments by base offset. Several share an offset while one replaces another.
    segments: Mutex<HashMap<Offset, Vec<Weak<Segment>>>>,
    /// Empty until the directory is listed. Then has all base offsets, and some deleted ones.
    bases: Mutex<BTreeSet<Offset>>,
    has_owner: AtomicBool,
    /// The number of truncations of the log, which outdate the replacements in preparation.
    pub(crate) truncations: AtomicU32,
    /// Whether a directory entry has changed since the last fsync.
    names_unsynced: AtomicBool,
    /// Held during the fsync, so that a caller with nothing to sync waits for one in progress.
    syncing: Mutex<()>,
    /// The open directory, while [`Self::reserving_sync`] guarantees the next fsync.
    reserved: Mutex<Option<Arc<File>>>,
    waker: Mutex<Option<Waker>>,
    truncation_hook: OnceLock<hook::TruncationHook>,
    tombstones_held_from: Mutex<Option<Offset>>,
}

impl std::fmt::Debug for PartitionDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartitionDir").field("path", &self.path()).finish_non_exhaustive()
    }
}

impl PartitionDir {
    /// Opens a partition directory for writing.
    ///
    /// The directory, or a symlink to it, must be listed in the locked log directory. Use
    /// [`PartitionDir::listed_path`] to find the directory to lock.
    ///
    /// # Errors
    ///
    /// Returns `Gone` or `Io` if the directory is inaccessible and `OutsideLock` if it is listed
    /// elsewhere. Returns `Busy` if it is already open for writing, or is a symlink into a log
    /// directory that another process has locked.
    pub fn open(
        path: &Path,
        lock: &DirLock,
        pool: &Arc<FilePool>,
    ) -> Result<Arc<Self>, SegmentError> {
        let (claim, listed) = Claim::acquire(path, lock)?;
        Ok(Arc::new(Self::new(listed, Some((claim, lock.clone())), pool)))
    }

    /// Opens a partition directory read-only. Takes no lock, so a broker may be running.
    #[must_use]
    pub fn read_only(path: &Path, pool: &Arc<FilePool>) -> Arc<Self> {
        Arc::new(Self::new(path.into(), None, pool))
    }

    fn new(path: PathBuf, writable: Option<(Claim, DirLock)>, pool: &Arc<FilePool>) -> Self {
        Self {
            path: RwLock::new(path),
            writable,
            pool: Arc::clone(pool),
            segments: Mutex::default(),
            bases: Mutex::default(),
            has_owner: AtomicBool::new(false),
            truncations: AtomicU32::new(0),
            names_unsynced: AtomicBool::new(false),
            syncing: Mutex::new(()),
            reserved: Mutex::default(),
            waker: Mutex::default(),
            truncation_hook: OnceLock::new(),
            tombstones_held_from: Mutex::default(),
        }
    }

    /// Returns the current path of the directory.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.path.read_recursive().clone()
    }

    /// Returns the current path of a file in the directory.
    #[must_use]
    pub fn file_path(&self, name: SegmentFileName) -> PathBuf {
        self.path.read_recursive().join(name.to_string())
    }

    /// Returns whether the directory was opened read-only.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        self.writable.is_none()
    }

    /// Returns the pool that manages the open files.
    #[must_use]
    pub const fn pool(&self) -> &Arc<FilePool> {
        &self.pool
    }

    /// Returns the handle for file system access.
    #[must_use]
    pub fn io(&self) -> &Io {
        self.pool.io()
    }

    /// Renames the directory within its log directory. Open segments remain usable.
    ///
    /// For a symlinked partition, the symlink is renamed. Fsync the log directory to make the
    /// rename durable.
    ///
    /// # Errors
    ///
    /// Returns `InvalidName` if `name` is not a single path component, `ReadOnly` or `Io`.
    pub fn rename(&self, name: &str) -> Result<(), SegmentError> {
        self.move_to(name, |from, to| self.io().rename(from, to))
    }

    /// Switches to another name without moving any file, so that a new log can take the old name.
    /// For a deleted log whose directory cannot be renamed: only its open files stay readable.
    ///
    /// # Errors
    ///
    /// Returns `InvalidName` or `ReadOnly`.
    pub fn leave_for(&self, name: &str) -> Result<(), SegmentError> {
        self.move_to(name, |_, _| Ok(()))
    }

    fn move_to(
        &self,
        name: &str,
        rename: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> Result<(), SegmentError> {
        self.lock()?;
        let mut path = self.path.write();
        if Path::new(name).components().count() != 1 || name == ".." || name == "." {
            return Err(SegmentError::InvalidName { name: name.into() });
        }
        let to = path.with_file_name(name);
        rename(&path, &to).map_err(|source| SegmentError::file(IoOp::Rename, &path, source))?;
        if let Some((claim, _)) = &self.writable {
            claim.renamed(&path, &to);
        }
        *path = to;
        drop(path);
        for segment in self.open_segments() {
            segment.dir_renamed();
        }
        Ok(())
    }

    /// Fsyncs the directory if a file was created, renamed or deleted since the last call.
    ///
    /// A new file is durable only after both its content and its directory are synced. This waits
    /// for a concurrent call, so all earlier changes are durable on return.
    ///
    /// # Errors
    ///
    /// Returns `Io` if the fsync fails. The next call tries again.
    pub fn sync_names(&self) -> Result<(), SegmentError> {
        let _one_at_a_time = self.syncing.lock();
        let reserved = self.reserved.lock().clone();
        if self.names_unsynced.swap(false, Ordering::AcqRel) {
            self.sync_entries(reserved.as_deref())?;
        }
        if let Some(used) = reserved {
            // A newer descriptor belongs to a change that this fsync may have missed.
            self.reserved.lock().take_if(|current| Arc::ptr_eq(current, &used));
        }
        Ok(())
    }

    /// Runs `change`, and holds a descriptor until the next [`sync_names`](Self::sync_names)
    /// succeeds. That call then cannot fail for lack of one.
    ///
    /// # Errors
    ///
    /// Returns `Gone` or `Io` without running `change` if the directory cannot be opened.
    pub fn reserving_sync<T>(&self, change: impl FnOnce() -> T) -> Result<T, SegmentError> {
        let path = self.pin();
        let dir = File::open(&*path).map_err(|e| SegmentError::file(IoOp::Open, &path, e))?;
        drop(path);
        let changed = change();
        *self.reserved.lock() = Some(Arc::new(dir));
        Ok(changed)
    }

    /// Returns whether a change made by [`reserving_sync`](Self::reserving_sync) awaits its fsync.
    #[must_use]
    pub fn has_reserved_sync(&self) -> bool {
        self.reserved.lock().is_some()
    }

    fn sync_entries(&self, opened: Option<&File>) -> Result<(), SegmentError> {
        let mut path = self.path();
        while let Err(source) = self.io().sync_dir_with(&path, opened) {
            let now = self.path();
            // The directory was renamed concurrently and still needs the fsync.
            if source.kind() == io::ErrorKind::NotFound && now != path {
                path = now;
                continue;
            }
            self.names_unsynced.store(true, Ordering::Release);
            return Err(SegmentError::io(IoOp::Sync, path, 0, source));
        }
        Ok(())
    }

    /// Records that the caller created, renamed or deleted a file in the directory.
    ///
    /// Call this after the change, even if it failed. If it were called before, a concurrent
    /// [`Self::sync_names`] could clear the flag too early.
    pub fn names_changed(&self) {
        self.names_unsynced.store(true, Ordering::Release);
    }

    /// Publishes the hold of the log that owns the directory. Every cleaner has the segments, and
    /// therefore finds it here, whichever host it runs with.
    pub fn set_tombstones_held_from(&self, from: Option<Offset>) {
        *self.tombstones_held_from.lock() = from;
    }

    /// Returns the offset from which compaction must keep tombstones and transaction markers.
    #[must_use]
    pub fn tombstones_held_from(&self) -> Option<Offset> {
        *self.tombstones_held_from.lock()
    }

    /// Wakes `waker` once, before a segment next opens one of its files. Replaces an earlier waker.
    ///
    /// The waker runs under the segment's locks, so it must not use the segment.
    pub fn wake_on_open(&self, waker: Waker) {
        *self.waker.lock() = Some(waker);
    }

    pub(crate) fn wake(&self) {
        let waker = self.waker.lock().take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Returns the log directory's lock, which every modification requires.
    pub(crate) fn lock(&self) -> Result<&DirLock, SegmentError> {
        let lock = self.writable.as_ref().map(|(_, lock)| lock);
        lock.ok_or_else(|| SegmentError::ReadOnly { path: self.path() })
    }

    /// Returns the path and blocks renames while the guard lives.
    pub(crate) fn pin(&self) -> RwLockReadGuard<'_, PathBuf> {
        self.path.read()
    }

    /// Like [`pin`](Self::pin), but returns `None` during a rename.
    pub(crate) fn try_pin(&self) -> Option<RwLockReadGuard<'_, PathBuf>> {
        self.path.try_read_recursive()
    }

    /// Returns the permit to map indexes, or `None` if read-only.
    pub(crate) fn permit(&self) -> Option<&MapPermit> {
        self.writable.as_ref().map(|(_, lock)| lock.permit())
    }

    /// Returns the unique open segment with this base offset and suffix, calling `make` if needed.
    pub(crate) fn segment(
        &self,
        base: Offset,
        suffix: Suffix,
        make: impl FnOnce() -> Result<Segment, SegmentError>,
    ) -> Result<Arc<Segment>, SegmentError> {
        // Declared first so that it drops after the guard: dropping a segment takes the same lock.
        let alive: Vec<Arc<Segment>>;
        let mut segments = self.segments.lock();
        let open = segments.entry(base).or_default();
        alive = open.iter().filter_map(Weak::upgrade).collect();
        if let Some(segment) =
            alive.iter().find(|open| open.suffix() == suffix && !open.is_deleted())
        {
            return Ok(Arc::clone(segment));
        }
        let segment = Arc::new(make()?);
        open.push(Arc::downgrade(&segment));
        Ok(segment)
    }

    /// Returns the open segments. Dropping the last reference to one takes the map's lock.
    fn open_segments(&self) -> Vec<Arc<Segment>> {
        self.segments.lock().values().flatten().filter_map(Weak::upgrade).collect()
    }

    /// Returns the open segments with this base offset, oldest first.
    pub(crate) fn segments_at(&self, base: Offset) -> Vec<Arc<Segment>> {
        self.segments.lock().get(&base).into_iter().flatten().filter_map(Weak::upgrade).collect()
    }

    /// Removes the entries of dropped segments with this base offset.
    pub(crate) fn forget(&self, base: Offset) {
        let mut segments = self.segments.lock();
        if let Some(open) = segments.get_mut(&base) {
            open.retain(|weak| weak.strong_count() > 0);
            if open.is_empty() {
                segments.remove(&base);
            }
        }
    }
}
