//! Finding and accepting the lost offsets of an open log.

use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use alluvium_node::PartitionPath;
use alluvium_record_format::{Offset, ProducerId};
use alluvium_recovery::Change;
use alluvium_segment::{SegmentFileName, Suffix};

use crate::gaps::{
    ALL, Evidence, GapCheck, Ledger, Scan, StartCheck, StartFile, has_had_broker, has_sparse_batch,
    read_cleaner_checkpoint, sorted,
};
use crate::log::{CleaningView, Log, LogError, LogState, Shared};
use crate::reader::{after, overlap};
use crate::{Copies, MissingOffsets, trace};

impl Log {
    /// Returns the ranges that were lost from the local segments, in order.
    ///
    /// Reads the end of every sealed segment. A [`RecordReader`](crate::RecordReader) fails at
    /// these ranges, whereas [`read`](Self::read) skips them, as Kafka does.
    ///
    /// If `cleanup.policy` includes `compact`, a lost segment passes for compacted records unless
    /// the log [tracks its start](Self::track_start).
    ///
    /// # Errors
    ///
    /// Returns `Closed`, `Offline`, or the failure to read a file.
    pub fn missing_offsets(&self) -> Result<Vec<MissingOffsets>, LogError> {
        let shared = &*self.shared;
        shared.check_open()?;
        let search = || {
            shared.with_evidence(Offset::MAX, |evidence, scan| {
                evidence.missing_from(&shared.with_torn(scan), shared.log_start())
            })
        };
        let between = if shared.may_be_compacted() { Vec::new() } else { confirmed(search)? };
        shared.find_mismatches(ALL)?;
        shared.find_overlaps(ALL)?;
        let found = self.missing_start().into_iter().chain(between);
        Ok(sorted(found.chain(shared.known_losses(ALL)).collect()))
    }

    /// Returns the losses that were evident when the log was opened, including unflushed records.
    ///
    /// Opening does not read every segment. [`missing_offsets`](Self::missing_offsets) does.
    #[doc(hidden)]
    #[must_use]
    pub fn missing_at_open(&self) -> &[MissingOffsets] {
        self.shared.gaps.found_at_open.get().map_or(&[], Vec::as_slice)
    }

    /// Returns the loss that ends at the log start offset, if the first segments were lost.
    #[doc(hidden)]
    #[must_use]
    pub fn missing_start(&self) -> Option<MissingOffsets> {
        let current = self.shared.gaps.current.lock();
        let lost = current.ledger.lost_start.clone()?;
        let lost = Some(lost).filter(|lost| lost.end == self.log_start_offset())?;
        Some(MissingOffsets::new(self.name(), current.ledger.unaccepted(lost.clone(), lost.start)?))
    }

    /// Durably accepts the loss of any records in `offsets`, so that readers and tools skip them.
    ///
    /// Deletes nothing. Offsets past the log end offset are ignored.
    ///
    /// # Errors
    ///
    /// Returns `Closed`, `Offline`, or `File` if the decision cannot be stored.
    pub fn accept_missing(&self, offsets: Range<Offset>) -> Result<(), LogError> {
        let shared = &*self.shared;
        shared.check_open()?;
        let offsets = offsets.start..offsets.end.min(self.log_end_offset());
        let mut saved = shared.gaps.saved.lock();
        let mut ledger = shared.gaps.current.lock().ledger.clone();
        ledger.accept(offsets.clone());
        if ledger != saved.ledger {
            ledger.write(shared.dir.io(), &shared.dir.path())?;
            saved.ledger = ledger;
        }
        let mut current = shared.gaps.current.lock();
        current.ledger.accept(offsets);
        current.known = None;
        Ok(())
    }

    /// Returns whether all of `offsets` has been [accepted](Self::accept_missing) as a gap.
    #[doc(hidden)]
    #[must_use]
    pub fn is_gap_accepted(&self, offsets: Range<Offset>) -> bool {
        let start = offsets.start;
        self.shared.gaps.current.lock().ledger.unaccepted(offsets, start).is_none()
    }

