//! The writer's producer snapshots.

use alluvium_record_format::Offset;
use alluvium_recovery::{FileError, SnapshotDir, SnapshotStore};

use super::Writer;
use crate::log::{LogError, Shared};

impl Shared {
    /// Writes the producer snapshot that a shortage kept the last roll from writing.
    pub(crate) fn take_owed_snapshot(&self) -> Result<(), LogError> {
        let mut writer = self.writer.lock();
        self.check_open()?;
        if writer.owes_snapshot { writer.take_roll_snapshot() } else { Ok(()) }
    }

    /// Syncs the snapshots written by rolls. Returns whether there were any. The caller holds the
    /// flush lock.
    pub(crate) fn sync_snapshots(&self) -> Result<bool, LogError> {
        let mut writer = self.writer.lock();
        let offsets = std::mem::take(&mut writer.unsynced_snapshots);
        // Retention unlists the snapshots of sealed segments that a crash can still leave first.
        let active = writer.segments.active().base_offset();
        let listed = writer.snapshots.offsets();
        let there = offsets.iter().filter(|it| **it < active || listed.contains(it));
        let mut snapshots: Vec<_> = there.map(|it| writer.snapshots.path(*it)).collect();
        drop(writer);
        if snapshots.is_empty() {
            return Ok(false);
        }
        // Later calls find no pending snapshots and assume durable directory entries.
        let synced = self.sync_files(&mut snapshots).and_then(|()| self.sync_names());
        synced.inspect_err(|_| self.writer.lock().unsynced_snapshots.extend(offsets))?;
        Ok(true)
    }
}

impl Writer {
    /// Writes the producer snapshot at the active segment's base offset, without syncing it.
    pub(super) fn take_roll_snapshot(&mut self) -> Result<(), LogError> {
        let snapshot = self.producers.take_snapshot(&mut self.snapshots, false)?;
        self.unsynced_snapshots.extend(snapshot);
        self.owes_snapshot = false;
        Ok(())
    }

    /// Writes and syncs the snapshot at the end of a closed log.
    pub(crate) fn take_final_snapshot(&mut self) -> Result<(), FileError> {
        self.producers.take_snapshot(&mut self.snapshots, true).map(drop)
    }

    /// Encodes the producer state at the log `end`, unless a snapshot there exists.
    pub(crate) fn missing_snapshot(&self, end: Offset) -> Option<Vec<u8>> {
        (!self.snapshots.offsets().contains(&end)).then(|| self.producers.to_snapshot())
    }

    /// Unlists and returns the snapshots below `end` at which no segment starts.
    pub(crate) fn take_inner_snapshots(&mut self, end: Offset) -> SnapshotDir {
        let earlier = self.snapshots.offsets().range(..end).copied();
        let inner: Vec<_> = earlier.filter(|it| self.segments.at(*it).is_none()).collect();
        self.snapshots.take(inner)
    }

    /// Lists snapshots that were written, or not deleted, outside the lock.
    pub(crate) fn restore_snapshots(&mut self, snapshots: SnapshotDir) {
        self.snapshots.restore(snapshots);
    }
}
