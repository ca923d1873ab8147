//! Finds the end of a segment without a full scan.

use alluvium_record_format::{Corruption, Offset, Timestamp};
use alluvium_segment::{FileKind, SegmentFileName};
use alluvium_sparse_index::{OffsetEntry, OffsetIndex, TimeIndex, TransactionIndex};

use super::directory::Directory;
use crate::scan::{LogFile, Step, Walk};
use crate::{FileError, FoundBatch, FoundEntry};

/// The end of a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tail {
    /// The offset after the complete batches, or the base offset of an empty segment.
    pub(super) next_offset: Offset,
    /// The first out-of-order batch, or the bytes after the last complete batch.
    pub(super) damage: Option<Corruption>,
    /// Whether the last offset index entry matches the log.
    pub(super) index_fits: bool,
    /// The last complete batch.
    pub(super) last: Option<FoundBatch>,
    /// If a gap precedes the last batch, the offset at which the segment would end without it.
    pub(super) gapless_end: Option<Offset>,
    /// The largest timestamp of the batches that were read. Indexes ignore negative ones.
    pub(super) max_timestamp: Option<Timestamp>,
}

impl Directory {
    /// Reads the batch headers after the last index entry, or all headers if that entry is wrong.
    pub(super) fn tail(&mut self, log: SegmentFileName) -> Result<Tail, FileError> {
        let index = SegmentFileName { kind: FileKind::OffsetIndex, ..log };
        let file = self.open_log(log)?;
        let entry = match self.last_entry(index)? {
            IndexEnd::Entry(entry) => entry,
            IndexEnd::Empty => return walk(&file, 0, log.offset, true),
            IndexEnd::Damaged => return walk(&file, 0, log.offset, false),
        };
        if is_batch_of(&file, entry, log.offset)? {
            walk(&file, entry.position.get(), log.offset, true)
        } else {
            walk(&file, 0, log.offset, false)
        }
    }

    fn last_entry(&self, index: SegmentFileName) -> Result<IndexEnd, FileError> {
        let (len, bytes) = self.read_end(index, ENTRY_LEN)?;
        let Some(entry) = OffsetIndex::new(index.offset, &bytes).last_entry() else {
            return Ok(if len == 0 { IndexEnd::Empty } else { IndexEnd::Damaged });
        };
        // An untrimmed index ends in zeros. The batch at position 0 is never indexed.
        let is_whole = len.checked_rem(ENTRY_LEN) == Some(0);
        let is_padding = entry.position.get() == 0;
        Ok(if is_whole && !is_padding { IndexEnd::Entry(entry) } else { IndexEnd::Damaged })
    }

    /// Returns whether the last offset index entry points past the end of the log file.
    pub(super) fn index_points_past_end(
        &mut self,
        log: SegmentFileName,
    ) -> Result<bool, FileError> {
        let len = self.len(log)?;
        let last = self.last_entry(SegmentFileName { kind: FileKind::OffsetIndex, ..log })?;
        Ok(matches!(last, IndexEnd::Entry(entry) if u64::from(entry.position.get()) >= len))
    }

    /// Returns whether an offset index ends in a complete entry.
    pub(super) fn is_offset_index_whole(&self, index: SegmentFileName) -> Result<bool, FileError> {
        Ok(matches!(self.last_entry(index)?, IndexEnd::Entry(_)))
    }

    /// Returns whether a time index ends in a partial entry.
    pub(super) fn is_time_index_torn(&mut self, base: Offset) -> Result<bool, FileError> {
        let len = self.len(SegmentFileName::new(base, FileKind::TimeIndex))?;
        Ok(len.checked_rem(TIME_ENTRY_LEN) != Some(0))
    }

    /// Returns the timestamp in the last slot of a time index, which is 0 if that slot is padding.
    pub(super) fn last_indexed_timestamp(
        &self,
        base: Offset,
    ) -> Result<Option<Timestamp>, FileError> {
        let name = SegmentFileName::new(base, FileKind::TimeIndex);
        let (_, bytes) = self.read_end(name, TIME_ENTRY_LEN)?;
        Ok(TimeIndex::new(base, &bytes).last_entry().map(|entry| entry.timestamp))
    }

    /// Returns whether a segment's transaction index is absent, or well-formed and below `end`.
    pub(super) fn is_txn_index_valid(
        &mut self,
        base: Offset,
        end: Offset,
    ) -> Result<bool, FileError> {
        let name = SegmentFileName::new(base, FileKind::TransactionIndex);
        if !self.has(base, FileKind::TransactionIndex) {
            return Ok(true);
        }
        // Each 34-byte entry needs a 78-byte marker, so the log size bounds the allocation.
        let max = self.len(SegmentFileName::new(base, FileKind::Log))?;
        let len = self.len(name)?;
        if len > max {
            return Ok(false);
        }
        let bytes = self.read(name, len)?;
        let index = TransactionIndex::new(base, &bytes);
        let is_below = index.last_entry().is_ok_and(|it| it.is_none_or(|it| it.last_offset < end));
        Ok(index.spare_bytes() == 0 && index.sanity_check().is_ok() && is_below)
    }
}

/// The end of an offset index.
enum IndexEnd {
    Empty,
    Entry(OffsetEntry),
    Damaged,
}

const ENTRY_LEN: u64 = 8;
const TIME_ENTRY_LEN: u64 = 12;

/// Returns whether the entry points at a batch that starts at or below its offset. Older brokers
/// indexed the last offset of an append with the position of its first batch.
pub(super) fn is_batch_of(
    file: &LogFile,
    entry: OffsetEntry,
    base: Offset,
) -> Result<bool, FileError> {
    if entry.position.get() >= file.len() {
        return Ok(false);
    }
    match Walk::headers(file, entry.position.get()).step()? {
        Step::Batch(batch) | Step::Bad(batch, _) => {
            Ok((base..=entry.offset).contains(&batch.base_offset()))
        }
        Step::Damage(_) | Step::End => Ok(false),
    }
}

fn walk(file: &LogFile, from: u32, base: Offset, index_fits: bool) -> Result<Tail, FileError> {
    let mut walk = Walk::headers(file, from);
    let mut tail = Tail {
        next_offset: base,
        damage: None,
        index_fits,
        last: None,
        gapless_end: None,
        max_timestamp: None,
    };
    loop {
        let damage = match walk.step()? {
            Step::Batch(batch) | Step::Bad(batch, _) => match batch.misplaced(base) {
                None => {
                    let fall = batch.out_of_order(tail.next_offset);
                    tail.damage = tail.damage.or(fall);
                    let has_gap = batch.base_offset() > tail.next_offset
                        && (from == 0 || tail.last.is_some())
                        && matches!(batch.entry, FoundEntry::Batch { .. });
                    tail.gapless_end = has_gap.then(|| batch.next_offset_from(tail.next_offset));
                    tail.last = Some(batch);
                    let timestamp = batch.index_info().max_timestamp.filter(|it| it.get() >= 0);
                    tail.max_timestamp = tail.max_timestamp.max(timestamp);
                    tail.next_offset = tail.next_offset.max(batch.next_offset());
                    continue;
                }
                damage => damage,
            },
            Step::Damage(damage) => Some(damage),
            Step::End => None,
        };
        tail.damage = tail.damage.or(damage);
        return Ok(tail);
    }
}