    /// Returns the first offset at or after `offset` that has not been accepted as a gap.
    #[doc(hidden)]
    #[must_use]
    pub fn accepted_until(&self, offset: Offset) -> Offset {
        let rest = self.shared.gaps.current.lock().ledger.unaccepted(offset..Offset::MAX, offset);
        rest.map_or(Offset::MAX, |rest| rest.start)
    }

    /// Returns whether the log is replicated or the only copy.
    #[must_use]
    pub fn copies(&self) -> Copies {
        self.shared.copies
    }

    /// Returns whether recovery keeps corruption, as it does for [`Copies::Sole`].
    #[doc(hidden)]
    #[must_use]
    #[deprecated(since = "0.2.1", note = "use `copies().is_sole()`")]
    pub fn keeps_corruption(&self) -> bool {
        self.shared.copies.is_sole()
    }

    /// Starts recording the base offset of the first segment in the partition directory. The log
    /// continues to do so whenever it is reopened.
    ///
    /// This reveals a lost first segment under any retention config, and lost segments that the
    /// cleaner has not reached. It costs one `fdatasync` per retention pass that deletes segments.
    pub fn track_start(&self) {
        let shared = &*self.shared;
        let layout = shared.layout.lock();
        // A log with a start file has a ledger that covers all of its compaction.
        if shared.may_be_compacted() {
            let noted = shared.note_compaction(shared.active_base());
            if noted.and_then(|()| shared.try_save_gaps()).is_err() {
                return;
            }
        }
        let is_new = shared.gaps.current.lock().start.is_none();
        shared.track(None);
        if is_new {
            // The next startup repeats this.
            drop(shared.take_inventory(self.recovery_point()));
        }
        drop(layout);
        shared.save_gaps();
    }

    /// Writes the evidence about this log's gaps into `dir`, which holds a copy of `view`.
    ///
    /// The copy then reports the same losses, although it has none of this log's checkpoints.
    ///
    /// # Errors
    ///
    /// Returns `File` if a file cannot be read or written.
    #[doc(hidden)]
    pub fn copy_gap_evidence(&self, view: &CleaningView, dir: &Path) -> Result<(), LogError> {
        let (shared, io) = (&*self.shared, self.shared.dir.io());
        let current = shared.gaps.current.lock();
        let (mut ledger, gapless_from) = (current.ledger.clone(), current.gapless_from);
        drop(current);
        let gapless_from = gapless_from.filter(|_| !has_had_broker(&shared.dir.path()));
        let active = view
            .active()
            .filter(|_| gapless_from.is_none() && view.config.cleanup_policy().compacts());
        ledger.compacted_below = (ledger.compacted_below)
            .max(read_cleaner_checkpoint(io, &shared.partition_path())?)
            .max(active.map(|active| active.base_offset()).unwrap_or_default());
        ledger.lost_start.take_if(|lost| lost.end != view.log_start_offset);
        ledger.truncate(view.log_end_offset);
        // The manifest can be newer than the view. The copy lists its own segments.
        ledger.manifest.remove(ALL);
        if ledger != Ledger::default() {
            ledger.write(io, dir)?;
        }
        if let Some(first) = view.segments.first().filter(|_| gapless_from.is_some()) {
            let mut file = StartFile::at(first.base_offset());
            file.gapless_from = gapless_from;
            file.store(io, dir, false)?;
        }
        Ok(())
    }

    /// Returns the loss in `gap`, which follows the last batch of a remote segment, if it ends
    /// after `offset`. `batches` are the first batches of that segment, which starts at `base`.
    ///
    /// # Errors
    ///
    /// Returns the failure to read a file.
    #[doc(hidden)]
    pub fn missing_in_remote_gap(
        &self,
        gap: Range<Offset>,
        offset: Offset,
        (base, batches): (Offset, &[u8]),
    ) -> Result<Option<MissingOffsets>, LogError> {
        self.shared.with_evidence(Offset::MAX, |evidence, _| {
            evidence.decide(gap, offset, |ledger| Ok(has_sparse_batch(batches, base, ledger)))
        })
    }

