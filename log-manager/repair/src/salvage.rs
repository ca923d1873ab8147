//! Copies the valid batches of a corrupt partition into a new partition.

mod aborts;
mod neighbours;
mod output;
mod scan;
mod sources;

use std::path::{Path, PathBuf};

use alluvium_log::hosting::LogState;
use alluvium_log::hosting::without_records_below;
use alluvium_log::read::MissingOffsets;
use alluvium_log::{AppendError, Log};
use alluvium_node::LogConfig;
use alluvium_record_format::{
    Batch, BatchMut, ControlRecord, Entry, LeaderEpoch, LegacyEntry, Offset, Position,
};
use alluvium_recovery::evidence::Evidence;
use alluvium_recovery::{CheckpointKind, Copies, FileError, PartitionMetadata, read_epochs};
use alluvium_segment::{DirLock, EntryHead, Io};
use alluvium_sparse_index::AbortedTxn;

use self::aborts::Aborts;
pub(crate) use self::aborts::aborted_transactions;
use self::neighbours::{Place, SegmentBounds};
pub(crate) use self::output::copy_file;
pub use self::scan::Loss;
use self::scan::{Piece, Scan};
use crate::install::{Incoming, InstallError, Installer, Plan, Staging, check_aborts};
use crate::{FileInfo, LogFile, Partition, PayloadReader, RepairError};

/// A planned copy of the valid batches of a partition. The source is never modified.
///
/// Offsets are preserved, so lost batches leave gaps. Leader epochs that contradict the adjacent
/// batches are corrected, and indexes and producer state are rebuilt. Messages of magic 0 and 1 are
/// copied unchanged. The caller must keep writers away from the source.
///
/// # Examples
///
/// ```
/// use alluvium_repair::{Partition, Salvage};
/// use alluvium_node::{LogConfig, LogDir};
///
/// # let (corrupt, rescue) = (tempfile::tempdir()?, tempfile::tempdir()?);
/// # std::fs::write(corrupt.path().join("00000000000000000000.log"), b"torn")?;
/// let partition = Partition::read(corrupt.path())?;
/// let (out, lock) = (rescue.path().join("orders-0"), LogDir::new(rescue.path()).lock()?);
/// let salvage = Salvage::plan(&partition, false)?;
/// let summary = salvage.run(&out, LogConfig::default(), lock, &mut |it| println!("{it:?}"))?;
/// assert_eq!(summary.losses, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Salvage<'a> {
    partition: &'a Partition,
    sources: Vec<(Offset, FileInfo)>,
    skipped: Vec<PathBuf>,
    missing: Vec<MissingOffsets>,
    /// The offset below which the copy must not reuse offsets.
    end: Offset,
    /// The offset below which the records were deleted.
    start: Offset,
}

/// A difference between the source and the copy.
#[derive(Debug)]
#[non_exhaustive]
pub enum SalvageEvent<'a> {
    /// A range of this file was not copied.
    Lost(&'a Path, &'a Loss),
    /// A batch of this file was copied with the given leader epoch instead of its own.
    EpochCorrected(&'a Path, &'a EntryHead, Option<LeaderEpoch>),
    /// `partition.metadata` or the leader epochs of remote segments could not be copied.
    StateFile(FileError),
    /// The source has no segment with these offsets. The copy accepts the gap.
    Missing(&'a MissingOffsets),
    /// A lost abort marker was rebuilt from the transaction index.
    AbortRebuilt(AbortedTxn),
}

/// The totals of a salvage.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SalvageSummary {
    /// Batches copied.
    pub kept: u64,
    /// Ranges not copied, plus one for an unreadable `partition.metadata`.
    pub losses: u64,
    /// Batches with a corrected leader epoch.
    pub corrected: u64,
    /// The log end offset of the copy.
    pub end: Offset,
}

