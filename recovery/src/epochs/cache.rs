//! The in-memory leader epoch cache: `docs/format/leader-epochs.md#rules`.

use std::path::Path;

use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_segment::Io;

use super::file::{self, EpochEntry};
use crate::{FileError, replace_file};

/// Maps each leader epoch to its start offset. Both increase strictly.
///
/// Changes only mark the cache dirty. The caller writes [`pending_write`](Self::pending_write)
/// outside the log's lock, and before the recovery point passes a new epoch's start offset.
/// Recovery restores later epochs from the log.
///
/// Source: `LeaderEpochFileCache` in Kafka.
///
/// # Examples
///
/// ```
/// # use alluvium_recovery::LeaderEpochCache;
/// # use alluvium_record_format::{LeaderEpoch, Offset};
/// let mut epochs = LeaderEpochCache::default();
/// epochs.assign(LeaderEpoch::new(0), Offset::new(0));
/// epochs.assign(LeaderEpoch::new(2), Offset::new(500));
///
/// let end = epochs.end_offset_for(LeaderEpoch::new(1), Offset::new(900));
/// assert_eq!(end, Some((LeaderEpoch::new(0), Offset::new(500))));
/// ```
#[doc(alias = "LeaderEpochFileCache")]
#[derive(Clone, Debug, Default)]
pub struct LeaderEpochCache {
    entries: Vec<EpochEntry>,
    generation: u64,
    written: u64,
}

/// A copy of the cache that can be written without holding the log's lock.
#[derive(Clone, Debug)]
pub struct PendingEpochs {
    text: String,
    generation: u64,
}

impl PendingEpochs {
    /// Durably replaces the checkpoint file with [`replace_file`].
    ///
    /// The caller must serialize writes, or older content can overwrite newer content.
    ///
    /// # Errors
    ///
    /// Returns [`FileError::Io`] if the write fails. The cache stays dirty.
    pub fn write(&self, io: &Io, partition_dir: &Path) -> Result<(), FileError> {
        replace_file(io, &partition_dir.join(file::FILE_NAME), self.text.as_bytes())
    }

    /// Writes a log's first checkpoint file, and leaves its sync to the caller.
    ///
    /// # Errors
    ///
    /// See [`write`](Self::write).
    pub fn write_first(&self, io: &Io, partition_dir: &Path) -> Result<(), FileError> {
        let path = partition_dir.join(file::FILE_NAME);
        crate::durable::write_file(io, &path, self.text.as_bytes(), false)
            .inspect_err(|_| drop(io.remove(&path)))
    }
}

impl LeaderEpochCache {
    /// The name of the file in a partition directory.
    pub const FILE_NAME: &'static str = file::FILE_NAME;

    /// Creates a cache from checkpoint entries. It is dirty if out-of-order entries were dropped.
    #[must_use]
    pub fn new(entries: &[EpochEntry]) -> Self {
        let mut cache = Self::default();
        for entry in entries {
            cache.assign(entry.epoch, entry.start_offset);
        }
        if cache.entries == entries {
            cache.written = cache.generation;
        }
        cache
    }

    /// Records that `epoch` starts at `start_offset`. Returns whether the cache changed.
    ///
    /// Removes entries with an equal or higher epoch or start offset. Does nothing if an argument
    /// is negative, or if `epoch` is the latest and already starts at or below `start_offset`.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        let known = self
            .latest()
            .is_some_and(|latest| latest.epoch == epoch && latest.start_offset <= start_offset);
        if known || epoch.get() < 0 || start_offset.get() < 0 {
            return false;
        }
        let contradicts =
            |entry: &EpochEntry| entry.epoch >= epoch || entry.start_offset >= start_offset;
        while self.latest().is_some_and(|latest| contradicts(&latest)) {
            self.entries.pop();
        }
        self.entries.push(EpochEntry::new(epoch, start_offset));
        self.touch();
        true
    }

    /// Removes epochs that start at or after `end_offset`. Returns whether the cache changed.
    pub fn truncate_from_end(&mut self, end_offset: Offset) -> bool {
        let keep = self.entries.partition_point(|entry| entry.start_offset < end_offset);
        if end_offset.get() < 0 || keep == self.entries.len() {
            return false;
        }
        self.entries.truncate(keep);
        self.touch();
        true
    }

    /// Removes epochs that end at or before `start_offset`, and moves the start of the epoch that
    /// contains it there. Returns whether the cache changed.
    pub fn truncate_from_start(&mut self, start_offset: Offset) -> bool {
        let gone = self.entries.partition_point(|entry| entry.start_offset <= start_offset);
        let Some(last) = gone.checked_sub(1) else { return false };
        self.entries.drain(..last);
        match self.entries.first_mut() {
            Some(first) if last > 0 || first.start_offset != start_offset => {
                first.start_offset = start_offset;
            }
            _ => return false,
        }
        self.touch();
        true
    }

    /// Removes all epochs.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.touch();
    }

    /// Returns the content to write if the cache is dirty.
    #[must_use]
    pub fn pending_write(&self) -> Option<PendingEpochs> {
        let text = || file::encode_epochs(&self.entries);
        let generation = self.generation;
        self.is_dirty().then(|| PendingEpochs { text: text(), generation })
    }

    /// Records that [`PendingEpochs::write`] succeeded.
    pub fn mark_written(&mut self, pending: &PendingEpochs) {
        self.written = self.written.max(pending.generation);
    }

    /// Writes the checkpoint file if the cache is dirty, at the cost of two fsyncs.
    ///
    /// # Errors
    ///
    /// As [`PendingEpochs::write`].
    pub fn flush(&mut self, io: &Io, partition_dir: &Path) -> Result<(), FileError> {
        if let Some(pending) = self.pending_write() {
            pending.write(io, partition_dir)?;
            self.mark_written(&pending);
        }
        Ok(())
    }

    /// Returns whether the cache has unwritten changes.
    #[must_use]
    pub const fn is_dirty(&self) -> bool {
        self.generation != self.written
    }

    /// Returns all entries in ascending order.
    #[must_use]
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Returns the last entry.
    #[must_use]
    pub fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    /// Returns the first entry.
    #[must_use]
    pub fn earliest(&self) -> Option<EpochEntry> {
        self.entries.first().copied()
    }

    /// Returns the epoch that contains `offset`, or `None` before the first entry.
    #[must_use]
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        let end = self.entries.partition_point(|entry| entry.start_offset <= offset);
        Some(self.entries.get(end.checked_sub(1)?)?.epoch)
    }

    /// Returns the largest epoch at or below `requested` and its end offset, as in an
    /// `OffsetsForLeaderEpoch` response.
    ///
    /// The latest epoch ends at `log_end_offset`. An epoch below the first entry is returned with
    /// that entry's start offset. Returns `None` if `requested` is negative or above the latest
    /// epoch.
    #[must_use]
    pub fn end_offset_for(
        &self,
        requested: LeaderEpoch,
        log_end_offset: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if requested.get() < 0 {
            return None;
        }
        if self.latest()?.epoch == requested {
            return Some((requested, log_end_offset));
        }
        let above = self.entries.partition_point(|entry| entry.epoch <= requested);
        let end = self.entries.get(above)?.start_offset;
        let floor = above.checked_sub(1).and_then(|index| self.entries.get(index));
        Some((floor.map_or(requested, |entry| entry.epoch), end))
    }

    const fn touch(&mut self) {
        self.generation = self.generation.wrapping_add(1);
    }
}
