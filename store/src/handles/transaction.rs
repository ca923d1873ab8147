//! Atomic multi-batch writes to one log.

use std::mem;

use alluvium_record_format::{BatchSettings, EndTxnMarker, Offset, TxnOutcome};

use super::log::Log;
use crate::log::append::Condition;
use crate::log::producers::{Producer, marker_batch};
use crate::values::encode::encode;
use crate::values::error::{Error, Result};
use crate::values::record::Record;

/// A group of appends to one log that become visible together or not at all.
///
/// Records are written as they are appended, so a transaction can be larger than memory. Dropping
/// the transaction aborts it. After a crash, the next open aborts it.
///
/// Other writers continue concurrently. Readers see records in offset order, so they stop at the
/// first record of the oldest open transaction until it ends.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let ledger = Store::open(&dir)?.log("ledger")?;
/// let mut transfer = ledger.transaction();
/// transfer.append([Record::new("checking", "-10")])?;
/// transfer.append([Record::new("savings", "+10")])?;
/// assert_eq!(ledger.records(..).count(), 0);
/// transfer.commit()?;
/// assert_eq!(ledger.records(..).count(), 2);
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "a transaction is aborted unless it is committed"]
pub struct Transaction {
    log: Log,
    producer: Producer,
    needs_marker: bool,
    has_failed: bool,
}

impl Log {
    /// Begins a [`Transaction`]. A single [`append`](Self::append) is atomic without one. For
    /// several logs, use [`Store::atomic`](crate::Store::atomic).
    pub fn transaction(&self) -> Transaction {
        let producer = self.open.producers.acquire();
        Transaction { log: self.clone(), producer, needs_marker: false, has_failed: false }
    }
}

impl Transaction {
    /// Appends one batch without waiting for a sync, and returns the offset of its first record.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::append`]. After a failure, the transaction can only be aborted. At the
    /// log's size cap, only the first append waits; a later one returns `Full`.
    pub fn append<'a>(&mut self, records: impl IntoIterator<Item = Record<'a>>) -> Result<u64> {
        // Consumers cannot pass the first record, so they may never make room.
        let may_wait = !self.needs_marker;
        self.check_usable()?;
        let Producer { id, epoch, sequence } = self.producer;
        let settings = BatchSettings::new(Offset::new(0)).producer(id, epoch, Some(sequence));
        // Stays set if the append fails or the caller's iterator panics.
        self.has_failed = true;
        encode(
            &self.log.open.raw.config(),
            self.log.open.raw.now(),
            settings.transactional(true),
            records,
            |batch, count| {
                let written = self.log.open.append(batch, Condition::Anywhere, may_wait);
                // A marker without records would move the end offset after the failure is reported.
                let is_unwritten = |it: &Error| !it.must_reopen() && !self.may_be_open();
                self.needs_marker |= count > 0 && !written.as_ref().is_err_and(is_unwritten);
                let offsets = written?;
                self.producer.sequence = sequence.wrapping_add(count);
                self.has_failed = false;
                Ok(offsets.start)
            },
        )
    }

    /// Returns `false` if the log is known to have no record of this transaction.
    fn may_be_open(&self) -> bool {
        let Ok(producers) = self.log.open.raw.active_producers() else { return true };
        let own = producers.iter().find(|it| it.producer_id == self.producer.id);
        own.is_some_and(|it| it.current_txn_first_offset.is_some())
    }

    /// Commits the transaction with the store's [`Durability`](crate::Durability).
    ///
    /// # Errors
    ///
    /// Aborts and returns `InvalidInput` if an earlier append failed. Also aborts after a
    /// [shortage](Error::shortage). After any other `Storage` error the outcome is unknown, but
    /// still atomic; the next write or a reopen resolves it.
    pub fn commit(mut self) -> Result<()> {
        self.check_usable()?;
        self.end(TxnOutcome::Commit)
    }

    /// Aborts the transaction. Unlike dropping it, this reports errors.
    ///
    /// # Errors
    ///
    /// Fails if the abort marker cannot be written. Readers then stop at this transaction until
    /// a later write or the background maintenance has written the marker.
    pub fn abort(mut self) -> Result<()> {
        self.end(TxnOutcome::Abort)
    }

    fn check_usable(&self) -> Result<()> {
        if self.has_failed {
            return Err(Error::invalid(
                "an earlier append in this transaction failed; begin a new one",
            ));
        }
        Ok(())
    }

    fn end(&mut self, outcome: TxnOutcome) -> Result<()> {
        let Some(end) = self.mark(outcome)? else { return Ok(()) };
        self.log.open.publish(end).inspect_err(|_| self.has_failed = true)?;
        self.log.open.enforce_size();
        Ok(())
    }

    /// Writes the marker, if one is needed, and returns the offset after it. After a failure, the
    /// pool writes an abort marker.
    fn mark(&mut self, outcome: TxnOutcome) -> Result<Option<u64>> {
        if !mem::take(&mut self.needs_marker) {
            return Ok(None);
        }
        let (Producer { id, epoch, .. }, log) = (self.producer, &self.log.open);
        let written = marker_batch(&log.raw, id, epoch, EndTxnMarker::new(outcome, 0))
            .and_then(|mut batch| log.write(&mut batch, Condition::Marker));
        if written.is_err() {
            log.producers.abandon(self.producer, TxnOutcome::Abort);
            self.has_failed = true;
        }
        written.map(|offsets| Some(offsets.end))
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if let Err(error) = self.end(TxnOutcome::Abort) {
            tracing::warn!(log = self.log.name(), %error, "cannot abort a transaction");
        }
        // A failed producer has an unknown sequence, and its next commit could cover these records.
        self.log.open.producers.release((!self.has_failed).then_some(self.producer));
    }
}
