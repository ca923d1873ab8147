//! Buffers producer snapshot changes during a load.
//!
//! Recovering a segment deletes the later snapshots and writes a new one. These changes stay in
//! memory and only the net result is written, so loading a healthy log changes no file.
//!
//! When the buffer is full, the oldest snapshots are committed early. They describe segments that
//! are already recovered, and a load that restarts after a crash computes them again.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_record_format::{Offset, Position};
use alluvium_segment::FileKind;

use super::directory::Directory;
use super::{Change, Reason};
use crate::producers::snapshot_name;
use crate::snapshot::decode;
use crate::{DamageKind, FileError, ProducerEntry, SnapshotStore};

/// The size of the pending writes above which the oldest are committed.
const MAX_PENDING_BYTES: usize = 1 << 20;

/// The number of writes that stay pending at any size: those at the start and end of a segment.
const MIN_PENDING: usize = 2;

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
    /// The total size of `written`.
    written_bytes: usize,
    /// Pending deletions and their reasons.
    dropped: BTreeMap<Offset, &'static str>,
}

impl Snapshots {
    /// Removes and returns the pending write at `offset`.
    fn take_pending(&mut self, offset: Offset) -> Option<Vec<u8>> {
        let bytes = self.written.remove(&offset)?;
        self.written_bytes = self.written_bytes.saturating_sub(bytes.len());
        Some(bytes)
    }
}

impl Directory {
    /// Applies the pending snapshot writes and deletions.
    pub(super) fn commit_snapshots(&mut self) -> Result<(), FileError> {
        while let Some(&offset) = self.snapshots.written.keys().next() {
            self.commit_snapshot(offset)?;
        }
        for (offset, why) in std::mem::take(&mut self.snapshots.dropped) {
            self.change(Change::Remove(snapshot_name(offset)), Reason::Snapshot(why))?;
            tracing::info!(offset = offset.get(), why, "Deleted producer state snapshot");
        }
        Ok(())
    }

    /// Discards the pending write at `offset` if the log has and had no other snapshot. Returns
    /// whether it did.
    pub(super) fn discard_first_snapshot(&mut self, offset: Offset) -> bool {
        let is_first = self.snapshots.in_view.len() == 1
            && self.snapshots.dropped.is_empty()
            && !self.exists(snapshot_name(offset));
        is_first
            && self.snapshots.take_pending(offset).is_some()
            && self.snapshots.in_view.remove(&offset)
    }

    /// Applies one pending write, unless the file is already up to date.
    fn commit_snapshot(&mut self, offset: Offset) -> Result<(), FileError> {
        if let Some(bytes) = self.snapshots.take_pending(offset)
            && !self.has_same_producers(offset, &bytes)?
            && !self.write_or_defer(snapshot_name(offset), bytes, Reason::ProducerState, false)?
        {
            self.snapshots.in_view.remove(&offset);
        }
        Ok(())
    }

    /// Commits the oldest pending writes until the rest fit in the buffer.
    fn limit_pending_snapshots(&mut self) -> Result<(), FileError> {
        while self.snapshots.written_bytes > MAX_PENDING_BYTES
            && self.snapshots.written.len() > MIN_PENDING
            && let Some(&oldest) = self.snapshots.written.keys().next()
        {
            if self.has(oldest, FileKind::Log) {
                self.commit_snapshot(oldest)?;
            } else {
                // The final pass would delete it as a stray snapshot.
                self.remove(oldest, "no segment starts at the snapshot's offset")?;
            }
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
        if there == bytes {
            return Ok(true);
        }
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
        self.snapshots.take_pending(offset);
        self.snapshots.written_bytes = self.snapshots.written_bytes.saturating_add(bytes.len());
        self.snapshots.written.insert(offset, bytes.to_vec());
        self.snapshots.in_view.insert(offset);
        self.limit_pending_snapshots()
    }

    fn remove(&mut self, offset: Offset, why: &'static str) -> Result<(), FileError> {
        self.snapshots.in_view.remove(&offset);
        self.snapshots.take_pending(offset);
        if self.exists(snapshot_name(offset)) {
            self.snapshots.dropped.insert(offset, why);
        }
        Ok(())
    }
}