impl<'a> Salvage<'a> {
    /// Selects the segments and the quarantine files that continue them, or only quarantine files.
    ///
    /// # Errors
    ///
    /// Fails if the partition is unreadable, or if `quarantine_only` selects no file.
    pub fn plan(partition: &'a Partition, quarantine_only: bool) -> Result<Self, RepairError> {
        let mut skipped = Vec::new();
        let sources = sources::list(partition, quarantine_only, &mut skipped)?;
        let missing = if quarantine_only { Vec::new() } else { partition.missing_offsets(None)? };
        let mut end = missing.last().map(|last| last.offsets.end);
        // Skipping offsets harms no log, whereas reusing those of an only copy does.
        if partition.location.copies()? != Some(Copies::Replicated) && !quarantine_only {
            let evidence = Evidence::read(&Io::new(), &partition.path).unwrap_or_default();
            let flushed = partition.checkpoint(CheckpointKind::RecoveryPoint).ok().flatten();
            end = end.max(Some(evidence.synced_offset(flushed.unwrap_or_default())));
        }
        // Quarantined records can be below a log start offset that no caller has chosen.
        let start = partition.checkpoint(CheckpointKind::LogStart).ok().flatten();
        let start = start.filter(|it| !quarantine_only && reaches(&sources, *it));
        let (start, end) = (start.unwrap_or_default(), end.unwrap_or_default());
        Ok(Self { partition, sources, skipped, missing, end, start })
    }

    /// Returns the quarantine files that are left out because the log has reused their offsets.
    #[must_use]
    pub fn skipped(&self) -> &[PathBuf] {
        &self.skipped
    }

    /// Builds the copy in a staging directory, and installs it as `incoming` names it.
    ///
    /// The copy takes its topic ID, offsets and leader epochs from the source.
    pub fn install(
        &self,
        installer: &Installer,
        mut incoming: Incoming,
        config: LogConfig,
        listener: &mut dyn FnMut(SalvageEvent<'_>),
    ) -> Result<(SalvageSummary, Plan), InstallError> {
        let (io, source) = (Io::new(), self.partition);
        let base = source.logs().next().map(|(files, _)| files.base).unwrap_or_default();
        let checkpoint = source.checkpoint(CheckpointKind::LogStart).ok().flatten();
        incoming.topic_id =
            PartitionMetadata::read(&io, &source.path).ok().flatten().map(|it| it.topic_id);
        if incoming.topic_id.is_none() {
            // The records belong to this topic, whatever happened to the file.
            incoming.topic_id = installer
                .node()
                .metadata_log()
                .filter(|_| !incoming.is_spare)
                .and_then(|it| Some(it.image().topic(source.topic())?.id()));
        }
        incoming.start = base.max(self.start);
        (incoming.checkpoint, incoming.is_tiered) = (checkpoint, config.remote_storage());
        incoming.keeps_catalog = incoming.is_tiered || source.location.has_catalog()?;
        incoming.epochs = Some(read_epochs(&io, &source.path).unwrap_or_default());
        // A corrupt epoch is corrected by the copy, so it must not decide the plan.
        let first = Incoming { epochs: Some(Vec::new()), ..incoming.clone() };
        let plan = installer.plan(&first)?;
        let staging = Staging::create(&plan.path)?;
        let summary =
            self.run(staging.partition(), config, DirLock::acquire(staging.root())?, listener)?;
        check_aborts(source, &Partition::read(staging.partition())?, &plan)?;
        Ok((summary, installer.install(&incoming, staging.partition())?))
    }

    /// Creates the partition `out` in the directory that `lock` covers, and fills it.
    ///
    /// For a broker's log directory, use [`install`](Self::install).
    ///
    /// # Errors
    ///
    /// Fails if `out` exists or on an I/O error, which may leave a partial copy.
    pub fn run(
        &self,
        out: &Path,
        config: LogConfig,
        lock: DirLock,
        listener: &mut dyn FnMut(SalvageEvent<'_>),
    ) -> Result<SalvageSummary, RepairError> {
        let (is_tiered, mut summary) = (config.remote_storage(), SalvageSummary::default());
        output::create(&self.partition.path, out)?;
        match PartitionMetadata::read(&Io::new(), &self.partition.path) {
            Ok(None) => {}
            Ok(Some(metadata)) => metadata.write(&Io::new(), out)?,
            // Kafka starts without this file, but not with a corrupt one.
            Err(error) => {
                listener(SalvageEvent::StateFile(error));
                summary.losses += 1;
            }
        }
        // A higher log start offset would delete remote segments. A lower one is harmless.
        let checkpoint = || self.partition.checkpoint(CheckpointKind::LogStart).ok().flatten();
        let start = is_tiered.then(|| checkpoint().unwrap_or_default());
        if let Some((base, _)) = self.sources.first().filter(|_| is_tiered) {
            output::keep_open_transactions(self.partition, *base, out)?;
        }
        // The output gets the marker of its source once it is complete.
        let options = Log::options().config(config).assuming(Copies::Replicated);
        let log = options.state(LogState::default()).lock(lock).open(out)?;
        let payloads = PayloadReader::default();
        let aborts = Aborts::read(self.partition)?;
        // The local segments of a tiered log must match their remote copies.
        let first = if is_tiered { Offset::default() } else { self.start };
        let mut copier =
            Copier { listener, aborts, log, payloads, summary, epoch: None, start: first };
        for (index, (base, file)) in self.sources.iter().enumerate() {
            let file = LogFile::open(&file.path)?;
            let next = self.sources[index..].iter().find(|(next, _)| next > base);
            let near = SegmentBounds::new(*base, next.map(|(next, file)| (*next, file)))?;
            // A later start would state that the lost records were deleted.
            let base = first.max(*base);
            if index == 0 && base > copier.log.log_end_offset() {
                copier.log.truncate_fully_and_start_at(base, start.min(Some(base)))?;
            }
            copier.segment(&file, &near)?;
        }
        copier.rebuild_aborts(Offset::MAX)?;
        for missing in &self.missing {
            copier.summary.losses += 1;
            (copier.listener)(SalvageEvent::Missing(missing));
        }
        copier.summary.end = copier.log.log_end_offset();
        if self.partition.location.copies()? == Some(Copies::Sole) {
            Copies::Sole.record(&Io::new(), out)?;
            copier.log.hosting().track_start();
        }
        copier.log.close()?;
        if self.end > copier.summary.end {
            output::extend(out, copier.summary.end..self.end)?;
            copier.summary.end = self.end;
        }
        if is_tiered && let Err(error) = output::keep_remote_epochs(self.partition, out) {
            (copier.listener)(SalvageEvent::StateFile(error));
        }
        output::copy_state_files(self.partition, out)?;
        Ok(copier.summary)
    }
}

/// Returns whether the sources have records up to `offset`. A later log start offset is corrupt.
fn reaches(sources: &[(Offset, FileInfo)], offset: Offset) -> bool {
    let Some((base, last)) = sources.last() else { return false };
    let has_batch = || {
        let file = LogFile::open(&last.path).ok()?;
        let mut scan = Scan::new(&file);
        let mut pieces = std::iter::from_fn(|| scan.step().ok().flatten());
        let is_last = |it: Piece| matches!(it, Piece::Valid(head) if head.last_offset.get() >= offset.get() - 1);
        Some(pieces.any(is_last))
    };
    *base >= offset || has_batch() == Some(true)
}

/// Appends the valid batches of each source file to the new log.
struct Copier<'a> {
    listener: &'a mut dyn FnMut(SalvageEvent<'_>),
    log: Log,
    payloads: PayloadReader,
    aborts: Aborts,
    summary: SalvageSummary,
    /// The leader epoch of the last batch that was kept.
    epoch: Option<LeaderEpoch>,
    /// The offset below which records are left out, because they were deleted.
    start: Offset,
}

