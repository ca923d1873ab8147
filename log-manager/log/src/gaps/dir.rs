//! Finds the losses in a partition directory that another process may own.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use alluvium_node::{LogConfig, LogDir, Node, PartitionPath, TopicConfig};
use alluvium_record_format::Offset;
use alluvium_recovery::{FileAction, FileError, read_epochs, read_snapshot};
use alluvium_segment::{FileKind, Io, Listing, Segment, SegmentFileName, Suffix};

use super::decision::has_durable_offset;
use super::{
    ALL, BaseOffsets, Evidence, GapCheck, Ledger, MissingOffsets, Scan, StartCheck, StartFile,
    flushed_offset, read_cleaner_checkpoint, sorted,
};
use crate::hosting::LogState;
use crate::{Copies, LogError};

/// Finds the losses in a partition directory without opening its log.
///
/// Reads the evidence afresh for each question. List the segments first: their owner updates the
/// evidence before it changes them.
#[derive(Debug)]
pub struct DirGaps {
    partition: PartitionPath,
    /// The topic config, and whether it is certain.
    config: OnceLock<(LogConfig, bool)>,
}

#[expect(clippy::missing_errors_doc, reason = "each fails only if a file is unreadable")]
impl DirGaps {
    /// Creates the search. Without `config`, the partition's node supplies it if it is needed.
    pub fn new(partition: PartitionPath, config: Option<&TopicConfig>) -> Self {
        Self { partition, config: config.map(summarize).map(OnceLock::from).unwrap_or_default() }
    }

    /// Returns the loss in the gap that contains `offset`.
    pub(crate) fn loss_at(
        &self,
        bases: &dyn BaseOffsets,
        offset: Offset,
    ) -> Result<Option<MissingOffsets>, LogError> {
        let is_compacted = self.config.get().is_some_and(|it| it.0.cleanup_policy().compacts())
            && !self.is_tracked();
        let scan = self.scan(bases);
        if is_compacted || scan.gap_at(offset)?.is_none() {
            return Ok(None);
        }
        self.with_evidence(|evidence, _| evidence.missing_at(&scan, offset))
    }

    /// Returns all losses.
    #[expect(clippy::needless_pass_by_value, reason = "the signature is public")]
    pub fn missing(&self, bases: Vec<Offset>) -> Result<Vec<MissingOffsets>, LogError> {
        let Some(&first) = bases.first() else { return Ok(Vec::new()) };
        let scan = self.scan(&bases);
        let between = self.with_evidence(|it, start| it.missing_from(&scan, start))?;
        let found = self.missing_start(first)?.into_iter().chain(between);
        Ok(sorted(found.chain(self.mismatches(ALL)?).collect()))
    }

    /// Returns the batches that are missing inside the segments of a store's log. Reads each batch
    /// header in `offsets` that compaction has not reached.
    pub fn missing_batches(&self, offsets: Range<Offset>) -> Result<Vec<MissingOffsets>, LogError> {
        let Some(from) = self.stored_gapless_from()? else { return Ok(Vec::new()) };
        self.confirmed(|check, scan, start| {
            check.missing_batches(scan, offsets.start.max(start).max(from)..offsets.end)
        })
    }

    /// Prepares the ledger of a closed store's log for a swap of the `old` segments.
    /// Returns `Missing` if the swap would hide a loss. Ignores other logs.
    pub fn begin_swap(&self, old: &[Arc<Segment>]) -> Result<(), LogError> {
        let Some((first, last)) = old.first().zip(old.last()).filter(|_| self.is_tracked()) else {
            return Ok(());
        };
        let (first, written, last) = (first.base_offset(), last.next_offset()?, last.base_offset());
        let (io, dir, bases) = (&Io::new(), self.partition.path(), self.bases()?);
        let end = bases.iter().copied().find(|it| *it > last).unwrap_or(written);
        let scan = self.scan(&bases);
        let mut found = self.with_evidence(|it, start| it.missing_from(&scan, start.max(first)))?;
        found.extend(self.mismatches(first..end)?);
        found.extend(self.missing_batches(first..end)?);
        if let Some(lost) = found.into_iter().find(|it| it.was_flushed) {
            return Err(LogError::Missing { source: lost.into() });
        }
        let is_outdated = self.with_evidence(|it, _| it.is_manifest_outdated(&scan))?;
        let mut ledger = Ledger::read(io, dir)?;
        ledger.manifest.remove(if is_outdated { ALL } else { first..end });
        ledger.allow_compaction(end);
        ledger.manifest.cleaned_below = ledger.manifest.cleaned_below.max(end);
        ledger.note_cleaned(end);
        Ok(ledger.write(io, dir)?)
    }

    /// Adds the segments that a swap has left to the manifest.
    pub fn finish_swap(&self) -> Result<(), LogError> {
        if self.stored_gapless_from()?.is_none() {
            return Ok(());
        }
        let (io, dir) = (&Io::new(), self.partition.path());
        let mut ledger = Ledger::read(io, dir)?;
        let end = ledger.manifest.cleaned_below;
        ledger.manifest = self.scan(&self.bases()?).completed(&ledger.manifest, end)?;
        Ok(ledger.write(io, dir)?)
    }

