//! Checks the header fields that the CRC does not cover against the neighbouring batches.

use alluvium_record_format::{CorruptKind, Corruption, LeaderEpoch, Offset};
use alluvium_segment::{FileKind, SegmentFileName};

use super::Loader;
use crate::scan::{LogFile, Step, Walk};
use crate::{FileError, FoundBatch, FoundEntry, LeaderEpochCache, SnapshotStore};

/// Looks ahead in one segment. Reads only at an offset gap or a leader epoch change.
pub(super) struct Neighbours<'f> {
    file: &'f LogFile,
    headers: Walk<'f>,
    /// The offset at which the segment is expected to end, if known.
    end_offset: Option<Offset>,
    /// The next segment's log file.
    next_file: Option<LogFile>,
}

impl Loader<'_> {
    pub(super) fn neighbours<'f>(
        &mut self,
        base: Offset,
        file: &'f LogFile,
    ) -> Result<Neighbours<'f>, FileError> {
        let next = self.directory.next_base(base);
        let open = |next| self.directory.open_log(SegmentFileName::new(next, FileKind::Log));
        let next_file = match next.map(open).transpose() {
            Err(FileError::Corrupt { .. }) => None,
            other => other?,
        };
        let end_offset = next.or_else(|| self.end_at_shutdown());
        Ok(Neighbours { file, headers: Walk::headers(file, 0), end_offset, next_file })
    }

    /// Returns the log end offset at a clean shutdown, if the recovery point and the newest
    /// producer snapshot agree on it.
    pub(super) fn end_at_shutdown(&self) -> Option<Offset> {
        let config = &self.config;
        self.directory.newest().filter(|end| config.clean_shutdown && *end == config.recovery_point)
    }
}

impl Neighbours<'_> {
    /// Returns the corruption if the base offset of `batch` is too high. `expected` is the offset
    /// after the previous batch.
    ///
    /// Compaction leaves gaps, so a gap alone proves nothing. The offset is wrong if the batch
    /// exactly fills the space between its neighbours, or if the next two batches contradict it.
    pub(super) fn check_offset(
        &mut self,
        batch: &FoundBatch,
        expected: Offset,
    ) -> Result<Option<Corruption>, FileError> {
        if batch.base_offset() <= expected || !matches!(batch.entry, FoundEntry::Batch { .. }) {
            return Ok(None);
        }
        let gapless_end = batch.next_offset_from(expected);
        let contradicts =
            |later: &FoundBatch| (gapless_end..batch.next_offset()).contains(&later.base_offset());
        let is_wrong = match self.after(batch)? {
            Some(next) => {
                contradicts(&next)
                    && (next.base_offset() == gapless_end
                        || self.after(&next)?.as_ref().is_some_and(contradicts))
                    && is_valid(self.file, &next)?
            }
            None => self.is_last(batch) && self.end_offset == Some(gapless_end),
        };
        let corruption = CorruptKind::out_of_range(batch.base_offset().get()).at(batch.position);
        Ok(is_wrong.then_some(corruption))
    }

    /// Returns whether the leader epoch of `batch` breaks the order that its neighbours keep.
    /// `previous` is the epoch of the last batch that passed this check.
    pub(super) fn is_epoch_outlier(
        &mut self,
        batch: &FoundBatch,
        previous: Option<LeaderEpoch>,
        cache: &LeaderEpochCache,
    ) -> Result<bool, FileError> {
        let epoch = batch.leader_epoch();
        if epoch.is_none() || epoch <= previous {
            return Ok(epoch.is_some() && epoch < previous);
        }
        let cached = cache.epoch_for_offset(batch.last_offset());
        if cached == epoch {
            return Ok(false);
        }
        // Without a predecessor, a successor that agrees with the checkpoint outvotes the batch.
        if previous.is_none()
            && cached > epoch
            && cached == cache.earliest().map(|entry| entry.epoch)
            && let Some(next) = self.after(batch)?
        {
            return Ok(next.leader_epoch() == cached);
        }
        let contradicts = |later: &FoundBatch| {
            later.leader_epoch().is_some() && (previous..epoch).contains(&later.leader_epoch())
        };
        if let Some(next) = self.after(batch)? {
            // If the batch after `next` returns to this epoch, `next` is the outlier.
            return Ok(contradicts(&next)
                && self.after(&next)?.is_none_or(|third| third.leader_epoch() != epoch)
                && is_valid(self.file, &next)?);
        }
        if self.ends_log(batch) {
            let raw = |epoch: Option<LeaderEpoch>| epoch.map(LeaderEpoch::get);
            return Ok(raw(epoch).zip(raw(previous.or(cached))).is_some_and(is_high_bit_flip));
        }
        let Some(file) = self.next_file.as_ref().filter(|_| self.is_last(batch)) else {
            return Ok(false);
        };
        Ok(matches!(Walk::content(file, 0).step()?, Step::Batch(next) if contradicts(&next)))
    }

    /// Returns whether `batch` is the last batch of the whole log.
    pub(super) fn ends_log(&self, batch: &FoundBatch) -> bool {
        self.is_last(batch) && self.next_file.as_ref().is_none_or(|next| next.len() == 0)
    }

    /// Returns whether the segment is known to end where `batch` does.
    pub(super) fn confirms_end(&self, batch: &FoundBatch) -> bool {
        self.end_offset == Some(batch.next_offset())
    }

    const fn is_last(&self, batch: &FoundBatch) -> bool {
        batch.end().get() == self.file.len()
    }

    fn after(&mut self, batch: &FoundBatch) -> Result<Option<FoundBatch>, FileError> {
        self.headers.jump(batch.end().get());
        Ok(if let Step::Batch(next) = self.headers.step()? { Some(next) } else { None })
    }
}

/// Verifies the CRC: the header of a torn batch is no evidence against its predecessor.
fn is_valid(file: &LogFile, batch: &FoundBatch) -> Result<bool, FileError> {
    Ok(matches!(Walk::content(file, batch.position.get()).step()?, Step::Batch(_)))
}

/// Checks the log's last batch, which has no successor. The checkpoint may lag after a crash, so
/// a new epoch is believed unless it differs from the previous one in exactly one high bit.
const fn is_high_bit_flip((epoch, previous): (i32, i32)) -> bool {
    let difference = (epoch ^ previous).cast_unsigned();
    difference.is_power_of_two() && difference >= 1 << 8
}