    /// Returns the loss in the gap that contains `offset`.
    pub(crate) fn missing_at(&self, offset: Offset) -> Result<Option<MissingOffsets>, LogError> {
        let shared = &*self.shared;
        if offset < shared.local_log_start() {
            return Ok(self.missing_start().filter(|lost| lost.offsets.contains(&offset)));
        }
        if let Some(known) = self.known_loss(offset..after(offset)) {
            return Ok(Some(known));
        }
        if offset >= shared.active_base() || shared.may_be_compacted() {
            return Ok(None);
        }
        let search = || shared.with_evidence(Offset::MAX, |it, scan| it.missing_at(scan, offset));
        // A concurrent truncation or compaction can outdate the segment list of one search.
        search()?.map_or(Ok(None), |_| search())
    }

    /// Returns the end of the gap that contains `offset`, if the rest of it has been accepted.
    pub(crate) fn accepted_gap_end(&self, offset: Offset) -> Option<Offset> {
        let (shared, accepted) = (&*self.shared, self.accepted_until(offset));
        let gap = || shared.with_evidence(Offset::MAX, |_, it| shared.with_torn(it).gap_at(offset));
        let gap = (accepted > offset).then(gap)?.ok()??;
        (accepted >= gap.end).then_some(gap.end)
    }

    /// Returns the base offset after the segment at `base`, if that one ends by `position`.
    pub(crate) fn base_after(&self, base: Offset, position: u64) -> Option<Offset> {
        let segments = self.shared.segments();
        let mut following = segments.reaching(base);
        following
            .next()
            .filter(|it| it.base_offset() == base && position >= it.size_bytes().into())?;
        following.next().map(|next| next.base_offset())
    }

    /// Returns the log end offset after recovery.
    pub(crate) fn end_offset_at_open(&self) -> Offset {
        self.shared.gaps.end_at_open.get().copied().unwrap_or(Offset::MAX)
    }

    /// Returns the first loss after `offset`. Searches the log only on the first call.
    pub(crate) fn missing_after(&self, offset: Offset) -> Result<Option<MissingOffsets>, LogError> {
        Ok(self.known_between()?.iter().find(|missing| missing.offsets.start > offset).cloned())
    }

    /// Returns a loss that overlaps `offsets`. Searches the log only on the first call.
    pub(crate) fn missing_in(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Option<MissingOffsets>, LogError> {
        let (between, inside) = (self.known_between()?, self.known_loss(offsets.clone()));
        let mut all = self.missing_start().into_iter().chain(between.iter().cloned()).chain(inside);
        Ok(all.find(|it| overlap(&it.offsets, &offsets)))
    }

    fn known_between(&self) -> Result<Arc<[MissingOffsets]>, LogError> {
        let known = self.shared.gaps.current.lock().known.clone();
        known.map_or_else(|| self.shared.missing_between(), Ok)
    }

    /// Returns the offset of each producer's last transaction marker in the segments of `offsets`.
    pub(crate) fn last_markers(
        &self,
        offsets: Range<Offset>,
    ) -> Result<HashMap<ProducerId, Offset>, LogError> {
        self.shared.with_evidence(Offset::MAX, |_, scan| scan.last_markers(offsets))
    }
}

impl Shared {
    /// Reports the losses that recovery has revealed, and accepts those of unflushed records.
    pub(crate) fn find_missing_at_open(
        &self,
        state: LogState,
        mut evidence: Evidence,
    ) -> Result<(), LogError> {
        let (partition, segments) = (self.partition_path(), self.owned_segments());
        let (first, file) = (segments.first().base_offset(), evidence.start_file);
        evidence.ledger.truncate(self.log_end());
        let recovered_epoch = self.epochs().entries().first().map(|it| it.start_offset);
        let check = StartCheck {
            partition: &partition,
            evidence: &evidence,
            flushed: self.gaps.flushed,
            state,
            first,
            first_epoch: if file.is_some() { self.gaps.first_epoch } else { recovered_epoch },
            is_tiered: self.is_tiered(),
            leftovers: self.removed_files().filter(|name| name.offset < first).collect(),
        };
        let start = check.decide(|| Ok(Some((**self.config.load()).clone())))?;
        let mut ledger = evidence.ledger;
        ledger.lost_start = start.as_ref().filter(|it| it.was_flushed).map(|it| it.offsets.clone());
        let mut found = Vec::from_iter(start.filter(|it| it.offsets.end == self.log_start()));
        if let Some(stale) = recovered_epoch.filter(|it| *it < first && !state.clean)
            && ledger.lost_start.is_none()
            && !self.is_tiered()
        {
            // The crash interrupted retention. After a clean shutdown this would look like a loss.
            ledger.accept(stale..first);
        }
        // An offline truncation can have made a listed segment the active one.
        ledger.manifest.remove(self.active_base()..Offset::MAX);
        self.gaps.current.lock().ledger = ledger;
        if let Some(file) = file {
            self.track(file.gapless_from);
            self.take_inventory(if state.clean { Offset::MAX } else { state.recovery_point })?;
        }
        let suspects = self.suspects();
        if !suspects.is_empty() && !self.may_be_compacted() {
            self.with_evidence(self.gaps.flushed, |evidence, scan| {
                evidence.add_missing_at(scan, &suspects, &mut found)
            })?;
        }
        for offsets in self.load_report.unreadable() {
            self.note_unreadable(offsets, &found)?;
        }
        let found = sorted([found, self.known_losses(ALL)].concat());
        let mut current = self.gaps.current.lock();
        for missing in &found {
            trace::warn!(log = self.name(), "{missing}");
            if !missing.was_flushed {
                current.ledger.accept(missing.offsets.clone());
            }
        }
        drop(current);
        self.gaps.found_at_open.get_or_init(|| found);
        self.gaps.end_at_open.get_or_init(|| self.log_end());
        self.save_gaps();
        Ok(())
    }

