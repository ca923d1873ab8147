//! Validates `.swap` files before they replace anything: `docs/internals/recovery.md#swap-files`.

use alluvium_record_format::{CorruptKind, Offset};
use alluvium_segment::{FileKind, SegmentFileName, Suffix};

use super::directory::Directory;
use super::{Change, LoadReport, Reason, SwapFault, Warning};
use crate::scan::{Step, Walk};
use crate::{FileError, FoundBatch, FoundEntry};

const INDEXES: [FileKind; 3] =
    [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex];

/// The result of scanning one `.log.swap` file.
struct SwapScan {
    /// The last of the leading batches that are complete and in order.
    last: Option<FoundBatch>,
    fault: Option<SwapFault>,
}

impl Directory {
    /// Rejects invalid swap files, and quarantines the segments that a doubtful one replaces.
    pub(super) fn validate_swaps(&mut self, report: &mut LoadReport) -> Result<(), FileError> {
        let names = self.names();
        let cleaned = names.iter().find(|it| it.suffix == Suffix::Cleaned).map(|it| it.offset);
        let mut swaps = Vec::new();
        for name in names.iter().copied().filter(|it| it.suffix == Suffix::Swap) {
            let is_finished = cleaned.is_none_or(|cleaned| name.offset < cleaned);
            match (name.kind, is_finished) {
                (FileKind::Log, true) => swaps.push(name.offset),
                // An unfinished swap is only redundant while its source exists.
                (FileKind::Log, false) if !self.is_covered(name.offset)? => {
                    self.quarantine_file(name, Reason::LeftOver)?;
                }
                (kind, true) if INDEXES.contains(&kind) => self.check_index_swap(name)?,
                _ => {}
            }
        }
        let Some((base_offset, fault)) = self.find_fault(&swaps)? else { return Ok(()) };
        report.warn(Warning::InvalidSwap { base_offset, fault });
        for name in names {
            let may_be_source = name.kind == FileKind::Log && Some(&name.offset) >= swaps.first();
            if may_be_source && name.suffix == Suffix::Deleted {
                self.quarantine_file(name, Reason::InvalidSwap)?;
            }
        }
        // The files form one replacement. The invalid one is handled last: without it, the others
        // would look like a complete replacement after a crash.
        swaps.sort_by_key(|base| *base == base_offset);
        swaps.into_iter().try_for_each(|base| self.reject_swap(base))
    }

    /// Handles an index swap that has no log swap and would overwrite a live index. Either index
    /// may be stale, so this deletes the offset index, which makes the loader rebuild all three.
    fn check_index_swap(&mut self, index: SegmentFileName) -> Result<(), FileError> {
        let base = index.offset;
        if self.exists(swap(base, FileKind::Log)) || !self.has(base, index.kind) {
            return Ok(());
        }
        let offsets = swap(base, FileKind::OffsetIndex);
        self.remove_present([offsets.with_suffix(Suffix::None), offsets])?;
        self.change(Change::SyncNames, Reason::Order)?;
        self.remove_present([index])
    }

    fn find_fault(&mut self, swaps: &[Offset]) -> Result<Option<(Offset, SwapFault)>, FileError> {
        let mut last = None;
        let limits = swaps.iter().skip(1).copied().map(Some).chain([None]);
        for (base, limit) in swaps.iter().copied().zip(limits) {
            let scan = self.scan_swap(base, limit)?;
            if let Some(fault) = scan.fault {
                return Ok(Some((base, fault)));
            }
            if self.index_points_past_end(swap(base, FileKind::Log))? {
                return Ok(Some((base, SwapFault::Incomplete)));
            }
            last = scan.last.or(last);
        }
        Ok(swaps.last().copied().zip(self.compare_with_log(swaps, last)?))
    }

    /// Checks well-formed swaps, whose last batch is `last`, against the segments they replace.
    /// Quarantines those segments if the swaps are neither refuted nor confirmed.
    fn compare_with_log(
        &mut self,
        swaps: &[Offset],
        last: Option<FoundBatch>,
    ) -> Result<Option<SwapFault>, FileError> {
        let (Some(&first), Some(&highest)) = (swaps.first(), swaps.last()) else { return Ok(None) };
        let end = last.map_or(highest, |batch| batch.next_offset().max(highest));
        // A cleaner renames the indexes too. They stay until the old segments are gone.
        let has_indexes = swaps.iter().all(|it| self.exists(swap(*it, FileKind::OffsetIndex)));
        if !has_indexes && !self.has(first, FileKind::Log) && self.is_covered(first)? {
            return Ok(Some(SwapFault::Mismatch));
        }
        let mut replaced = self.bases();
        replaced.retain(|base| (first..end).contains(base) || *base == highest);
        let Some(&source) = replaced.last() else {
            let moves_log_end = last.is_none() && self.last_base().is_some_and(|it| it < first);
            return Ok(moves_log_end.then_some(SwapFault::Incomplete));
        };
        let source_end = self.tail(log(source))?.next_offset;
        // Only compaction drops trailing batches, and it never rewrites the active segment.
        let is_active = self.last_base() == Some(source);
        if end < source_end && (is_active || !has_indexes) {
            return Ok(Some(SwapFault::Incomplete));
        }
        let mut is_confirmed = false;
        if let Some(last) = last.filter(|it| it.last_offset() >= source) {
            is_confirmed = self.has_original(source, &last)?;
            // Past `source_end`, the original may be in a segment that is already deleted.
            // Once retirement has begun, a rejection would mix old and new segments.
            let is_retiring = has_indexes && !self.has(first, FileKind::Log);
            if !is_confirmed && (is_active || (end <= source_end && !is_retiring)) {
                return Ok(Some(SwapFault::Mismatch));
            }
        }
        let new_bytes = self.total_len(swaps.iter().map(|base| swap(*base, FileKind::Log)))?;
        let shrinks = new_bytes < self.total_len(replaced.iter().copied().map(log))?;
        if !is_confirmed || (shrinks && !has_indexes) {
            for base in replaced {
                self.quarantine_file(log(base), Reason::Swap)?;
            }
            self.change(Change::SyncNames, Reason::Order)?;
        }
        Ok(None)
    }

