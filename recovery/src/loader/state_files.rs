//! Checks the leader epoch checkpoint and `partition.metadata`, and rebuilds the former.

use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, SegmentFileName};

use super::{Loader, Warning};
use crate::scan::{Step, Walk};
use crate::{FileError, FoundBatch, FoundEntry, LeaderEpochCache, PartitionMetadata, read_epochs};

/// The state in which the loader found the leader epoch checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpochFile {
    Present,
    /// Missing, or without entries.
    Empty,
    Corrupt,
}

/// Returns whether the cache assigns `batch` an epoch other than the one in its header.
pub(super) fn contradicts(epochs: &LeaderEpochCache, batch: &FoundBatch) -> bool {
    let cached = epochs.epoch_for_offset(batch.last_offset());
    batch.leader_epoch().zip(cached).is_some_and(|(stored, cached)| stored != cached)
}

/// The leader epochs according to the batch headers.
struct Derived {
    epochs: LeaderEpochCache,
    /// The first batch that agrees with its neighbours but not with the checkpoint.
    first_mismatch: Option<Offset>,
    /// The checkpoint gives such a batch a higher epoch. A lower one does not prove it wrong:
    /// assigning an old epoch again makes Kafka drop entries that batches still carry.
    is_overstated: bool,
    /// Consecutive batches are out of order, so the headers do not form an epoch history.
    is_unordered: bool,
}

impl Loader<'_> {
    /// Reports a corrupt `partition.metadata`. The log has no other copy of the topic ID.
    pub(super) fn check_partition_metadata(&mut self) {
        // The loader does not need the file. I/O errors are left to the callers that do.
        let read = PartitionMetadata::read(self.directory.dir().io(), self.directory.path());
        if let Err(FileError::Corrupt { source, .. }) = read {
            self.report.warn(Warning::PartitionMetadataCorrupt(source));
        }
    }

    pub(super) fn read_epochs(&mut self) -> Result<EpochFile, FileError> {
        match read_epochs(self.directory.dir().io(), self.directory.path()) {
            Ok(entries) => {
                self.epochs = LeaderEpochCache::new(&entries);
                self.are_epochs_suspect = self.epochs.is_dirty();
                Ok(if entries.is_empty() { EpochFile::Empty } else { EpochFile::Present })
            }
            Err(FileError::Corrupt { source, .. }) => {
                self.report.warn(Warning::EpochsRebuilt(source));
                Ok(EpochFile::Corrupt)
            }
            Err(error) => Err(error),
        }
    }

    /// Rebuilds the leader epochs if the checkpoint is lost or a batch proves it wrong.
    pub(super) fn check_epochs(&mut self, file: EpochFile) -> Result<(), FileError> {
        let Some((_, end)) = self.end else { return Ok(()) };
        let visible = self.log_start_offset..end;
        let mut samples = self.last_batches.iter().filter(|it| visible.contains(&it.last_offset()));
        let mut known = self.epochs.clone();
        known.truncate_from_end(end);
        let is_lost = match file {
            EpochFile::Corrupt => true,
            // The scan of unflushed segments has added their epochs, but no older ones.
            EpochFile::Empty if known.earliest().is_some() => {
                let first = self.directory.bases().first().map(|it| visible.start.max(*it));
                known.earliest().map(|entry| entry.start_offset) > first
            }
            _ => {
                // A follower clears its epochs when it appends a magic 0 or 1 message.
                let last = samples.clone().max_by_key(|it| it.last_offset());
                let is_cleared =
                    last.is_some_and(|it| matches!(it.entry, FoundEntry::Legacy { .. }));
                known.earliest().is_none()
                    && !is_cleared
                    && samples.clone().any(|it| it.leader_epoch().is_some())
            }
        };
        if !is_lost && !self.are_epochs_suspect && !samples.any(|it| contradicts(&known, it)) {
            return Ok(());
        }
        let derived = self.derive_epochs()?;
        let is_wrong = is_lost || (derived.is_overstated && !derived.is_unordered);
        if file == EpochFile::Corrupt {
            self.epochs = derived.epochs;
        } else if is_wrong && derived.epochs.entries() != known.entries() {
            self.epochs = derived.epochs;
            self.report.warn(Warning::EpochCheckpointRebuilt);
        } else if let Some(offset) = derived.first_mismatch {
            self.report.warn(Warning::EpochCheckpointMismatch(offset));
        }
        Ok(())
    }

    /// Reads every batch header. Keeps the entries below the first local segment.
    fn derive_epochs(&mut self) -> Result<Derived, FileError> {
        let bases = self.directory.bases();
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(bases.first().copied().unwrap_or(Offset::new(0)));
        if epochs.entries().is_empty() {
            // Marks the cache dirty, so that a corrupt file is replaced.
            epochs.clear();
        }
        let mut derived =
            Derived { epochs, first_mismatch: None, is_overstated: false, is_unordered: false };
        let (mut previous, mut was_outlier) = (None, false);
        for base in bases {
            let file = self.directory.open_log(SegmentFileName::new(base, FileKind::Log))?;
            let mut neighbours = self.neighbours(base, &file)?;
            let mut walk = Walk::headers(&file, 0);
            let (mut next_offset, mut first_outlier) = (base, None);
            while let Step::Batch(batch) | Step::Bad(batch, _) = walk.step()? {
                if batch.out_of_order(next_offset).is_some()
                    || neighbours.check_offset(&batch, next_offset)?.is_some()
                {
                    continue;
                }
                next_offset = batch.next_offset();
                let Some(epoch) = batch.leader_epoch() else { continue };
                let cached = self.epochs.epoch_for_offset(batch.last_offset());
                let disagrees = contradicts(&self.epochs, &batch);
                // The last batch has no successor, so the checkpoint is its second neighbour.
                let is_outlier = neighbours.is_epoch_outlier(&batch, previous, &self.epochs)?
                    || (disagrees && neighbours.ends_log(&batch) && cached == previous);
                derived.is_unordered |= is_outlier && was_outlier;
                was_outlier = is_outlier;
                if is_outlier {
                    first_outlier.get_or_insert((batch.base_offset(), epoch));
                    continue;
                }
                previous = Some(epoch);
                if disagrees {
                    derived.first_mismatch.get_or_insert(batch.base_offset());
                    derived.is_overstated |= cached > Some(epoch);
                }
                derived.epochs.assign(epoch, batch.base_offset());
            }
            if let Some((offset, epoch)) = first_outlier {
                self.report.warn(Warning::LeaderEpochMismatch { offset, epoch });
            }
        }
        Ok(derived)
    }
}
