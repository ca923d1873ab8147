//! Checks that an open log has the segments that it should have, and remembers where it does not.

use std::ops::Range;

use alluvium_record_format::Offset;
use alluvium_recovery::{FileError, Warning};
use alluvium_segment::FileKind;

use crate::gaps::{ALL, GapCheck, Scan, read_cleaner_checkpoint, sorted};
use crate::hosting::Hosting;
use crate::log::{Log, LogError, Shared};
use crate::read::MissingOffsets;
use crate::trace;

/// The most corrupt ranges that a log remembers.
const MAX_CORRUPT: usize = 256;

impl Hosting<'_> {
    /// Searches the segments of `offsets` for missing batches, overlaps and differences from the
    /// manifest. Returns the first such range; readers and
    /// [`missing_offsets`](Log::missing_offsets) then report all of them.
    ///
    /// Reads each batch header that compaction has not reached. Finds nothing unless the log is the
    /// only copy.
    ///
    /// # Errors
    ///
    /// Returns the failure to read a file.
    pub fn check_segments(
        self,
        offsets: Range<Offset>,
    ) -> Result<Option<MissingOffsets>, LogError> {
        self.log.shared.find_overlaps(offsets.clone())?;
        self.log.shared.find_losses(offsets)
    }

    /// Returns the first range in `offsets` that has failed a
    /// [segment check](Self::check_segments). Performs no I/O.
    #[must_use]
    pub fn known_loss(self, offsets: Range<Offset>) -> Option<MissingOffsets> {
        self.log.shared.known_losses(offsets).into_iter().next()
    }

    /// Remembers that a read has found `offsets` corrupt, until they are truncated.
    pub fn note_corrupt(self, offsets: Range<Offset>) {
        let corrupt = &mut self.log.shared.gaps.current.lock().corrupt;
        if corrupt.len() < MAX_CORRUPT && !corrupt.contains(&offsets) {
            corrupt.push(offsets);
        }
    }

    /// Returns the ranges that recovery or [a read](Self::note_corrupt) has found corrupt.
    #[must_use]
    pub fn corrupt_offsets(self) -> Vec<Range<Offset>> {
        self.log.shared.gaps.current.lock().corrupt.clone()
    }
}

impl Log {
    /// Returns the offset below which compaction may have removed records.
    pub(crate) fn compacted_below(&self) -> Offset {
        self.shared.gaps.current.lock().ledger.compacted_below
    }

    /// Returns the offset from which a gap inside a segment can be a loss.
    pub(crate) fn gapless_from(&self) -> Option<Offset> {
        let current = self.shared.gaps.current.lock();
        Some(current.gapless_from?.max(current.ledger.compacted_below))
    }
}

impl Shared {
    /// Compares the segments with the manifest, and adopts another program's compaction.
    pub(super) fn take_inventory(&self, flushed: Offset) -> Result<(), LogError> {
        if self.gaps.current.lock().gapless_from.is_none() {
            return Ok(());
        }
        let is_overlap = |it: &_| matches!(it, Warning::Overlap { .. } | Warning::Covered { .. });
        let has_overlap = self.load_report.warnings.iter().any(is_overlap);
        let is_compacted = self.gaps.current.lock().ledger.compacted_below > self.log_start()
            || self.config.load().cleanup_policy().compacts();
        if is_compacted && self.segments().len() > 1 {
            let (is_changed, is_outdated) = self.with_evidence(Offset::MAX, |check, scan| {
                let is_changed = !check.mismatches(scan, self.log_start()..Offset::MAX)?.is_empty();
                Ok((is_changed, is_changed && check.is_manifest_outdated(scan)?))
            })?;
            let cleaned = read_cleaner_checkpoint(self.dir.io(), &self.partition_path())?;
            let mut current = self.gaps.current.lock();
            let ledger = &mut current.ledger;
            if is_outdated {
                ledger.manifest.remove(ALL);
            }
            if is_outdated || cleaned > ledger.compacted_below {
                ledger.tombstones_from = None;
            }
            // A cleaner checkpoint above a lost tail would turn the loss into a valid gap.
            let hides_loss = (self.load_report.unreadable())
                .any(|it| it.start < cleaned && it.end > self.log_start() && !ledger.explains(it));
            if cleaned <= self.active_base() && !hides_loss {
                ledger.compacted_below = ledger.compacted_below.max(cleaned);
                ledger.manifest.cleaned_below = ledger.manifest.cleaned_below.max(cleaned);
            }
            drop(current);
            if self.list_segments(flushed) || is_changed {
                self.find_mismatches(ALL)?;
            }
        }
        if has_overlap { self.find_overlaps(ALL) } else { Ok(()) }
    }

