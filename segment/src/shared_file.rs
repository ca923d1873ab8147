//! An open file with a sharded reference count, so that concurrent readers do not contend.

use std::cell::Cell;
use std::fmt;
use std::fs::File;
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::truncations::Truncations;

/// An open file and its reference count shards. The file closes when all of them are dropped.
pub(crate) struct SharedFile {
    file: Arc<File>,
    truncations: Arc<Truncations>,
    shares: [OnceLock<FileShare>; SHARES],
}

/// A handle that keeps a file open. Cloning or dropping it touches only one shard's count.
#[derive(Clone)]
pub(crate) struct FileShare(Arc<Counted>);

/// Aligned so that the reference count and the read-only pointer are in separate cache lines.
#[repr(align(64))]
struct Counted(Arc<File>, Arc<Truncations>);

impl SharedFile {
    pub(crate) fn new(file: Arc<File>, truncations: Arc<Truncations>) -> Self {
        Self { file, truncations, shares: [const { OnceLock::new() }; SHARES] }
    }

    /// Returns the unsharded handle, for long-lived or infrequent use.
    pub(crate) const fn file(&self) -> &Arc<File> {
        &self.file
    }

    /// Returns a handle from the calling thread's shard, allocating the shard on first use.
    pub(crate) fn share(&self) -> FileShare {
        self.shares[share_of_thread()]
            .get_or_init(|| FileShare::of(Arc::clone(&self.file), &self.truncations))
            .clone()
    }
}

impl fmt::Debug for SharedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl FileShare {
    /// Creates a handle with its own reference count.
    pub(crate) fn of(file: Arc<File>, truncations: &Arc<Truncations>) -> Self {
        Self(Arc::new(Counted(file, Arc::clone(truncations))))
    }

    pub(crate) fn truncations(&self) -> &Truncations {
        &self.0.1
    }
}

impl Deref for FileShare {
    type Target = Arc<File>;

    fn deref(&self) -> &Arc<File> {
        &self.0.0
    }
}

impl fmt::Debug for FileShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.0.fmt(f)
    }
}

/// Returns the calling thread's shard index. Shards are assigned round-robin.
fn share_of_thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static MINE: Cell<usize> = const { Cell::new(usize::MAX) };
    }
    MINE.with(|mine| {
        if mine.get() == usize::MAX {
            mine.set(NEXT.fetch_add(1, Ordering::Relaxed) % SHARES);
        }
        mine.get()
    })
}

/// The number of shards. Each takes 128 bytes once used.
const SHARES: usize = 16;

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn open() -> Arc<File> {
        Arc::new(tempfile::tempfile().unwrap())
    }

    /// Other tests' threads also advance the round-robin, so some of these may share a shard.
    #[test]
    fn threads_have_one_descriptor_and_a_count_each() {
        let shared = SharedFile::new(open(), Arc::default());
        let mine = shared.share();
        assert!(Arc::ptr_eq(&mine.0, &shared.share().0));
        let others = thread::scope(|scope| {
            [(); 4].map(|()| scope.spawn(|| shared.share())).map(|other| other.join().unwrap())
        });
        assert!(others.iter().all(|other| Arc::ptr_eq(other, shared.file())));
        assert!(others.iter().any(|other| !Arc::ptr_eq(&mine.0, &other.0)));
    }

    #[test]
    fn the_file_closes_with_its_last_share_and_not_before() {
        let file = open();
        let watched = Arc::downgrade(&file);
        let shared = SharedFile::new(file, Arc::default());
        let (mine, other) =
            thread::scope(|scope| (shared.share(), scope.spawn(|| shared.share()).join().unwrap()));
        drop(shared);
        drop(mine);
        assert!(watched.upgrade().is_some());
        drop(other);
        assert!(watched.upgrade().is_none());
    }

    #[test]
    fn a_count_has_its_cache_lines_alone() {
        let (first, second) =
            (FileShare::of(open(), &Arc::default()), FileShare::of(open(), &Arc::default()));
        let line = |share: &FileShare| Arc::as_ptr(&share.0).addr() / 64;
        // The pointer has its own cache line, and the count is in the preceding one.
        assert!(line(&first).abs_diff(line(&second)) >= 2);
        assert_eq!(Arc::as_ptr(&first.0).addr() % 64, 0);
    }
}