impl Copier<'_> {
    fn segment(&mut self, file: &LogFile, near: &SegmentBounds) -> Result<(), RepairError> {
        let places = near.places(file, self.epoch)?;
        let mut places = places.iter().peekable();
        let mut scan = Scan::new(file);
        while let Some(piece) = scan.step()? {
            let head = match piece {
                Piece::Valid(head) => head,
                Piece::Lost(lost) => {
                    self.lose(file, &lost);
                    continue;
                }
            };
            let place = Place::at(&mut places, u64::from(head.position.get()));
            let (base, last) = (head.base_offset, head.last_offset);
            if last < self.start && place.is_some_and(|it| it.is_in_order) {
                continue;
            }
            let reason = match (scan.walk().entry(&head)?, place) {
                (Ok(Entry::Batch(batch)), Some(place)) if place.is_in_order => {
                    self.batch(&batch, (file, &head), place.epoch)?
                }
                (Ok(Entry::Legacy(message)), Some(place)) if place.is_in_order => {
                    self.message(&message)?
                }
                (Ok(_), _) if near.holds(&head) => {
                    Some(format!("offsets {base} to {last} conflict with adjacent batches"))
                }
                (Ok(_), _) => Some(format!("offsets {base} to {last} are outside the segment")),
                (Err(corruption), _) => Some(corruption.kind().to_string()),
            };
            match reason {
                None => self.summary.kept += 1,
                Some(reason) => {
                    let bytes = (u64::from(head.position.get()), u64::from(head.end().get()));
                    let lost = Loss { bytes, offsets: Some((base, last)), reason };
                    self.lose(file, &lost);
                }
            }
        }
        Ok(())
    }

    /// Appends a batch, or returns the reason for rejecting it.
    fn batch(
        &mut self,
        batch: &Batch<'_>,
        (file, head): (&LogFile, &EntryHead),
        epoch: Option<LeaderEpoch>,
    ) -> Result<Option<String>, RepairError> {
        if let Some(content_fault) = self.content_fault(batch) {
            return Ok(Some(content_fault));
        }
        self.rebuild_aborts(head.base_offset)?;
        let found = batch.header().leader_epoch();
        let shortened = match without_records_below(batch, self.start) {
            Ok(shortened) => shortened,
            Err(error) => return Ok(Some(error.to_string())),
        };
        let bytes = shortened.as_deref().unwrap_or(batch.bytes());
        let appended = if epoch == found && batch.header().leader_epoch_raw() >= -1 {
            self.append(bytes, epoch)
        } else {
            let mut bytes = bytes.to_vec();
            if let Ok(mut batch) = BatchMut::parse(&mut bytes, Position::new(0)) {
                batch.set_leader_epoch(epoch);
            }
            self.append(&bytes, epoch)
        };
        match appended {
            Ok(()) => {
                if batch.header().leader_epoch_raw() != epoch.map_or(-1, LeaderEpoch::get) {
                    self.summary.corrected += 1;
                    (self.listener)(SalvageEvent::EpochCorrected(file.path(), head, epoch));
                }
                self.epoch = epoch.or(self.epoch);
                Ok(None)
            }
            Err(AppendError::Log { source, .. }) => Err(RepairError::Log(source)),
            Err(refused) => Ok(Some(refused.to_string())),
        }
    }

    /// Appends a magic 0 or 1 entry, or returns the reason for rejecting it.
    fn message(&mut self, message: &LegacyEntry<'_>) -> Result<Option<String>, RepairError> {
        let first = self.payloads.legacy_records(message).and_then(|mut records| {
            records.try_fold(message.offset(), |first, it| Ok(first.min(it?.offset())))
        });
        match first {
            Ok(first) => self.rebuild_aborts(first)?,
            Err(corruption) => return Ok(Some(corruption.kind().to_string())),
        }
        match self.append(message.bytes(), None) {
            Err(AppendError::Log { source, .. }) => Err(RepairError::Log(source)),
            appended => Ok(appended.err().map(|refused| refused.to_string())),
        }
    }

    fn rebuild_aborts(&mut self, end: Offset) -> Result<(), RepairError> {
        for txn in self.aborts.rebuild(&self.log, end)? {
            (self.listener)(SalvageEvent::AbortRebuilt(txn));
        }
        Ok(())
    }

    fn append(&self, bytes: &[u8], epoch: Option<LeaderEpoch>) -> Result<(), AppendError> {
        self.log.append_as_follower(bytes, epoch.unwrap_or(LeaderEpoch::new(0))).map(drop)
    }

    /// Returns the fault in a batch's content, if any.
    fn content_fault(&mut self, batch: &Batch<'_>) -> Option<String> {
        let bytes = batch.payload().len();
        let checked = batch.verify_crc().and_then(|()| self.payloads.check(batch));
        match checked.map(drop) {
            Err(corruption) => Some(corruption.kind().to_string()),
            Ok(()) if batch.header().record_count() == 0 && bytes > 0 => {
                Some(format!("{bytes} payload bytes but 0 records"))
            }
            Ok(()) if batch.header().attributes().is_control() => self.control_fault(batch),
            Ok(()) => None,
        }
    }

    /// Returns the fault in a batch's control records, if any.
    fn control_fault(&mut self, batch: &Batch<'_>) -> Option<String> {
        let mut records = self.payloads.records(batch).ok()?;
        while let Some(Ok(record)) = records.next_record() {
            if let Err(kind) = ControlRecord::parse(record.key(), record.value()) {
                return Some(kind.to_string());
            }
        }
        None
    }

    fn lose(&mut self, file: &LogFile, loss: &Loss) {
        self.summary.losses += 1;
        let mut reason = loss.reason.clone();
        let mut producers = self.log.active_producers().unwrap_or_default();
        producers.retain(|it| it.current_txn_first_offset.is_some() && !self.aborts.contains(it));
        if let Some(first) = producers.iter().filter_map(|it| it.current_txn_first_offset).min() {
            reason = format!(
                "{reason}; if this ended the transaction at offset {first}, that transaction now \
                 takes the outcome of its producer's next one"
            );
        }
        (self.listener)(SalvageEvent::Lost(file.path(), &Loss { reason, ..*loss }));
    }
}
