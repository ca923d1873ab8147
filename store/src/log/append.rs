//! Writes batches and transaction markers, and publishes them.

use std::ops::{Deref, Range};

use parking_lot::{MutexGuard, RwLockWriteGuard};

use super::OpenLog;
use super::drop_oldest::FULL_DISK_RETRIES;
use super::keys::condition::KeyCondition;
use super::producers::TRANSACTION_VERSION;
use super::truncate::Truncation;
use crate::disk::partition::{append_batch, publish, request, sync};
use crate::values::error::{Error, Result};
use crate::values::units::{from_offset, to_offset};

/// The kind of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition<'a> {
    Anywhere,
    /// Only if the log ends at this offset.
    At(u64),
    Latest(&'a KeyCondition),
    /// A transaction marker, which no size cap refuses.
    Marker,
}

/// Excludes a log's other writers.
pub(crate) type Exclusive<'a> = RwLockWriteGuard<'a, Option<Truncation>>;

impl OpenLog {
    /// Waits for room if `may_wait`, writes a batch to the page cache and returns its offsets.
    #[inline]
    pub(crate) fn append(
        &self,
        batch: &mut [u8],
        condition: Condition<'_>,
        may_wait: bool,
    ) -> Result<Range<u64>> {
        let _room = self.wait_for_room(batch.len(), may_wait)?;
        self.write(batch, condition)
    }

    /// Makes the records below `end` as durable as configured, and then visible to readers.
    pub(crate) fn publish(&self, end: u64) -> Result<()> {
        publish(&self.raw, self.disk.durability, to_offset(end))
    }

    pub(crate) fn sync(&self) -> Result<()> {
        self.raw.hosting().check_open()?;
        sync(&self.raw, self.raw.log_end_offset())
    }

    /// Excludes the other writers, and completes an interrupted truncation.
    pub(crate) fn exclude_writers(&self) -> Result<Exclusive<'_>> {
        let mut gate = self.gate.write();
        self.finish_truncation(&mut gate)?;
        Ok(gate)
    }

    /// Keeps the start offset from rising between the check of a key and the write.
    pub(crate) fn exclude_trims(&self, _gate: &Exclusive<'_>) -> MutexGuard<'_, u64> {
        self.keys.exclude_trims()
    }

    /// Completes a truncation and the transactions that a shortage interrupted.
    pub(crate) fn finish_interrupted(&self) -> Result<()> {
        let has_abandoned = self.write_interrupted()?;
        // An append can write a missing marker, and then fail without publishing it.
        let is_behind =
            from_offset(self.raw.last_stable_offset()) < self.visibility.promised_end(&self.raw);
        if has_abandoned || is_behind { self.publish_decided() } else { Ok(()) }
    }

    /// Completes a truncation and writes the missing markers. Returns whether one was missing.
    fn write_interrupted(&self) -> Result<bool> {
        self.settle()?;
        let has_abandoned = self.producers.has_abandoned();
        if has_abandoned {
            self.write_markers(&self.gate.read())?;
        }
        Ok(has_abandoned)
    }

    /// Makes the decided records below `end` readable, unless a `Transaction` hides them.
    pub(crate) fn release_readers(&self, end: u64) -> Result<()> {
        self.write_interrupted()?;
        self.publish_decided()?;
        if from_offset(self.raw.last_stable_offset()) < end {
            // This also fails for a closed log, which publishes nothing more.
            self.disk.reserve.retry_if_full(|| Ok(self.raw.hosting().index_aborts()?))?;
        }
        Ok(())
    }

    fn publish_decided(&self) -> Result<()> {
        let end = to_offset(self.visibility.end(&self.raw));
        if self.raw.high_watermark() < end {
            publish(&self.raw, self.disk.durability, end)
        } else {
            Ok(())
        }
    }

    /// Writes the missing markers, if necessary with the reserve.
    pub(crate) fn write_markers(
        &self,
        _gate: &impl Deref<Target = Option<Truncation>>,
    ) -> Result<()> {
        let write = || self.end_abandoned();
        let admitted = self.disk.reserve.admit_append();
        let first = write();
        drop(admitted);
        match first {
            Err(error) if error.is_storage_full() => self.disk.reserve.lend(write),
            written => written,
        }
    }

    /// Writes the missing markers. The next read or maintenance pass publishes them.
    #[inline]
    pub(crate) fn end_abandoned(&self) -> Result<()> {
        self.producers.end_abandoned(&self.raw, || {
            self.visibility.reveal(from_offset(self.raw.log_end_offset()));
        })
    }

    /// Fails unless `end` plus `earlier` records is the expected offset, if there is one.
    #[inline]
    pub(crate) fn check_end(&self, expected: Option<u64>, end: u64, earlier: u64) -> Result<()> {
        let Some(expected) = expected.filter(|it| *it != end + earlier) else { return Ok(()) };
        self.raw.hosting().check_open()?;
        let message = format!("log `{}` ends at offset {end}, not at {expected}", self.name);
        Err(Error::conflict(message, self.visibility.reveal(end)))
    }

    /// Writes a batch to the page cache and returns its offsets. The caller has room for it.
    pub(crate) fn write(&self, batch: &mut [u8], condition: Condition<'_>) -> Result<Range<u64>> {
        for _ in 0..FULL_DISK_RETRIES {
            match self.write_once(batch, condition) {
                Err(error) if self.free_disk(&error, batch.len()) => {}
                written => return written,
            }
        }
        self.write_once(batch, condition)
    }

    fn write_once(&self, batch: &mut [u8], condition: Condition<'_>) -> Result<Range<u64>> {
        let expected = if let Condition::At(offset) = condition { Some(offset) } else { None };
        let (_shared, exclusive) = loop {
            self.settle()?;
            let gate = match condition {
                Condition::Anywhere | Condition::Marker => (Some(self.gate.read()), None),
                _ => (None, Some(self.gate.write())),
            };
            if !self.history.is_truncating() {
                break gate;
            }
        };
        let mut no_trim = None;
        if let (Condition::Latest(condition), Some(gate)) = (condition, &exclusive) {
            no_trim = Some(self.exclude_trims(gate));
            self.write_markers(gate)?;
            condition.check(self)?;
        }
        let _writing = self.disk.reserve.admit_append();
        self.end_abandoned()?;
        self.check_end(expected, from_offset(self.raw.log_end_offset()), 0)?;
        let request = match condition {
            Condition::Marker => request(&self.raw).coordinator(TRANSACTION_VERSION),
            _ => request(&self.raw),
        };
        let appended = append_batch(&self.raw, batch, request)?;
        self.size_check.count(batch.len());
        let end = (appended.last_offset)
            .map_or_else(|| from_offset(self.raw.log_end_offset()), |last| from_offset(last) + 1);
        if let Some(last_write) = &mut no_trim {
            **last_write = end;
        }
        Ok(appended.first_offset.map_or(end, from_offset)..end)
    }
}
