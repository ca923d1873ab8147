//! Atomic multi-batch writes to one log.

use std::mem;

use alluvium_record_format::{BatchSettings, EndTxnMarker, Offset, TxnOutcome};

use crate::encode::encode;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::producers::{Producer, TRANSACTION_VERSION, marker_batch, request};
use crate::record::Record;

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
    /// Begins a [`Transaction`]. A single [`append`](Self::append) is atomic without one.
    pub fn transaction(&self) -> Transaction {
        let producer = self.state.producers.lock().acquire();
        Transaction { log: self.clone(), producer, needs_marker: false, has_failed: false }
    }
}

impl Transaction {
    /// Appends one batch without waiting for a sync, and returns the offset of its first record.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::append`]. After a failure, the transaction can only be aborted.
    pub fn append<'a>(&mut self, records: impl IntoIterator<Item = Record<'a>>) -> Result<u64> {
        self.check_usable()?;
        let Producer { id, epoch, sequence } = self.producer;
        let settings = BatchSettings::new(Offset::new(0)).producer(id, epoch, Some(sequence));
        // Stays set if the append fails or the caller's iterator panics.
        self.has_failed = true;
        encode(&self.log.raw().config(), settings.transactional(true), records, |batch, count| {
            self.needs_marker |= count > 0;
            let offsets = self.log.write(batch, request(self.log.raw()))?;
            self.producer.sequence = sequence.wrapping_add(count);
            self.has_failed = false;
            Ok(offsets.start)
        })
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
        if !mem::take(&mut self.needs_marker) {
            return Ok(());
        }
        let Producer { id, epoch, .. } = self.producer;
        let request = request(self.log.raw()).coordinator(TRANSACTION_VERSION);
        marker_batch(id, epoch, EndTxnMarker::new(outcome, 0))
            .and_then(|mut batch| self.log.write(&mut batch, request))
            .inspect_err(|_| self.log.state.producers.lock().abandon(self.producer))
            .and_then(|offsets| self.log.publish(offsets.end))
            .inspect(|()| self.log.enforce_size())
            .inspect_err(|_| self.has_failed = true)
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if let Err(error) = self.end(TxnOutcome::Abort) {
            tracing::warn!(log = self.log.name(), %error, "cannot abort a transaction");
        }
        // A failed producer has an unknown sequence, and its next commit could cover these records.
        if !self.has_failed {
            self.log.state.producers.lock().release(self.producer);
        }
    }
}
