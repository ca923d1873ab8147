//! One checkpoint file of a log directory, and its content in memory.

use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_recovery::{
    CheckpointKind, FileAction, FileError, OffsetCheckpoint, RaisedStarts, TopicPartition,
};
use alluvium_segment::{Io, files};
use parking_lot::Mutex;

use super::data_dir::DataDir;

/// The cached content of one checkpoint file.
///
/// The lock is held from collecting offsets until they are written. Writers share one temporary
/// file, and a stale offset must never overwrite a newer one.
#[derive(Debug)]
pub(super) struct CachedCheckpoint {
    kind: CheckpointKind,
    /// `None` after shutdown, when writes are rejected.
    written: Mutex<Option<Written>>,
    /// A copy of the cleaner checkpoint's `offsets` and `is_in_doubt`. Operations on other
    /// directories consult it, and must not wait for a write.
    published: Mutex<(OffsetCheckpoint, bool)>,
    /// The entries for which a call of [`Self::raise_together`] is waiting.
    raising: Mutex<OffsetCheckpoint>,
}

/// The content last read or written.
#[derive(Debug, Default)]
struct Written {
    offsets: OffsetCheckpoint,
    /// The file was unreadable or may differ from `offsets`. It must be rewritten, because a later
    /// startup may read stale entries.
    is_in_doubt: bool,
    raised: RaisedStarts,
}

impl CachedCheckpoint {
    pub(super) fn new(kind: CheckpointKind) -> Self {
        Self {
            kind,
            written: Mutex::new(Some(Written::default())),
            published: Mutex::default(),
            raising: Mutex::default(),
        }
    }

    /// Reads and caches the checkpoint. An unreadable file is cached as empty.
    pub(super) fn read(&self, io: &Io, dir: &Path) -> Result<OffsetCheckpoint, FileError> {
        let read = OffsetCheckpoint::read(io, self.kind, dir);
        let offsets = read.as_ref().map_or_else(|_| OffsetCheckpoint::new(), Clone::clone);
        let written = Written { offsets, is_in_doubt: read.is_err(), ..Written::default() };
        self.publish(self.written.lock().insert(written));
        read
    }

    /// Collects and writes the offsets under the checkpoint's lock. Returns `false` without writing
    /// after shutdown or a disk failure.
    pub(super) fn write(
        &self,
        io: &Io,
        dir: &DataDir,
        collect: impl FnOnce(&OffsetCheckpoint) -> OffsetCheckpoint,
    ) -> Result<bool, FileError> {
        let mut kept = self.written.lock();
        let Some(written) = &mut *kept else { return Ok(false) };
        // Keep the directory locked during the write.
        let _lock = dir.lock();
        let offsets = collect(&written.offsets);
        if !dir.is_live() {
            // Its logs are being removed from the maps, so `offsets` may be incomplete.
            return Ok(false);
        }
        let has_raised = || {
            self.kind == CheckpointKind::LogStart
                && dir.path().join(files::RAISED_LOG_STARTS).exists()
        };
        let is_current = dir.defers_checkpoints()
            && !written.is_in_doubt
            && offsets == written.offsets
            && self.kind.path(dir.path()).exists()
            && !has_raised();
        if !is_current {
            self.store(written, io, dir.path(), offsets)?;
        }
        Ok(true)
    }

    /// Returns a partition's checkpointed offset, or `None` after shutdown.
    pub(super) fn offset(&self, partition: &TopicPartition) -> Option<Offset> {
        let kept = self.written.lock();
        kept.as_ref().and_then(|written| written.offsets.offset(partition))
    }

