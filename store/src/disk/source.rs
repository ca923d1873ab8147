//! Where a cursor reads from, and how far a corruption there reaches.

use std::ops::{Bound, ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::tasks::{Disk, Lane};
use alluvium_log_manager::{Isolation, Log as RawLog, ReadError, ReadOptions, RecordReader};
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::Io;

use super::partition::start_offset;
use super::tiering::Tiering;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::stored_record::StoredRecord;
use crate::values::units::{committed, from_offset, to_offset};

/// No file system has this `st_dev`.
const UNKNOWN_DEVICE: u64 = 0;

/// A log to read.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// The local segments of an open log.
    Raw(RawLog),
    /// The same, with its remote segments.
    Tiered(RawLog, Arc<Tiering>),
    /// A partition directory that another process may be changing.
    Dir(Arc<Path>),
    /// The same, but a committed read returns only records that survive a power failure.
    SyncedDir(Arc<Path>),
}

impl Source {
    pub(crate) fn reader(&self, options: ReadOptions) -> Result<RecordReader> {
        Ok(match self {
            Self::Raw(log) => log.reader(options),
            Self::Tiered(log, tiering) => tiering.reader(log, options),
            Self::Dir(path) => RecordReader::open(path, options)?,
            Self::SyncedDir(path) => RecordReader::open(path, options.synced(true))?,
        })
    }

    pub(crate) fn raw(&self) -> Option<&RawLog> {
        match self {
            Self::Raw(log) | Self::Tiered(log, _) => Some(log),
            Self::Dir(_) | Self::SyncedDir(_) => None,
        }
    }

    /// Returns the threads for this source's async reads.
    pub(crate) fn read_threads(&self) -> (Disk, Lane) {
        match self {
            Self::Raw(log) => (log.disk().clone(), Lane::Read),
            Self::Tiered(log, _) => (log.disk().clone(), Lane::Remote),
            // Asking for the device could itself wait for the disk.
            Self::Dir(_) | Self::SyncedDir(_) => (Disk::of(UNKNOWN_DEVICE), Lane::Remote),
        }
    }

    pub(crate) fn start_offset(&self) -> Result<u64> {
        if let Some(log) = self.raw() {
            return Ok(start_offset(log));
        }
        match self
            .reader(ReadOptions::new().isolation(Isolation::LogEnd).offsets(to_offset(0)..))?
            .next_batch()
        {
            Err(ReadError::OutOfRange { start, .. }) => Ok(from_offset(start)),
            Ok(_) | Err(ReadError::Corrupt { .. } | ReadError::Missing(_)) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the oldest records of a directory are in tiered storage.
    pub(crate) fn check_local(&self) -> Result<()> {
        if self.raw().is_some() {
            return Ok(());
        }
        let options = ReadOptions::new().isolation(Isolation::LogEnd).fetch_bytes(1);
        match self.reader(options)?.next_batch() {
            // The read of the first records reports these.
            Ok(_) | Err(ReadError::Corrupt { .. } | ReadError::Missing(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the end offset. In a directory, that takes a binary search.
    pub(crate) fn end_offset(&self) -> Result<u64> {
        if let Some(log) = self.raw() {
            return Ok(from_offset(log.log_end_offset()));
        }
        let options = ReadOptions::new().isolation(Isolation::LogEnd).control_records(true);
        let mut reader = self.reader(options.skip_deletes(true).fetch_bytes(1))?;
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

    /// Returns the offset below which another process may have compacted a directory.
    pub(crate) fn compacted_below(&self) -> Result<u64> {
        let (Self::Dir(path) | Self::SyncedDir(path)) = self else { return Ok(0) };
        Ok(from_offset(Ledger::read(&Io::new(), path)?.compacted_below))
    }

    /// Passes the readable records to `visit` until it returns `false`. Returns whether any records
    /// were skipped because they are corrupt or lost.
    pub(crate) fn salvage(&self, mut visit: impl FnMut(StoredRecord) -> bool) -> Result<bool> {
        let mut from = Bound::Unbounded;
        loop {
            let mut records = self.reader(committed(&(from, Bound::Unbounded)))?.into_iter();
            let mut rest = records.by_ref().map(|it| it.map(StoredRecord::new).map(&mut visit));
            let Some(Err(error)) = rest.find(|it| !matches!(it, Ok(true))) else {
                return Ok(from != Bound::Unbounded);
            };
            let position =
                records.next_offset().map(from_offset).map_or_else(|| self.start_offset(), Ok)?;
            let error = self.locate(error.into(), position);
            from = Bound::Included(
                error.unreadable_offsets().filter(|it| it.end > position).ok_or(error)?.end,
            );
        }
    }

    /// Adds the unreadable offsets to the corruption that a read found at `position`.
    pub(crate) fn locate(&self, error: Error, position: u64) -> Error {
        if error.kind() != ErrorKind::Corrupt || error.unreadable_offsets().is_some() {
            return error;
        }
        let end = self.corrupt_until(position).unwrap_or(position);
        let offsets = to_offset(position)..to_offset(end.max(position + 1));
        if let Some(log) = self.raw().filter(|it| it.local_log_start_offset() <= offsets.start) {
            log.hosting().note_corrupt(offsets);
        }
        if end > position { error.at_offsets(position..end) } else { error }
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
