//! Orders the deletion of segments with backups, the deletion of logs and shutdown.

use parking_lot::{RwLock, RwLockReadGuard};

/// The locks that exclude the deletions of all logs, in lock order.
#[derive(Default)]
pub(crate) struct DeletionLocks {
    /// Exclusive during a backup's copy. Shared by the work that cannot preserve segments for it.
    backup: RwLock<()>,
    /// Shared by deletions. Exclusive during a backup's snapshot, a log's deletion and shutdown.
    segments: RwLock<()>,
}

/// A shared hold on one of the locks.
pub(crate) type Shared<'a> = RwLockReadGuard<'a, ()>;

impl DeletionLocks {
    /// Stops the deletions that cannot preserve segments for a backup.
    pub(crate) fn begin_backup(&self) -> impl Sized + '_ {
        self.backup.write()
    }

    /// Waits for a running backup, and delays the next one.
    pub(crate) fn exclude_backup(&self) -> Shared<'_> {
        self.backup.read()
    }

    pub(crate) fn try_exclude_backup(&self) -> Option<Shared<'_>> {
        self.backup.try_read_recursive()
    }

    /// Waits for the running deletions, and delays new ones.
    pub(crate) fn exclude_deletions(&self) -> impl Sized + '_ {
        self.segments.write()
    }

    /// Admits a deletion, after any thread that waits to exclude them.
    pub(crate) fn admit(&self) -> Shared<'_> {
        self.segments.read()
    }

    /// Admits a deletion on a thread that may already be admitted.
    pub(crate) fn admit_nested(&self) -> Shared<'_> {
        self.segments.read_recursive()
    }

    /// Admits a deletion unless a backup or another exclusive user runs or waits.
    pub(crate) fn try_admit_fairly(&self) -> [Option<Shared<'_>>; 2] {
        [self.backup.try_read(), self.segments.try_read()]
    }

    pub(crate) fn try_admit(&self) -> Option<Shared<'_>> {
        self.segments.try_read_recursive()
    }
}
