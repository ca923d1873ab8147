//! Stores, loads and deletes a log's producer snapshots.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{FileKind, Listing, PartitionDir, SegmentFileName, Suffix};

use crate::durable::{remove, remove_after_shortage, rename, write_file};
use crate::snapshot::{encode_snapshot, read_snapshot};
use crate::{FileAction, FileError, ProducerEntry, ProducerState};

/// Storage for a log's producer snapshots. [`SnapshotDir`] is the on-disk implementation.
pub trait SnapshotStore {
    /// Returns the offsets of all snapshots.
    fn offsets(&self) -> &BTreeSet<Offset>;

    /// Reads a snapshot.
    ///
    /// # Errors
    ///
    /// Returns [`FileError`] if the snapshot is corrupt or unreadable.
    fn read(&self, offset: Offset) -> Result<Vec<ProducerEntry>, FileError>;

    /// Creates or overwrites a snapshot, and fsyncs it if `sync` is set.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    fn write(&mut self, offset: Offset, bytes: &[u8], sync: bool) -> Result<(), FileError>;

    /// Deletes a snapshot and logs `why`.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    fn remove(&mut self, offset: Offset, why: &'static str) -> Result<(), FileError>;

    /// Returns the offset of the newest snapshot.
    fn newest(&self) -> Option<Offset> {
        self.offsets().last().copied()
    }
}

/// The snapshot files of a partition directory. Follows the directory when it is renamed.
#[derive(Clone, Debug)]
pub struct SnapshotDir {
    dir: Arc<PartitionDir>,
    offsets: BTreeSet<Offset>,
}

impl SnapshotDir {
    /// Lists the snapshots in a partition directory, ignoring names without a 20-digit offset.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn open(dir: &Arc<PartitionDir>) -> Result<Self, FileError> {
        let path = dir.path();
        let listing =
            Listing::read(&path).map_err(|e| FileError::io(&path, FileAction::List, e))?;
        let snapshots = listing.names(FileKind::Snapshot).filter(is_snapshot);
        Ok(Self::with_offsets(dir, snapshots.map(|name| name.offset).collect()))
    }

    /// Creates a store from an existing directory listing.
    #[must_use]
    pub fn with_offsets(dir: &Arc<PartitionDir>, offsets: BTreeSet<Offset>) -> Self {
        Self { dir: Arc::clone(dir), offsets }
    }

    /// Moves the given snapshots into a new store without touching their files.
    #[must_use]
    pub fn take(&mut self, offsets: impl IntoIterator<Item = Offset>) -> Self {
        let taken = offsets.into_iter().filter(|offset| self.offsets.remove(offset)).collect();
        Self::with_offsets(&self.dir, taken)
    }

    /// Renames a snapshot to `.deleted`. Returns the new name, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn mark_deleted(&mut self, offset: Offset) -> Result<Option<SegmentFileName>, FileError> {
        if !self.offsets.remove(&offset) {
            return Ok(None);
        }
        let deleted = snapshot_name(offset).with_suffix(Suffix::Deleted);
        let to = self.dir.file_path(deleted);
        let renamed = rename(self.dir.io(), &self.path(offset), &to);
        self.dir.names_changed();
        match renamed {
            Ok(()) => Ok(Some(deleted)),
            Err(e) if e.is_not_found() => Ok(None),
            Err(e) => {
                self.offsets.insert(offset);
                Err(e)
            }
        }
    }

    /// Deletes every snapshot, without requesting an fsync of the directory. They can return after
    /// a crash.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`], and keeps the snapshots that it has not deleted.
    pub fn discard_all(&mut self) -> Result<(), FileError> {
        while let Some(&offset) = self.offsets.first() {
            remove(self.dir.io(), &self.path(offset))?;
            self.offsets.remove(&offset);
        }
        Ok(())
    }

    /// Moves the snapshots of `taken` back into this store.
    pub fn restore(&mut self, mut taken: Self) {
        self.offsets.append(&mut taken.offsets);
    }

    /// Returns the path of the snapshot at `offset`.
    #[must_use]
    pub fn path(&self, offset: Offset) -> PathBuf {
        self.dir.file_path(snapshot_name(offset))
    }
}

impl SnapshotStore for SnapshotDir {
    fn offsets(&self) -> &BTreeSet<Offset> {
        &self.offsets
    }

    fn read(&self, offset: Offset) -> Result<Vec<ProducerEntry>, FileError> {
        read_snapshot(self.dir.io(), &self.path(offset))
    }

    fn write(&mut self, offset: Offset, bytes: &[u8], sync: bool) -> Result<(), FileError> {
        let written = write_file(self.dir.io(), &self.path(offset), bytes, sync);
        if let Err(error) = &written
            && !self.offsets.contains(&offset)
        {
            remove_after_shortage(self.dir.io(), &self.path(offset), error);
        }
        self.dir.names_changed();
        written?;
        self.offsets.insert(offset);
        Ok(())
    }

