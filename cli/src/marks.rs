//! Marks the records that a `read_committed` consumer does not receive.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use alluvium_log_manager::read::{BatchMeta, TxnOutcomes};
use alluvium_record_format::{Offset, ProducerId, TxnOutcome};
use alluvium_segment::ownership::parent;
use alluvium_segment::{SegmentFileName, Suffix};
use alluvium_tiered::archive::ArchivedLog;

use crate::bucket::report_damage;
use crate::console::Console;
use crate::error::CliError;

/// The reason that a record does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Aborted,
    /// Its transaction is open, or its marker cannot be read.
    MaybeAborted,
}

impl Mark {
    /// Returns the name of the JSON field.
    pub(crate) const fn field(self) -> &'static str {
        match self {
            Self::Aborted => "aborted",
            Self::MaybeAborted => "maybe_aborted",
        }
    }

    /// Returns the text that ends a record's line, which is empty without a mark.
    pub(crate) const fn suffix(mark: Option<Self>) -> &'static str {
        match mark {
            None => "",
            Some(Self::Aborted) => "  ABORTED",
            Some(Self::MaybeAborted) => "  MAYBE ABORTED",
        }
    }
}

/// Finds the marks of consecutive records.
#[derive(Debug)]
pub(crate) enum Marks {
    /// From the markers in a segment's directory. A log without transactions costs no I/O.
    Local(Box<Markers>),
    /// From a bucket's indexes, because a marker can be in any later object.
    Remote {
        /// The first offset of each aborted transaction, by its producer and its marker.
        aborted: BTreeMap<(ProducerId, Offset), Offset>,
        open: BTreeMap<ProducerId, Offset>,
    },
    /// A bucket lacks a part of the log, so no outcome is certain.
    Incomplete,
    /// A bucket's index is corrupt, so no outcome is certain.
    CorruptIndex,
}

impl Default for Marks {
    fn default() -> Self {
        Self::Local(Box::default())
    }
}

impl Marks {
    /// Reads a bucket's indexes, and reports a corrupt one.
    pub(crate) fn of_bucket(log: &ArchivedLog, console: &mut Console) -> Result<Self, CliError> {
        if !log.is_whole() {
            return Ok(Self::Incomplete);
        }
        let read = || -> Result<Self, CliError> {
            let aborted = log.aborted()?.into_iter();
            let aborted = aborted.map(|it| ((it.producer_id, it.last_offset), it.first_offset));
            Ok(Self::Remote { aborted: aborted.collect(), open: log.open_transactions()? })
        };
        Ok(report_damage(read(), console)?.unwrap_or(Self::CorruptIndex))
    }

    /// Returns the mark of a batch in the segment `file`.
    pub(crate) fn of(&mut self, file: &Path, batch: &BatchMeta) -> Option<Mark> {
        let producer = batch.producer_id.filter(|_| batch.is_transactional && !batch.is_control)?;
        let offset = batch.last_offset;
        match self {
            Self::Local(markers) => markers.mark(file, producer, offset),
            Self::Remote { aborted, open } => {
                let next = aborted.range((producer, offset)..=(producer, Offset::MAX)).next();
                if next.is_some_and(|(_, first)| *first <= offset) {
                    return Some(Mark::Aborted);
                }
                open.get(&producer).filter(|first| **first <= offset).map(|_| Mark::MaybeAborted)
            }
            Self::Incomplete | Self::CorruptIndex => Some(Mark::MaybeAborted),
        }
    }
}

/// The state of [`Marks::Local`].
#[derive(Debug, Default)]
pub(crate) struct Markers {
    /// The last segment, and the markers of its directory if they can be read.
    open: Option<(PathBuf, Option<TxnOutcomes>)>,
    /// The last offset and the mark of the previous batch in that segment.
    previous: Option<(Offset, Option<Mark>)>,
}

impl Markers {
    fn mark(&mut self, file: &Path, producer: ProducerId, last_offset: Offset) -> Option<Mark> {
        if self.open.as_ref().is_none_or(|it| it.0.as_os_str() != file.as_os_str()) {
            self.switch_to(file);
        }
        if let Some((_, mark)) = self.previous.filter(|it| it.0 == last_offset) {
            return mark;
        }
        let outcomes = self.open.as_mut().and_then(|it| it.1.as_mut());
        // The command reports corruption where it meets it. Here it only leaves a doubt.
        let mark = match outcomes.and_then(|it| it.of(producer, last_offset).ok()?) {
            Some(TxnOutcome::Commit) => None,
            Some(_) => Some(Mark::Aborted),
            None => Some(Mark::MaybeAborted),
        };
        self.previous = Some((last_offset, mark));
        mark
    }

    fn switch_to(&mut self, file: &Path) {
        // A renamed file can hold batches that its directory has replaced.
        let name = file.file_name().and_then(|it| SegmentFileName::parse(it.to_str()?));
        let is_current = name.is_some_and(|it| it.suffix == Suffix::None);
        // An open transaction has made the scan read to the end, which it must not repeat.
        let kept = self.open.take().filter(|it| parent(&it.0) == parent(file)).and_then(|it| it.1);
        let outcomes = is_current.then(|| kept.or_else(|| TxnOutcomes::open(parent(file)).ok()));
        self.open = Some((file.into(), outcomes.flatten()));
        self.previous = None;
    }
}