    /// Remembers a range that recovery cannot read, so that it agrees with the reported losses.
    ///
    /// Recovery counts a lost tail from the last batch, including a gap that compaction left.
    fn note_unreadable(
        &self,
        mut offsets: Range<Offset>,
        found: &[MissingOffsets],
    ) -> Result<(), LogError> {
        let Range { start, end } = offsets;
        let starts_in_compacted_gap = self.with_evidence(Offset::MAX, |check, scan| {
            let is_compacted = start < check.ledger.compacted_below || self.may_be_compacted();
            Ok(is_compacted && scan.gap_at(start)?.is_some())
        })?;
        let current = &mut *self.gaps.current.lock();
        if starts_in_compacted_gap {
            if end < current.ledger.manifest.cleaned_below {
                // A corruption marker outlives the swap that gives its segment this valid gap.
                return Ok(());
            }
            let mut known = current.ledger.clone();
            found.iter().chain(&current.found).for_each(|it| known.accept(it.offsets.clone()));
            // A part before a known loss is such a gap. Only recovery notices the other parts.
            let mut parts = known.unaccepted_parts(start..end).peekable();
            offsets.start =
                parts.next_if(|it| it.start == start && it.end < end).map_or(start, |it| it.end);
            let lost = parts.map(|it| MissingOffsets::new(self.name(), it));
            current.found = sorted(lost.chain(current.found.clone()).collect());
        }
        current.corrupt.push(offsets);
        Ok(())
    }

    /// Returns the sorted offsets at which the load suggests a gap.
    fn suspects(&self) -> Vec<Offset> {
        let (segments, report) = (self.segments(), &self.load_report);
        let active = segments.active().base_offset();
        let empty = segments.all().filter(|it| it.size_bytes() == 0).map(|it| it.base_offset());
        let ends = report
            .recovered
            .iter()
            .map(|it| it.next_offset)
            .filter(|it| segments.at(*it).is_none());
        // Recovery can continue a log after a lost tail.
        let tail = report.warnings.first().map(|_| Offset::new(active.get().saturating_sub(1)));
        let removed =
            self.removed_files().filter(|it| it.suffix == Suffix::None).map(|it| it.offset);
        let mut suspects: Vec<_> = empty.chain(ends).chain(tail).chain(removed).collect();
        suspects.retain(|offset| (self.local_log_start()..active).contains(offset));
        suspects.sort_unstable();
        suspects.dedup();
        suspects
    }