    /// Returns a partition's entry in the cleaner checkpoint, without waiting for a write.
    pub(super) fn published_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.published.lock().0.offset(partition)
    }

    /// Returns whether the cleaner checkpoint may list a partition, without waiting for a write.
    pub(super) fn may_list(&self, partition: &TopicPartition) -> bool {
        let (offsets, is_in_doubt) = &*self.published.lock();
        *is_in_doubt || offsets.offset(partition).is_some()
    }

    /// Returns all checkpointed offsets.
    pub(super) fn offsets(&self) -> OffsetCheckpoint {
        self.written.lock().as_ref().map(|written| written.offsets.clone()).unwrap_or_default()
    }

    /// Returns whether the partition is checkpointed at `offset`.
    pub(super) fn keeps(&self, partition: &TopicPartition, offset: Offset) -> bool {
        self.offset(partition) == Some(offset)
    }

    /// Sets a partition's offset and prunes entries that fail `is_there`. Does nothing if the
    /// offset is unchanged.
    pub(super) fn note(
        &self,
        io: &Io,
        dir: &DataDir,
        (partition, offset): (&TopicPartition, Offset),
        is_there: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(), FileError> {
        let mut kept = self.written.lock();
        let Some(written) = &mut *kept else { return Err(self.closed(dir.path())) };
        if written.offsets.offset(partition) == Some(offset) && !written.is_in_doubt {
            return Ok(());
        }
        let _lock = dir.lock();
        let others = written.offsets.iter().filter(|(name, _)| is_there(name));
        let mut offsets: OffsetCheckpoint =
            others.map(|(name, offset)| (name.clone(), offset)).collect();
        offsets.insert(partition.clone(), offset);
        if !dir.is_live() {
            return Err(self.closed(dir.path()));
        }
        self.store(written, io, dir.path(), offsets)
    }

    /// Removes the entries for which `stays` returns `false`.
    pub(super) fn retain(
        &self,
        io: &Io,
        dir: &Path,
        stays: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(), FileError> {
        let mut kept = self.written.lock();
        let Some(written) = &mut *kept else { return Err(self.closed(dir)) };
        if written.offsets.iter().all(|(name, _)| stays(name)) {
            return Ok(());
        }
        let staying = written.offsets.iter().filter(|(name, _)| stays(name));
        let offsets = staying.map(|(name, offset)| (name.clone(), offset)).collect();
        self.store(written, io, dir, offsets)
    }

    /// Raises a partition's log start offset to the one that `wanted` returns under the lock.
    ///
    /// A higher entry is more recent, because a truncation lowers the entry first.
    pub(super) fn raise(
        &self,
        io: &Io,
        dir: &DataDir,
        partition: &TopicPartition,
        wanted: impl Fn() -> Option<Offset>,
    ) -> Result<(), FileError> {
        if let Some(written) = self.written.lock().as_mut()
            && dir.defers_checkpoints()
            && !written.is_in_doubt
            && let stored = written.offsets.offset(partition)
            && let Some(offset) = wanted().filter(|it| Some(*it) > stored)
        {
            let raised =
                written.raised.raise(io, dir.path(), &written.offsets, (partition, offset));
            written.is_in_doubt = !matches!(raised, Ok(true));
            if raised? {
                written.offsets.insert(partition.clone(), offset);
                return Ok(());
            }
        }
        self.change(io, dir.path(), partition, |stored| stored.max(wanted()))
    }

    /// Raises a partition's entry to `offset`, if `is_needed` accepts the current one or 0. That
    /// write also raises the entries of the calls that are waiting.
    pub(super) fn raise_together(
        &self,
        io: &Io,
        dir: &Path,
        (partition, offset): (&TopicPartition, Offset),
        is_needed: impl FnOnce(Offset) -> bool,
    ) -> Result<(), FileError> {
        self.raising.lock().insert(partition.clone(), offset);
        let mut kept = self.written.lock();
        let mut raising = self.raising.lock();
        let raised = raising.clone();
        raising.remove(partition);
        drop(raising);
        let Some(written) = &mut *kept else { return Err(self.closed(dir)) };
        if !is_needed(written.offsets.offset(partition).unwrap_or_default()) {
            return Ok(());
        }
        let mut changed = written.offsets.clone();
        for (partition, offset) in raised.iter() {
            if changed.offset(partition) < Some(offset) {
                changed.insert(partition.clone(), offset);
            }
        }
        self.store(written, io, dir, changed)
    }

    /// Waits for a write in progress, and rejects later ones.
    pub(super) fn seal(&self) {
        *self.written.lock() = None;
    }

    /// Lowers a partition's entry to at most `to`, if it has one.
    pub(super) fn lower(
        &self,
        io: &Io,
        dir: &Path,
        partition: &TopicPartition,
        to: Offset,
    ) -> Result<(), FileError> {
        self.change(io, dir, partition, |stored| stored.map(|stored| stored.min(to)))
    }

    /// Removes a partition's entry, if it has one. After a failure, it is removed only in memory.
    pub(super) fn forget(
        &self,
        io: &Io,
        dir: &Path,
        partition: &TopicPartition,
    ) -> Result<(), FileError> {
        self.change(io, dir, partition, |_| None).inspect_err(|_| {
            // The entry must not be used again. The next change writes the file without it.
            if let Some(written) = &mut *self.written.lock() {
                written.is_in_doubt |= written.offsets.remove(partition).is_some();
                self.publish(written);
            }
        })
    }

    /// Updates a partition's entry, and writes the file if it changed.
    pub(super) fn change(
        &self,
        io: &Io,
        dir: &Path,
        partition: &TopicPartition,
        wanted: impl FnOnce(Option<Offset>) -> Option<Offset>,
    ) -> Result<(), FileError> {
        let mut kept = self.written.lock();
        let Some(written) = &mut *kept else { return Err(self.closed(dir)) };
        let stored = written.offsets.offset(partition);
        let wanted = wanted(stored);
        if stored == wanted && !written.is_in_doubt {
            return Ok(());
        }
        let mut changed = written.offsets.clone();
        match wanted {
            Some(offset) => changed.insert(partition.clone(), offset),
            None => changed.remove(partition),
        };
        self.store(written, io, dir, changed)
    }

    fn store(
        &self,
        written: &mut Written,
        io: &Io,
        dir: &Path,
        offsets: OffsetCheckpoint,
    ) -> Result<(), FileError> {
        let result = written.write(io, self.kind, dir, offsets);
        self.publish(written);
        result
    }

    fn publish(&self, written: &Written) {
        if self.kind == CheckpointKind::Cleaner {
            *self.published.lock() = (written.offsets.clone(), written.is_in_doubt);
        }
    }

    fn closed(&self, dir: &Path) -> FileError {
        FileError::io(&self.kind.path(dir), FileAction::Write, std::io::Error::other(Closed))
    }
}

impl Written {
    fn write(
        &mut self,
        io: &Io,
        kind: CheckpointKind,
        dir: &Path,
        offsets: OffsetCheckpoint,
    ) -> Result<(), FileError> {
        let is_start = kind == CheckpointKind::LogStart;
        let written = if is_start {
            self.raised.write(io, dir, &offsets)
        } else {
            offsets.write(io, kind, dir)
        };
        written.inspect_err(|error| {
            // Of a single write, only a failed fsync of the directory leaves the new content in
            // place.
            self.is_in_doubt |= error.path() == dir || self.raised.is_used();
        })?;
        (self.offsets, self.is_in_doubt) = (offsets, false);
        Ok(())
    }
}

/// The logs of the directory are closed.
#[derive(Debug, thiserror::Error)]
#[error("the log manager is stopped")]
struct Closed;
