//! A log directory with one partition, locked by this process.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_segment::{DirLock, FilePool, Io, PartitionDir};
use tempfile::TempDir;

/// A temporary log directory with one partition.
pub(crate) struct Disk {
    root: TempDir,
    dir: Arc<PartitionDir>,
}

impl Disk {
    pub(crate) fn new() -> Self {
        Self::with_io(Io::new())
    }

    /// A directory that is used through `io`.
    pub(crate) fn with_io(io: Io) -> Self {
        let root = temporary();
        let path = root.path().join("topic-0");
        std::fs::create_dir(&path).unwrap();
        let lock = DirLock::acquire(root.path()).unwrap();
        let dir = PartitionDir::open(&path, &lock, &FilePool::with_io(8, io)).unwrap();
        Self { root, dir }
    }

    /// Returns the partition's path.
    pub(crate) fn path(&self) -> PathBuf {
        self.root.path().join("topic-0")
    }

    /// Returns the writable partition directory.
    pub(crate) const fn dir(&self) -> &Arc<PartitionDir> {
        &self.dir
    }

    pub(crate) fn write(&self, name: &str, bytes: &[u8]) {
        std::fs::write(self.path().join(name), bytes).unwrap();
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.path().join(name).exists()
    }

    /// All files with their content.
    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |name: &String| std::fs::read(self.path().join(name)).unwrap_or_default();
        self.names().iter().map(|name| (name.clone(), read(name))).collect()
    }

    /// The names of all files.
    pub(crate) fn names(&self) -> Vec<String> {
        testkit::names(self.path())
    }
}

/// Prefers tmpfs, where fsync is free.
fn temporary() -> TempDir {
    let in_memory = TempDir::new_in("/dev/shm");
    in_memory.unwrap_or_else(|_| TempDir::new().unwrap())
}
