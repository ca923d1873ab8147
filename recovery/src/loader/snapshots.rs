//! Buffers producer snapshot changes during a load.
//!
//! Recovering a segment deletes the later snapshots and writes a new one. These changes stay in
//! memory and only the net result is written, so loading a healthy log changes no file.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_record_format::{Offset, Position};

use super::directory::Directory;
use super::{Change, Reason};
use crate::producers::snapshot_name;
use crate::snapshot::decode;
use crate::{DamageKind, FileError, ProducerEntry, SnapshotStore};

/// A snapshot store that discards its changes.
///
/// Rebuilding a flushed segment's indexes must keep the later snapshots. They may describe
/// producers whose batches compaction has removed.
pub(super) struct Scratch<'d> {
    pub(super) directory: &'d mut Directory,
    in_view: BTreeSet<Offset>,
}

impl<'d> Scratch<'d> {
    pub(super) fn new(directory: &'d mut Directory) -> Self {
        let in_view = directory.snapshots.in_view.clone();
        Self { directory, in_view }
    }
}

impl SnapshotStore for Scratch<'_> {
    fn offsets(&self) -> &BTreeSet<Offset> {
        &self.in_view
    }

    fn read(&self, offset: Offset) -> Result<Vec<ProducerEntry>, FileError> {
        SnapshotStore::read(self.directory, offset)
    }

    fn write(&mut self, _: Offset, _: &[u8], _: bool) -> Result<(), FileError> {
        Ok(())
    }

    fn remove(&mut self, offset: Offset, _: &'static str) -> Result<(), FileError> {
        self.in_view.remove(&offset);
        Ok(())
    }
}

/// The snapshots that the log will have after the load.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    pub(super) in_view: BTreeSet<Offset>,
    /// Pending writes.
    written: BTreeMap<Offset, Vec<u8>>,
    /// Pending deletions and their reasons.
    dropped: BTreeMap<Offset, &'static str>,
}

impl Directory {
    /// Applies the pending snapshot writes and deletions.
    pub(super) fn commit_snapshots(&mut self) -> Result<(), FileError> {
        for (offset, bytes) in std::mem::take(&mut self.snapshots.written) {
            let name = snapshot_name(offset);
            if !self.has_same_producers(offset, &bytes)? {
                self.write(name, bytes, Reason::ProducerState, false)?;
            }
        }
        for (offset, why) in std::mem::take(&mut self.snapshots.dropped) {
            self.change(Change::Remove(snapshot_name(offset)), Reason::Snapshot(why))?;
            tracing::info!(offset = offset.get(), why, "Deleted producer state snapshot");
        }
        Ok(())
    }

    /// Returns whether the snapshot file holds the same producers as `bytes`, in any order.
    fn has_same_producers(&self, offset: Offset, bytes: &[u8]) -> Result<bool, FileError> {
        let there = match self.read_snapshot(snapshot_name(offset)) {
            // The file is larger than its entry count allows.
            Err(FileError::Corrupt { .. }) => return Ok(false),
            there => there?,
        };
        let sorted = |bytes: &[u8]| {
            let mut entries = decode(bytes).ok()?;
            entries.sort_by_key(|entry| entry.producer_id);
            Some(entries)
        };
        let is_same_len = there.len() == bytes.len();
        Ok(is_same_len && sorted(&there).is_some_and(|there| Some(there) == sorted(bytes)))
    }
}

impl SnapshotStore for Directory {
    fn offsets(&self) -> &BTreeSet<Offset> {
        &self.snapshots.in_view
    }

    fn read(&self, offset: Offset) -> Result<Vec<ProducerEntry>, FileError> {
        let name = snapshot_name(offset);
        let corrupt = |e| FileError::corrupt(&self.dir().file_path(name), e);
        if let Some(bytes) = self.snapshots.written.get(&offset) {
            return decode(bytes).map_err(corrupt);
        }
        let entries = decode(&self.read_snapshot(name)?).map_err(corrupt)?;
        // The CRC does not cover the file name. A snapshot only describes offsets below its own.
        let is_ahead = |entry: &ProducerEntry| {
            let last = entry.last_batch().map(|batch| batch.last_offset);
            last.max(entry.current_txn_first_offset) >= Some(offset)
        };
        if entries.iter().any(is_ahead) {
            return Err(corrupt(DamageKind::Number { field: "offset" }.at(Position::new(0))));
        }
        Ok(entries)
    }

    fn write(&mut self, offset: Offset, bytes: &[u8], _sync: bool) -> Result<(), FileError> {
        self.snapshots.dropped.remove(&offset);
        self.snapshots.written.insert(offset, bytes.to_vec());
        self.snapshots.in_view.insert(offset);
        Ok(())
    }

    fn remove(&mut self, offset: Offset, why: &'static str) -> Result<(), FileError> {
        self.snapshots.in_view.remove(&offset);
        self.snapshots.written.remove(&offset);
        if self.exists(snapshot_name(offset)) {
            self.snapshots.dropped.insert(offset, why);
        }
        Ok(())
    }
}
