//! Serializes this process's read-modify-write cycles, so that no other log's update is lost.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use parking_lot::{Condvar, Mutex};

use super::OffsetCheckpoint;

/// The device and inode of a log directory, or `None` if it cannot be read, which locks all.
type Scope = Option<(u64, u64)>;

static LOCKED: Mutex<Vec<Scope>> = Mutex::new(Vec::new());
static UNLOCKED: Condvar = Condvar::new();

impl OffsetCheckpoint {
    /// Locks the checkpoints of one log directory, so that a stalled disk delays no other.
    #[must_use]
    pub fn lock_updates_in(log_dir: &Path) -> impl Sized + use<> {
        UpdateLock::acquire(log_dir.metadata().ok().map(|it| (it.dev(), it.ino())))
    }
}

struct UpdateLock(Scope);

impl UpdateLock {
    fn acquire(scope: Scope) -> Self {
        let overlaps = |other: &Scope| other.zip(scope).is_none_or(|(other, own)| other == own);
        let mut locked = LOCKED.lock();
        UNLOCKED.wait_while(&mut locked, |it| it.iter().any(overlaps));
        locked.push(scope);
        Self(scope)
    }
}

impl Drop for UpdateLock {
    fn drop(&mut self) {
        LOCKED.lock().retain(|it| *it != self.0);
        UNLOCKED.notify_all();
    }
}