    fn remove(&mut self, offset: Offset, why: &'static str) -> Result<(), FileError> {
        let removed = remove(self.dir.io(), &self.path(offset));
        self.dir.names_changed();
        removed?;
        self.offsets.remove(&offset);
        tracing::debug!(offset = offset.get(), why, "Deleted producer state snapshot");
        Ok(())
    }
}

impl ProducerState {
    /// Writes a snapshot if the state has advanced since the last one, and returns its offset.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the write fails. The snapshot remains due.
    pub fn take_snapshot(
        &mut self,
        snapshots: &mut impl SnapshotStore,
        sync: bool,
    ) -> Result<Option<Offset>, FileError> {
        if !self.is_snapshot_due() {
            return Ok(None);
        }
        let offset = self.map_end_offset();
        snapshots.write(offset, &self.to_snapshot(), sync)?;
        self.set_snapshot_offset(offset);
        tracing::debug!(
            offset = offset.get(),
            producers = self.producers().len(),
            "Wrote producer snapshot"
        );
        Ok(Some(offset))
    }

    /// Returns the content of a snapshot of this state.
    #[must_use]
    pub fn to_snapshot(&self) -> Vec<u8> {
        // Kafka writes in hash map order. Sorting makes the file deterministic, so a resume point's
        // fingerprint still matches a snapshot that is written again. The IDs are copied, because
        // reading them from a large map would miss the CPU cache at every comparison.
        let mut producers: Vec<_> = self.producers().map(|it| (it.producer_id, it)).collect();
        producers.sort_unstable_by_key(|(id, _)| *id);
        encode_snapshot(producers.into_iter().map(|(_, entry)| entry))
    }

    /// Deletes the snapshots outside `(log_start, log_end]`, then loads the newest valid one unless
    /// the state is already at `log_end`.
    ///
    /// The caller must then replay the log from [`map_end_offset`](Self::map_end_offset) to
    /// `log_end`.
    ///
    /// Source: `ProducerStateManager.truncateAndReload` in Kafka.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn truncate_and_reload(
        &mut self,
        snapshots: &mut impl SnapshotStore,
        log_start: Offset,
        log_end: Offset,
        now: Timestamp,
    ) -> Result<(), FileError> {
        let offsets = snapshots.offsets();
        let above = (Bound::Excluded(log_end.max(log_start)), Bound::Unbounded);
        let outside = offsets.range(..=log_start).chain(offsets.range(above));
        let gone: Vec<_> = outside.copied().collect();
        for offset in gone {
            snapshots.remove(offset, "the snapshot is outside the log")?;
        }
        if self.map_end_offset() == log_end {
            self.on_log_start(log_start, snapshots.newest());
            return Ok(());
        }
        while let Some(offset) = snapshots.newest() {
            match snapshots.read(offset) {
                Ok(entries) => {
                    tracing::info!(offset = offset.get(), "Loading producer state from snapshot");
                    self.load_from_snapshot(offset, entries, now);
                    return Ok(());
                }
                Err(error @ FileError::Corrupt { .. }) => {
                    tracing::warn!(%error, "Failed to load producer snapshot");
                    snapshots.remove(offset, "the snapshot is corrupt")?;
                }
                Err(error) if error.is_not_found() => snapshots.remove(offset, "missing")?,
                Err(error) => return Err(error),
            }
        }
        self.reset(log_start);
        self.set_snapshot_offset(log_start);
        Ok(())
    }

    /// Deletes snapshots that are not at a segment's base offset. Keeps the newest one past the
    /// last base offset, which a clean shutdown writes.
    ///
    /// Source: `ProducerStateManager.removeStraySnapshots` in Kafka.
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn remove_stray_snapshots(
        snapshots: &mut impl SnapshotStore,
        segment_bases: &BTreeSet<Offset>,
    ) -> Result<(), FileError> {
        let mut strays: Vec<_> = snapshots.offsets().difference(segment_bases).copied().collect();
        if strays.last() >= segment_bases.last() {
            strays.pop();
        }
        for offset in strays {
            snapshots.remove(offset, "no segment starts at the snapshot's offset")?;
        }
        Ok(())
    }

    fn load_from_snapshot(&mut self, offset: Offset, entries: Vec<ProducerEntry>, now: Timestamp) {
        let expired = self.load(offset, entries, now);
        if expired > 0 {
            tracing::info!(
                offset = offset.get(),
                expired,
                expiration_ms = self.config().producer_id_expiration_ms,
                "expired producers whose last record is older than producer.id.expiration.ms"
            );
        }
    }
}

/// Returns the file name of the snapshot at `offset`.
pub(crate) const fn snapshot_name(offset: Offset) -> SegmentFileName {
    SegmentFileName::new(offset, FileKind::Snapshot)
}

/// Returns whether `name` is a live snapshot.
pub(crate) fn is_snapshot(name: &SegmentFileName) -> bool {
    name.kind == FileKind::Snapshot && name.suffix == Suffix::None
}