    /// Returns the files that the load deleted, such as orphaned indexes and producer snapshots.
    fn removed_files(&self) -> impl Iterator<Item = SegmentFileName> {
        self.load_report.steps.iter().filter_map(|step| match step.change {
            Change::Remove(name) | Change::MarkDeleted(name) => Some(name),
            _ => None,
        })
    }

    fn missing_between(&self) -> Result<Arc<[MissingOffsets]>, LogError> {
        if self.may_be_compacted() {
            return Ok(Arc::default());
        }
        let search = || {
            self.with_evidence(Offset::MAX, |evidence, scan| {
                let between = evidence.missing_from(scan, self.log_start())?;
                let found: Arc<[_]> = sorted([between, self.known_losses(ALL)].concat()).into();
                let mut current = self.gaps.current.lock();
                current.known = (current.ledger == *evidence.ledger).then(|| Arc::clone(&found));
                Ok(found)
            })
        };
        confirmed(search)
    }

    /// Fails if compaction below `end` would erase the evidence of a loss that is not accepted.
    pub(crate) fn refuse_missing_below(&self, end: Offset) -> Result<(), LogError> {
        let current = self.gaps.current.lock();
        let (is_tracked, compacted) = (current.start.is_some(), current.ledger.compacted_below);
        drop(current);
        if compacted < end {
            self.find_overlaps(compacted..end)?;
        }
        self.find_losses(compacted..end)?;
        if let Some(lost) = self.known_losses(ALL).into_iter().next() {
            return Err(LogError::Missing { source: lost.into() });
        }
        if !is_tracked || compacted >= end {
            return Ok(());
        }
        let from = compacted.max(self.log_start());
        let found = self.with_evidence(Offset::MAX, |it, scan| it.missing_from(scan, from))?;
        found.into_iter().next().map_or(Ok(()), |it| Err(LogError::Missing { source: it.into() }))
    }

    /// Makes `scan` count the rest of a segment that ends inside a batch as lost. Readers do not,
    /// because they report the corruption.
    fn with_torn<'a>(&self, scan: &Scan<'a>) -> Scan<'a> {
        Scan { bases: scan.bases.clone(), is_torn_lost: self.copies.is_sole(), ..*scan }
    }

    pub(super) fn with_evidence<T>(
        &self,
        flushed: Offset,
        ask: impl FnOnce(&GapCheck<'_>, &Scan<'_>) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        // List the segments first: a valid gap is in the ledger before it is in the log.
        let bases = self.segments().all().map(|segment| segment.base_offset()).collect();
        let ledger = &self.gaps.current.lock().ledger.clone();
        let (io, partition) = (self.dir.io(), &self.partition_path());
        let evidence =
            GapCheck { io, partition, ledger, flushed, compacts: &|| Ok(self.may_be_compacted()) };
        let is_lost = &|base| self.is_file_lost(base);
        let scan = Scan { dir: partition.path(), bases, is_lost, is_torn_lost: false };
        ask(&evidence, &scan)
    }

    /// Returns whether a segment is in the log but its file is not in the directory.
    fn is_file_lost(&self, base: Offset) -> bool {
        // The holder of this lock may be renaming the file.
        let Some(_layout) = self.layout.try_lock() else { return false };
        let segments = self.segments();
        let segment = segments.at(base);
        segment.is_some_and(|it| it.missing_file().is_some()) && self.check_open().is_ok()
    }

    /// Returns whether compaction can have left gaps that the ledger does not cover.
    pub(super) fn may_be_compacted(&self) -> bool {
        self.config.load().cleanup_policy().compacts() && self.gaps.current.lock().start.is_none()
    }

    pub(super) fn partition_path(&self) -> PartitionPath {
        PartitionPath::listed(self.dir.path())
    }
}

/// Repeats a search that finds a loss. A concurrent truncation or compaction can outdate the
/// segment list of one search.
fn confirmed<T: AsRef<[MissingOffsets]>>(
    search: impl Fn() -> Result<T, LogError>,
) -> Result<T, LogError> {
    search().and_then(|found| if found.as_ref().is_empty() { Ok(found) } else { search() })
}
