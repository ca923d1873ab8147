//! Finds the losses in a partition directory that another process may own.

use std::sync::OnceLock;

use alluvium_node::{LogConfig, LogDir, Node, PartitionPath, TopicConfig};
use alluvium_record_format::Offset;
use alluvium_recovery::{FileAction, FileError, read_epochs};
use alluvium_segment::{Io, Listing, SegmentFileName};

use super::{Evidence, GapCheck, MissingOffsets, Scan, StartCheck, StartFile, flushed_offset};
use crate::{LogError, LogState};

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
    pub fn missing_at(
        &self,
        bases: Vec<Offset>,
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
    pub fn missing(&self, bases: Vec<Offset>) -> Result<Vec<MissingOffsets>, LogError> {
        let Some(&first) = bases.first() else { return Ok(Vec::new()) };
        let scan = self.scan(bases);
        let between = self.with_evidence(|it, start| it.missing_from(&scan, start))?;
        Ok(self.missing_start(first)?.into_iter().chain(between).collect())
    }

    /// Returns the synced offsets past the `end` of a store's log. The store leaves that gap when
    /// it opens the log, whereas a broker reuses the offsets.
    pub fn missing_tail<E: From<FileError>>(
        &self,
        end: impl FnOnce() -> Result<Offset, E>,
    ) -> Result<Option<MissingOffsets>, E> {
        let (io, partition) = (Io::new(), &self.partition);
        if !self.is_tracked() {
            return Ok(None);
        }
        let recovery_point = self.state(&io)?.recovery_point;
        let lost = Evidence::read(&io, partition.path())?.lost_tail(end()?, recovery_point);
        Ok(lost.map(|lost| super::decision::describe(partition, lost, Offset::MAX)))
    }

    /// Returns the loss before the first segment, which starts at `first`.
    pub fn missing_start(&self, first: Offset) -> Result<Option<MissingOffsets>, LogError> {
        if first.get() <= 0 {
            return Ok(None);
        }
        let (io, partition, dir) = (Io::new(), &self.partition, self.partition.path());
        let first_epoch = match read_epochs(&io, dir) {
            Err(error) if error.damage().is_some() => None,
            read => read?.first().map(|entry| entry.start_offset),
        };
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

    fn scan(&self, bases: Vec<Offset>) -> Scan<'_> {
        Scan { dir: self.partition.path(), bases, is_lost: &|_| false, is_torn_lost: false }
    }

    /// Returns whether the ledger covers all compaction by this library.
    fn is_tracked(&self) -> bool {
        StartFile::exists(self.partition.path())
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