    /// Adds the compacted segments below `flushed` to the manifest in memory. Returns whether it
    /// has changed. The caller excludes swaps and truncations.
    pub(crate) fn list_segments(&self, flushed: Offset) -> bool {
        if self.gaps.current.lock().gapless_from.is_none() {
            return false;
        }
        let completed = self.with_evidence(Offset::MAX, |GapCheck { ledger, .. }, scan| {
            scan.completed(&ledger.manifest, ledger.compacted_below.min(flushed))
        });
        // The next swap or startup lists them.
        let completed = completed.inspect_err(|error| {
            trace::warn!(log = self.name(), %error, "cannot list the compacted segments");
        });
        let manifest = &mut self.gaps.current.lock().ledger.manifest;
        completed.is_ok_and(|new| std::mem::replace(manifest, new) != *manifest)
    }

    /// Durably removes the segments of `offsets` from the manifest, before they are changed.
    pub(super) fn unlist_segments(&self, offsets: Range<Offset>) -> Result<(), FileError> {
        let mut saved = self.gaps.saved.lock();
        let mut current = self.gaps.current.lock();
        // After a failed write, the file can hold either version.
        let is_listed = [&saved.ledger, &current.ledger]
            .iter()
            .any(|it| it.manifest.overlapping(offsets.clone()).next().is_some());
        current.ledger.manifest.remove(offsets);
        let ledger = current.ledger.clone();
        drop(current);
        if is_listed {
            ledger.write(self.dir.io(), &self.dir.path())?;
            saved.ledger = ledger;
        }
        Ok(())
    }

    /// Searches `offsets` for changed segments and missing batches, and returns the first loss.
    pub(super) fn find_losses(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Option<MissingOffsets>, LogError> {
        let Some(gapless) = self.gaps.current.lock().gapless_from else { return Ok(None) };
        let (start, end) = (offsets.start.max(self.log_start()), self.log_end());
        let offsets = start..offsets.end.min(end);
        if offsets.is_empty() {
            return Ok(None);
        }
        self.remember(|check, scan| {
            let mut found = check.missing_batches(scan, start.max(gapless)..offsets.end)?;
            // A gap that reaches the log end is a corrupt base offset.
            found.retain(|it| it.offsets.end < end);
            found.extend(check.mismatches(scan, offsets.clone())?);
            Ok(found)
        })?;
        Ok(self.known_losses(offsets).into_iter().next())
    }

    pub(crate) fn find_mismatches(&self, offsets: Range<Offset>) -> Result<(), LogError> {
        self.remember(|check, scan| check.mismatches(scan, offsets.clone()))
    }

    /// Searches for segments that overlap their successors, or have grown since they were sealed.
    pub(super) fn find_overlaps(&self, offsets: Range<Offset>) -> Result<(), LogError> {
        self.remember(|check, scan| {
            // The manifest covers the compacted segments, which a swap may be merging.
            let offsets = offsets.start.max(check.ledger.compacted_below)..offsets.end;
            if offsets.is_empty() {
                return Ok(Vec::new());
            }
            let mut found = check.overlaps(scan, offsets.clone())?;
            let segments = self.owned_segments();
            let rest = segments.reaching(offsets.start);
            let sealed = rest.clone().take_while(|it| it.base_offset() < offsets.end);
            for (segment, next) in sealed.zip(rest.skip(1)) {
                let file = segment.path(FileKind::Log).metadata();
                if file.is_ok_and(|it| it.len() > segment.size_bytes().into())
                    && let Ok(end) = segment.next_offset()
                    && end < next.base_offset()
                {
                    found.push(MissingOffsets::new(self.name(), end..next.base_offset()));
                }
            }
            Ok(found)
        })
    }

    /// Keeps the losses that `search` finds, unless the log has changed its segments meanwhile.
    fn remember(
        &self,
        search: impl FnOnce(&GapCheck<'_>, &Scan<'_>) -> Result<Vec<MissingOffsets>, LogError>,
    ) -> Result<(), LogError> {
        let current = self.gaps.current.lock();
        let Some(before) = current.gapless_from.map(|_| current.ledger.manifest.clone()) else {
            return Ok(());
        };
        drop(current);
        let mut found = self.with_evidence(Offset::MAX, search)?;
        let current = &mut *self.gaps.current.lock();
        // Swaps and truncations change the manifest first, and retention raises the start.
        found.retain(|it| Some(it.offsets.end) > current.start);
        if !found.is_empty() && before.is_same_version(&current.ledger.manifest) {
            self.check_not_abandoned()?;
            found.append(&mut current.found);
            (current.found, current.known) = (sorted(found), None);
        }
        Ok(())
    }

    /// Returns the remembered losses that overlap `offsets`, and are neither accepted nor deleted.
    pub(crate) fn known_losses(&self, offsets: Range<Offset>) -> Vec<MissingOffsets> {
        let (start, current) = (offsets.start.max(self.log_start()), self.gaps.current.lock());
        let parts = current.found.iter().flat_map(|loss| {
            let parts = current.ledger.unaccepted_parts(loss.offsets.clone());
            parts.map(|offsets| MissingOffsets { offsets, ..loss.clone() })
        });
        parts.filter(|it| it.offsets.end > start && it.offsets.start < offsets.end).collect()
    }
}
