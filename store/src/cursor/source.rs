//! Where a cursor reads from, and how far a corruption there reaches.

use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::{Isolation, Log as RawLog, ReadError, ReadOptions, RecordReader};

use crate::error::{Error, ErrorKind, Result};
use crate::log::{Log, start_offset};
use crate::read::committed;
use crate::tiering::Tiering;
use crate::units::{from_offset, to_offset};

/// A log to read.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// A log of an open store, with its remote segments and its truncations.
    Open(Log),
    /// The local segments of a log that cannot be truncated meanwhile.
    Raw(RawLog),
    /// The same, with its remote segments.
    Tiered(RawLog, Arc<Tiering>),
    /// A partition directory that another process may be changing.
    Dir(Arc<Path>),
}

impl Source {
    pub(crate) fn reader(&self, options: ReadOptions) -> Result<RecordReader> {
        Ok(match self {
            Self::Open(log) => log.open_reader(options),
            Self::Raw(log) => log.reader(options),
            Self::Tiered(log, tiering) => tiering.reader(log, options),
            Self::Dir(path) => RecordReader::open(path, options)?,
        })
    }

    pub(crate) fn raw(&self) -> Option<&RawLog> {
        match self {
            Self::Open(log) => Some(&log.raw),
            Self::Raw(log) | Self::Tiered(log, _) => Some(log),
            Self::Dir(_) => None,
        }
    }

    /// Returns a value that changes with each truncation.
    #[inline]
    pub(super) fn epoch(&self) -> u64 {
        if let Self::Open(log) = self { log.state.history.epoch() } else { 0 }
    }

    /// Waits until no truncation runs, and returns the epoch.
    pub(crate) fn settled_epoch(&self) -> Result<u64> {
        let Self::Open(log) = self else { return Ok(0) };
        loop {
            log.state.settle(&log.engine.core, &log.raw)?;
            if let Some(epoch) = Some(self.epoch()).filter(|it| it % 2 == 0) {
                return Ok(epoch);
            }
        }
    }

    /// Returns the lowest offset at which the log was truncated since `epoch`.
    pub(super) fn truncated_since(&self, epoch: u64) -> Option<u64> {
        if let Self::Open(log) = self { log.state.history.lowest_since(epoch) } else { None }
    }

    pub(super) fn await_trim(&self) {
        if let Self::Open(log) = self {
            log.state.visibility.await_trim();
        }
    }

    pub(crate) fn start_offset(&self) -> Result<u64> {
        if let Some(log) = self.raw() {
            let start = start_offset(log);
            self.await_trim();
            return Ok(start);
        }
        match self.reader(ReadOptions::new().offsets(to_offset(0)..))?.next_batch() {
            Err(ReadError::OutOfRange { start, .. }) => Ok(from_offset(start)),
            Ok(_) | Err(ReadError::Corrupt { .. } | ReadError::Missing(_)) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the end offset. In a directory, that takes a binary search.
    pub(crate) fn end_offset(&self) -> Result<u64> {
        if let Some(log) = self.raw() {
            return Ok(from_offset(log.log_end_offset()));
        }
        let mut reader = self.reader(ReadOptions::new().control_records(true).fetch_bytes(1))?;
        let mut corruption = None;
        let end = first_failing(self.start_offset()?..MAX_OFFSET, |offset| {
            reader.seek(to_offset(offset));
            match reader.next_batch() {
                Ok(batch) => Ok(batch.is_some()),
                Err(ReadError::OutOfRange { start, .. }) => Ok(offset < from_offset(start)),
                Err(error @ (ReadError::Corrupt { .. } | ReadError::Missing(_))) => {
                    corruption = Some(error);
                    Ok(true)
                }
                Err(error) => Err(error.into()),
            }
        })?;
        corruption.filter(|_| end == MAX_OFFSET).map_or(Ok(end), |error| Err(error.into()))
    }

    /// Adds the unreadable offsets to the corruption that a read found at `position`.
    pub(crate) fn locate(&self, error: Error, position: u64) -> Error {
        if error.kind() != ErrorKind::Corrupt || error.unreadable_offsets().is_some() {
            return error;
        }
        match self.corrupt_until(position) {
            Ok(end) if end > position => error.at_offsets(position..end),
            _ => error,
        }
    }

    /// Returns the first offset from `position` on whose read does not fail in the same way.
    fn corrupt_until(&self, position: u64) -> Result<u64> {
        let failure = |offset: u64| {
            let options = committed(&(offset..=offset)).isolation(Isolation::LogEnd);
            match self.reader(options)?.visit(|_| ControlFlow::Break(())) {
                Ok(_) => Ok(None),
                Err(error) => match Error::from(error) {
                    error if error.kind() == ErrorKind::Corrupt => Ok(Some(error.to_string())),
                    error if error.kind() == ErrorKind::OutOfRange => Ok(None),
                    error => Err(error),
                },
            }
        };
        let Some(first) = failure(position)? else { return Ok(position) };
        let end = self.raw().map_or(MAX_OFFSET, |log| from_offset(log.log_end_offset()));
        let found = first_failing(position..end, |it| Ok(failure(it)?.as_ref() == Some(&first)))?;
        Ok(if found == MAX_OFFSET { position } else { found })
    }
}

const MAX_OFFSET: u64 = i64::MAX.unsigned_abs() - 1;

/// Returns the first offset in the range for which `holds` is false, or the end of the range.
/// `holds` must be true for a prefix only. Calls it about twice per bit of the distance.
fn first_failing(range: Range<u64>, mut holds: impl FnMut(u64) -> Result<bool>) -> Result<u64> {
    let (Range { start: mut low, end: mut high }, mut step) = (range, 1_u64);
    while low < high {
        let probe = low + (step - 1).min((high - low) / 2);
        if holds(probe)? {
            (low, step) = (probe + 1, step.saturating_mul(2));
        } else {
            high = probe;
        }
    }
    Ok(low)
}