    /// Quarantines a swap file, except for leading batches that no live segment covers: those are
    /// the only copy, and become a segment.
    fn reject_swap(&mut self, base: Offset) -> Result<(), FileError> {
        let (file, reason) = (swap(base, FileKind::Log), Reason::InvalidSwap);
        let limit = self.next_base(base);
        let kept = if self.is_covered(base)? { None } else { self.scan_swap(base, limit)?.last };
        self.remove_present(INDEXES.map(|kind| swap(base, kind)))?;
        if kept.is_some() {
            self.remove_present(INDEXES.map(|kind| SegmentFileName::new(base, kind)))?;
        }
        self.change(Change::SyncNames, Reason::Order)?;
        if let Some(last) = kept {
            let (from_bytes, to_bytes) = (self.len(file)?, last.end().get().into());
            if to_bytes < from_bytes {
                self.quarantine_tail(file, last.end().get(), reason)?;
                self.change_synced(Change::Cut { file, from_bytes, to_bytes }, reason)?;
            }
            self.change(Change::Restore(file), Reason::Swap)?;
        } else if !self.quarantine_file(file, reason)? {
            self.change(Change::Remove(file), reason)?;
        }
        Ok(())
    }

    /// Verifies the CRCs of a swap file, and that its offsets ascend within `base..limit`.
    fn scan_swap(&mut self, base: Offset, limit: Option<Offset>) -> Result<SwapScan, FileError> {
        let mut scan = SwapScan { last: None, fault: None };
        let file = match self.open_log(swap(base, FileKind::Log)) {
            Err(FileError::Corrupt { .. }) => {
                return Ok(SwapScan { fault: Some(SwapFault::Mismatch), ..scan });
            }
            other => other?,
        };
        let mut walk = Walk::content(&file, 0);
        let corruption = loop {
            let batch = match walk.step()? {
                Step::Batch(batch) => batch,
                Step::Bad(batch, corruption) => {
                    scan.fault.get_or_insert(SwapFault::Corrupt(corruption));
                    batch
                }
                Step::Damage(corruption) => break corruption,
                Step::End => return Ok(scan),
            };
            let offset = batch.last_offset();
            if batch.out_of_order(scan.last.map_or(base, |last| last.next_offset())).is_some()
                || offset >= limit.unwrap_or(Offset::MAX)
            {
                break CorruptKind::out_of_range(offset.get()).at(batch.position);
            }
            scan.last = Some(batch);
        };
        scan.fault.get_or_insert(SwapFault::Corrupt(corruption));
        Ok(scan)
    }

    /// Returns whether a live segment starts at `offset` or spans it.
    fn is_covered(&mut self, offset: Offset) -> Result<bool, FileError> {
        match self.bases().into_iter().rfind(|base| *base <= offset) {
            Some(base) => Ok(base == offset || self.tail(log(base))?.next_offset > offset),
            None => Ok(false),
        }
    }

    /// Returns whether the segment holds a batch that compaction could have turned into `cleaned`.
    fn has_original(&mut self, base: Offset, cleaned: &FoundBatch) -> Result<bool, FileError> {
        let file = self.open_log(log(base))?;
        let mut walk = Walk::headers(&file, 0);
        while let Step::Batch(batch) | Step::Bad(batch, _) = walk.step()? {
            if batch.last_offset() >= cleaned.last_offset() {
                return Ok(is_original(&batch, cleaned));
            }
        }
        Ok(false)
    }

    fn remove_present<const N: usize>(
        &mut self,
        names: [SegmentFileName; N],
    ) -> Result<(), FileError> {
        for name in names {
            if self.exists(name) {
                self.change(Change::Remove(name), Reason::InvalidSwap)?;
            }
        }
        Ok(())
    }
}

/// A compacted v2 batch stays within the original's offset range. It is a verbatim copy unless
/// records were removed or the delete horizon was set. Legacy messages are not compared.
fn is_original(original: &FoundBatch, cleaned: &FoundBatch) -> bool {
    let (FoundEntry::Batch { header: old, .. }, FoundEntry::Batch { header: new, .. }) =
        (&original.entry, &cleaned.entry)
    else {
        return true;
    };
    let is_rewritten =
        new.record_count() < old.record_count().max(1) || new.attributes() != old.attributes();
    old.base_offset() <= new.base_offset()
        && (is_rewritten || (old.crc(), old.base_offset()) == (new.crc(), new.base_offset()))
}

const fn log(base: Offset) -> SegmentFileName {
    SegmentFileName::new(base, FileKind::Log)
}

const fn swap(base: Offset, kind: FileKind) -> SegmentFileName {
    SegmentFileName::new(base, kind).with_suffix(Suffix::Swap)
}
