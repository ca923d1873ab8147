//! Temporary directories in which a sync costs nothing.

use std::env;

use tempfile::TempDir;

const TMPFS: &str = "/dev/shm";

/// The space that concurrent tests may need. A container's default is only 64 MiB.
const MIN_FREE_BYTES: u64 = 2 << 30;

/// Creates a temporary directory on tmpfs, or in the usual place if `TMPDIR` is set or tmpfs is
/// small or missing.
///
/// Do not use it to test syncs, the page cache, direct I/O, preallocation or holes.
pub fn memory_dir() -> TempDir {
    let free_bytes = rustix::fs::statvfs(TMPFS).map_or(0, |it| it.f_bavail * it.f_frsize);
    let is_usable = env::var_os("TMPDIR").is_none() && free_bytes >= MIN_FREE_BYTES;
    let in_memory = is_usable.then(|| TempDir::new_in(TMPFS).ok()).flatten();
    in_memory.unwrap_or_else(|| TempDir::new().unwrap())
}
