//! Detects a running broker.

use std::path::Path;
use std::thread;
use std::time::Duration;

use alluvium_node::PartitionPath;
use alluvium_segment::{DirLock, LockHolder};

/// Returns whether another process has locked `dir`, or the log directory of the partition `dir`.
#[must_use]
pub fn is_live(dir: &Path) -> bool {
    let dir = Path::new(".").join(dir);
    is_locked(&dir) || PartitionPath::resolve(&dir).is_ok_and(|it| is_locked(it.log_dir()))
}

/// Returns whether a running broker has deleted or moved a listed partition.
#[must_use]
pub fn is_deleted(partition: &Path) -> bool {
    !partition.exists() && !partition.is_symlink() && partition.parent().is_some_and(is_live)
}

pub(super) fn is_locked(log_dir: &Path) -> bool {
    matches!(DirLock::holder(log_dir), Ok(Some(holder)) if holder != LockHolder::ThisProcess)
}

/// Returns an iterator that sleeps before each recheck: 8 times, 2.55 seconds in total.
pub fn rechecks() -> impl Iterator<Item = ()> {
    (0..8).map(|round| thread::sleep(Duration::from_millis(10 << round)))
}
