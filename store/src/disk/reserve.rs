//! Disk space that appends cannot use, so that the store can free space on a full disk.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use alluvium_platform::file::{allocate, disk_space};
use alluvium_segment::{files, ownership};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::values::error::Result;

/// Covers the checkpoints, a config and a roll.
const BASE_BYTES: u64 = 256 << 10;
/// Covers one log's producer snapshot, leader epochs and final index entries.
const BYTES_PER_LOG: u64 = 16 << 10;
const MAX_BYTES: u64 = 16 << 20;
/// The smallest allocation that is worth trying.
const BLOCK_BYTES: u64 = 4 << 10;
/// With fewer free inodes than a roll and a checkpoint need, the disk counts as full.
const MIN_FREE_FILES: u64 = 8;

/// A file of allocated blocks, which is deleted while an operation needs its space.
#[derive(Debug)]
pub(crate) struct Reserve {
    dir: PathBuf,
    wanted_bytes: AtomicU64,
    /// Whether the file has fewer bytes than wanted.
    is_short: AtomicBool,
    /// Shared by appends, and taken before `changing`.
    /// Excludes them from a backup's snapshot and from uses of the reserve.
    barrier: RwLock<()>,
    changing: Mutex<()>,
}

impl Reserve {
    /// Creates the reserve of the store in `dir`, without touching the disk.
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_path_buf(),
            wanted_bytes: AtomicU64::new(BASE_BYTES),
            is_short: AtomicBool::new(true),
            barrier: RwLock::default(),
            changing: Mutex::default(),
        }
    }

    /// Sizes the reserve for this many logs. It grows before the next append.
    pub(crate) fn set_log_count(&self, count: usize) {
        let wanted = BASE_BYTES.saturating_add(BYTES_PER_LOG * count as u64).min(MAX_BYTES);
        if self.wanted_bytes.swap(wanted, Ordering::AcqRel) < wanted {
            self.is_short.store(true, Ordering::Release);
        }
    }

    /// Returns the guard that an append holds while it writes. First refills the reserve.
    pub(crate) fn admit_append(&self) -> RwLockReadGuard<'_, ()> {
        let guard = self.barrier.read();
        self.refill();
        guard
    }

    /// Waits for the appends that are writing, and blocks new ones until the guard is dropped.
    pub(crate) fn block_appends(&self) -> RwLockWriteGuard<'_, ()> {
        self.barrier.write()
    }

    /// Runs `work`, and once more with the reserve's space if the disk was full.
    pub(crate) fn retry_if_full<T>(&self, work: impl Fn() -> Result<T>) -> Result<T> {
        match work() {
            Err(error) if error.is_storage_full() && !error.must_reopen() => self.lend(work),
            done => done,
        }
    }

    /// Runs `work` with the reserve's space, while appends wait.
    pub(crate) fn lend<T>(&self, work: impl FnOnce() -> T) -> T {
        let _no_appends = self.block_appends();
        self.release();
        let done = work();
        self.refill();
        done
    }

    /// Deletes the file. The caller holds the directory lock, and keeps appends from running.
    pub(crate) fn release(&self) {
        let _changing = self.changing.lock();
        // Without the space, the caller's operation reports the full disk.
        drop(fs::remove_file(self.dir.join(files::RESERVE)));
        self.is_short.store(true, Ordering::Release);
    }

    /// Allocates as much of the missing space as the disk has, unless the reserve is lent.
    pub(crate) fn try_refill(&self) {
        if let Some(_not_lent) = self.barrier.try_read() {
            self.refill();
        }
    }

    /// Returns whether the disk has less free space than the reserve is meant to provide.
    pub(crate) fn is_disk_full(&self) -> bool {
        disk_space(&self.dir).is_ok_and(|space| {
            !space.has_room(self.wanted_bytes.load(Ordering::Acquire))
                || (space.total_files > 0 && space.free_files < MIN_FREE_FILES)
        })
    }

    /// Returns the space that the file holds.
    pub(crate) fn held_bytes(&self) -> u64 {
        fs::metadata(self.dir.join(files::RESERVE)).map_or(0, |file| allocated_bytes(&file))
    }

    fn refill(&self) {
        if !self.is_short.load(Ordering::Acquire) {
            return;
        }
        let _changing = self.changing.lock();
        if self.is_short.swap(false, Ordering::AcqRel)
            && let Err(error) = self.grow()
        {
            tracing::debug!(dir = %self.dir.display(), %error, "cannot restore the disk reserve");
            // Any other error would recur on every append.
            let is_temporary = alluvium_segment::platform::Shortage::of(&error).is_some();
            self.is_short.fetch_or(is_temporary, Ordering::AcqRel);
        }
    }

    /// Grows the file to the wanted size, in ever smaller steps if the disk refuses.
    fn grow(&self) -> io::Result<()> {
        let file = ownership::open_or_create(&self.dir.join(files::RESERVE))?;
        let wanted = self.wanted_bytes.load(Ordering::Acquire);
        let mut held = allocated_bytes(&file.metadata()?) / BLOCK_BYTES * BLOCK_BYTES;
        let mut step = wanted;
        while held < wanted {
            step = step.min(wanted - held);
            match extend(&file, held, step) {
                Ok(()) => held += step,
                Err(_) if step > BLOCK_BYTES => step = (step / 4).next_multiple_of(BLOCK_BYTES),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Allocates `len` bytes from `position`.
fn extend(file: &File, position: u64, len: u64) -> io::Result<()> {
    if allocate(file, position, len)? {
        return Ok(());
    }
    // Random bytes, so that a compressing file system stores them all.
    let random = RandomState::new();
    let words = (position..position + len).step_by(8).map(|at| random.hash_one(at).to_be_bytes());
    file.write_all_at(&words.flatten().collect::<Vec<_>>(), position)
}

/// Returns the disk space that a file occupies.
pub(crate) fn allocated_bytes(file: &fs::Metadata) -> u64 {
    file.blocks().saturating_mul(512)
}

/// Sums the space of the files in `dir` and `depth` levels of subdirectories.
pub(crate) fn used_bytes(dir: &Path, depth: u32) -> io::Result<u64> {
    let mut total = 0;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let bytes = fs::metadata(&path).and_then(|file| {
            let inside = if file.is_dir() && depth > 0 { used_bytes(&path, depth - 1)? } else { 0 };
            Ok(allocated_bytes(&file) + inside)
        });
        match bytes {
            // A file can be deleted concurrently, and `lost+found` belongs to root.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied
                ) => {}
            bytes => total += bytes?,
        }
    }
    Ok(total)
}
