//! A node's disk: its files, a capacity, and flipped bits.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use alluvium_log_manager::segment::{IoCall, IoHook, IoVerdict};

use crate::topic::JITTERED;

/// A directory that refuses writes beyond a capacity.
pub struct Disk {
    pub root: PathBuf,
    capacity: Mutex<Option<u64>>,
}

impl Disk {
    pub fn new(root: PathBuf) -> Self {
        Self { root, capacity: Mutex::new(None) }
    }

    /// Lowers the capacity to the bytes in use.
    pub fn fill(&self) -> io::Result<()> {
        *self.capacity.lock().unwrap() = Some(self.used_bytes()?);
        Ok(())
    }

    /// Removes the capacity.
    pub fn enlarge(&self) {
        *self.capacity.lock().unwrap() = None;
    }

    /// Returns the size of the segments that only wait for `file.delete.delay.ms`.
    pub fn expired_bytes(&self) -> io::Result<u64> {
        let is_expired = |path: &Path| {
            let path = path.to_string_lossy();
            // No log owns the source of a move, and the seed does not determine jittered segments.
            let is_ignored = path.contains("-delete/") || path.contains(JITTERED.name);
            path.ends_with(".log.deleted") && !is_ignored
        };
        Ok(files(&self.root)?.iter().filter(|it| is_expired(&it.0)).map(|it| it.1).sum())
    }

    /// Returns the bytes in use. Indexes do not count, because the hook cannot see them grow.
    fn used_bytes(&self) -> io::Result<u64> {
        let counts = |path: &Path| !path.to_string_lossy().contains("index");
        Ok(files(&self.root)?.iter().filter(|it| counts(&it.0)).map(|it| it.1).sum())
    }

    fn admit(&self, path: &Path, end: u64) -> io::Result<()> {
        let Some(capacity) = *self.capacity.lock().unwrap() else { return Ok(()) };
        let growth = end.saturating_sub(fs::metadata(path).map_or(0, |it| it.size()));
        if growth > 0 && self.used_bytes()? + growth > capacity {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl IoHook for Disk {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let IoCall::Write { path, position, bytes, .. } = call else { return IoVerdict::Proceed };
        match self.admit(path, position + bytes.len() as u64) {
            Ok(()) => IoVerdict::Proceed,
            Err(error) => IoVerdict::Fail(error),
        }
    }
}

/// Returns the path and size of every file below `dir`.
pub fn files(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            found.extend(files(&entry.path())?);
        } else {
            found.push((entry.path(), metadata.size()));
        }
    }
    Ok(found)
}

/// One bit of a file. It follows the file through renames, and never touches a replacement.
pub struct Bit {
    file: File,
    index: u64,
}

impl Bit {
    pub fn of(path: &Path, index: u64) -> io::Result<Self> {
        Ok(Self { file: File::options().read(true).write(true).open(path)?, index })
    }

    pub fn flip(&self) -> io::Result<()> {
        let mut byte = [0];
        self.file.read_exact_at(&mut byte, self.index / 8)?;
        // A failing disk does not change the time that stores the segment's arrival.
        let modified = self.file.metadata()?.modified()?;
        self.file.write_all_at(&[byte[0] ^ (1 << (self.index % 8))], self.index / 8)?;
        self.file.set_modified(modified)
    }
}