    /// Returns the ranges in which the segments of `offsets` differ from the manifest.
    pub(crate) fn mismatches(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Vec<MissingOffsets>, LogError> {
        if !self.is_tracked() {
            return Ok(Vec::new());
        }
        self.confirmed(|check, scan, start| {
            let found = check.mismatches(scan, offsets.start.max(start)..offsets.end)?;
            Ok(if found.is_empty() || check.is_manifest_outdated(scan)? {
                Vec::new()
            } else {
                found
            })
        })
    }

    /// Returns whether the segments of `offsets` match a `ledger` that was read earlier.
    pub(crate) fn matches(
        &self,
        ledger: &Ledger,
        bases: &dyn BaseOffsets,
        offsets: Range<Offset>,
    ) -> Result<bool, LogError> {
        let (io, partition, flushed) = (&Io::new(), &self.partition, Offset::MAX);
        let check = GapCheck { io, partition, ledger, flushed, compacts: &|| Ok(false) };
        Ok(check.mismatches(&self.scan(bases), offsets)?.is_empty())
    }

    /// Returns the ledger of a store's log, and the offset from which an inner gap can be a loss.
    pub(crate) fn inventory(&self) -> Result<Option<(Ledger, Offset)>, FileError> {
        let Some(from) = self.stored_gapless_from()? else { return Ok(None) };
        let ledger = Ledger::read(&Io::new(), self.partition.path())?;
        let from = from.max(self.compacted_below(&ledger)?);
        Ok(Some((ledger, from)))
    }

    /// Returns the offset below which this library or Kafka may have compacted the log.
    pub(crate) fn compacted_below(&self, ledger: &Ledger) -> Result<Offset, FileError> {
        Ok(read_cleaner_checkpoint(&Io::new(), &self.partition)?.max(ledger.compacted_below))
    }

    /// Returns an offset past which an only copy has no lost tail, or 0 for any other log.
    pub(crate) fn tail_limit(&self, recovery_point: Offset) -> Result<Offset, FileError> {
        if !self.may_be_only_copy()? {
            return Ok(Offset::default());
        }
        let mut evidence = Evidence::read(&Io::new(), self.partition.path())?;
        evidence.final_snapshot = self.final_snapshot()?;
        Ok(evidence.synced_offset(recovery_point))
    }

    /// Returns the synced offsets past the `end` of an only copy. Opening the log leaves that gap,
    /// whereas a broker reuses the offsets.
    pub fn missing_tail<E: From<FileError>>(
        &self,
        end: impl FnOnce() -> Result<Offset, E>,
    ) -> Result<Option<MissingOffsets>, E> {
        let (io, partition) = (Io::new(), &self.partition);
        let may_be_only_copy = self.may_be_only_copy()?;
        if !(self.is_tracked() || may_be_only_copy) {
            return Ok(None);
        }
        let recovery_point = self.state(&io)?.recovery_point;
        let mut evidence = Evidence::read(&io, partition.path())?;
        let snapshot = may_be_only_copy.then(|| self.final_snapshot()).transpose()?.flatten();
        let end = end()?;
        let path =
            |it| partition.path().join(SegmentFileName::new(it, FileKind::Snapshot).to_string());
        evidence.final_snapshot =
            snapshot.filter(|it| *it > end && read_snapshot(&io, &path(*it)).is_ok());
        let lost = evidence.lost_tail(end, recovery_point);
        Ok(lost.map(|lost| super::decision::describe(partition, lost, Offset::MAX)))
    }

    /// Returns the loss before the first segment, which starts at `first`.
    pub fn missing_start(&self, first: Offset) -> Result<Option<MissingOffsets>, LogError> {
        if first.get() <= 0 {
            return Ok(None);
        }
        let (io, partition, dir) = (Io::new(), &self.partition, self.partition.path());
        let first_epoch = self.first_epoch()?;
        let (state, evidence) = (self.state(&io)?, &Evidence::read(&io, dir)?);
        let flushed = flushed_offset(evidence, partition, state);
        let leftovers =
            if first_epoch < Some(first) { self.files_below(first)? } else { Vec::new() };
        let check = StartCheck {
            partition,
            evidence,
            flushed,
            state,
            first,
            first_epoch,
            is_tiered: partition.has_catalog()?,
            copies: partition.copies()?.unwrap_or(Copies::Undeclared),
            leftovers,
        };
        let missing = check.decide(|| {
            let (config, is_certain) = self.config()?;
            Ok((*is_certain || config.remote_storage()).then(|| config.clone()))
        })?;
        // The log start offset of a tiered log stays below the segments that are in the bucket.
        let may_be_remote =
            missing.as_ref().is_some_and(|it| state.log_start_offset < it.offsets.end);
        Ok(if may_be_remote && self.config()?.0.remote_storage() { None } else { missing })
    }

    /// Returns whether tiered storage is known to hold the records below the first segment.
    pub(crate) fn is_tiered_below(&self, first: Offset) -> Result<bool, LogError> {
        if self.partition.has_catalog()? {
            return Ok(true);
        }
        // Reading the config can be slow, and retention also trims the leader epochs.
        if self.first_epoch()? >= Some(first) {
            return Ok(false);
        }
        let (config, is_certain) = self.config()?;
        Ok(*is_certain && config.remote_storage())
    }

    /// Returns the start offset of the first leader epoch, unless its file is empty or corrupt.
    fn first_epoch(&self) -> Result<Option<Offset>, FileError> {
        match read_epochs(&Io::new(), self.partition.path()) {
            Err(error) if error.damage().is_some() => Ok(None),
            read => Ok(read?.first().map(|entry| entry.start_offset)),
        }
    }

    /// Returns the losses that two searches find while the owner leaves the ledger and the first
    /// segment unchanged. `search` also receives the log start offset.
    fn confirmed(
        &self,
        search: impl Fn(&GapCheck<'_>, &Scan<'_>, Offset) -> Result<Vec<MissingOffsets>, LogError>,
    ) -> Result<Vec<MissingOffsets>, LogError> {
        let attempt = || {
            self.with_evidence(|check, start| {
                let bases = self.bases()?;
                let scan = self.scan(&bases);
                let mut found = search(check, &scan, start)?;
                let now = Evidence::read(check.io, self.partition.path())?;
                found.retain(|it| {
                    now.ledger == *check.ledger && Some(it.offsets.end) > now.recorded_start()
                });
                Ok(found)
            })
        };
        let mut found = attempt()?;
        if !found.is_empty() {
            let again = attempt()?;
            found.retain(|it| again.contains(it));
        }
        Ok(found)
    }

    fn stored_gapless_from(&self) -> Result<Option<Offset>, FileError> {
        Ok(StartFile::read(&Io::new(), self.partition.path())?.and_then(|it| it.gapless_from))
    }

    fn bases(&self) -> Result<Vec<Offset>, FileError> {
        let names = self.files_below(Offset::MAX)?.into_iter();
        let logs = names.filter(|it| it.kind == FileKind::Log && it.suffix == Suffix::None);
        let mut bases: Vec<_> = logs.map(|it| it.offset).collect();
        bases.sort_unstable();
        Ok(bases)
    }

    fn scan<'a>(&'a self, bases: &'a dyn BaseOffsets) -> Scan<'a> {
        Scan { dir: self.partition.path(), bases, is_lost: &|_| false, is_torn_lost: false }
    }

    /// Returns whether the ledger covers all compaction by this library.
    fn is_tracked(&self) -> bool {
        StartFile::exists(self.partition.path())
    }

    fn may_be_only_copy(&self) -> Result<bool, FileError> {
        Ok(self.partition.copies()?.map_or_else(|| self.is_tracked(), Copies::is_sole))
    }

    /// Returns the offset of the newest producer snapshot, unless the log was left open. A power
    /// failure can keep the snapshot of a roll and lose the records before it.
    fn final_snapshot(&self) -> Result<Option<Offset>, FileError> {
        if has_durable_offset(self.partition.path()) {
            return Ok(None);
        }
        let names = self.files_below(Offset::MAX)?.into_iter();
        let snapshots =
            names.filter(|it| it.kind == FileKind::Snapshot && it.suffix == Suffix::None);
        Ok(snapshots.map(|it| it.offset).max())
    }

    /// Passes the evidence and the checkpointed log start offset to `ask`.
    fn with_evidence<T>(
        &self,
        ask: impl FnOnce(&GapCheck<'_>, Offset) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let (io, partition) = (&Io::new(), &self.partition);
        let (state, evidence) = (self.state(io)?, Evidence::read(io, partition.path())?);
        let (flushed, ledger) = (flushed_offset(&evidence, partition, state), &evidence.ledger);
        let compacts = &|| Ok(!self.is_tracked() && self.config()?.0.cleanup_policy().compacts());
        ask(&GapCheck { io, partition, ledger, flushed, compacts }, state.log_start_offset)
    }

    fn state(&self, io: &Io) -> Result<LogState, FileError> {
        LogState::read(io, &self.partition, &LogDir::new(self.partition.log_dir()).checkpoints(io)?)
    }

    fn config(&self) -> Result<&(LogConfig, bool), LogError> {
        if let Some(config) = self.config.get() {
            return Ok(config);
        }
        let log_dir = self.partition.log_dir();
        let node = Node::options().open_dirs(&[log_dir.to_path_buf()]);
        let node = node.map_err(|error| LogError::directory(log_dir, error))?;
        let config = node.config(&self.partition);
        // A config that could not be read must not make a compacted topic look incomplete.
        config.check_read(log_dir)?;
        Ok(self.config.get_or_init(|| summarize(&config)))
    }

    fn files_below(&self, first: Offset) -> Result<Vec<SegmentFileName>, FileError> {
        let dir = self.partition.path();
        let listing = Listing::read(dir).map_err(|e| FileError::io(dir, FileAction::List, e))?;
        Ok(listing.named.iter().map(|(name, _)| *name).filter(|name| name.offset < first).collect())
    }
}

fn summarize(config: &TopicConfig) -> (LogConfig, bool) {
    (config.config().clone(), config.unknown().is_none())
}
