//! Atomic writes across logs and consumer positions.
//!
//! Each log gets a transaction. Once their records are durable, one batch in the state log commits
//! them all and moves the positions. Recovery writes the markers that a crash has left out.

use std::sync::Arc;

use crate::consumer::{Ack, Consumer};
use crate::encode::{check_records, size_bound};
use crate::error::{Error, Result};
use crate::log::{Log, check_end};
use crate::record::Record;
use crate::state_log::{Change, Entries};
use crate::store::Store;
use crate::transaction::Transaction;

/// Appends to several logs and acknowledgements that take effect together or not at all.
///
/// It holds its records in memory and touches no file before [`commit`](Self::commit). Dropping it
/// discards them. As in any transaction, a marker takes the offset after each log's records.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let store = Store::open(&dir)?;
/// let (orders, invoices) = (store.log("orders")?, store.log("invoices")?);
/// let offset = orders.append([Record::new("order-1", "placed")])?;
///
/// let billing = orders.consumer("billing")?;
/// let write = store.atomic().append(&invoices, [Record::new("order-1", "due")]);
/// write.ack(&billing, offset).commit()?;
/// assert_eq!((invoices.records(..).count(), billing.lag()), (1, 0));
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "nothing is written until this is committed"]
#[doc(alias = "WriteBatch")]
pub struct AtomicWrite {
    store: Store,
    appends: Vec<Append>,
    acks: Vec<(Consumer, Ack)>,
}

#[derive(Debug)]
struct Append {
    log: Log,
    expected: Option<u64>,
    records: Vec<Record<'static>>,
}

impl Store {
    /// Begins an [`AtomicWrite`].
    pub fn atomic(&self) -> AtomicWrite {
        AtomicWrite { store: self.clone(), appends: Vec::new(), acks: Vec::new() }
    }
}

impl AtomicWrite {
    /// Adds one batch for `log`.
    pub fn append<'a>(self, log: &Log, records: impl IntoIterator<Item = Record<'a>>) -> Self {
        self.push(log, None, records)
    }

    /// Adds one batch that must start at `offset`. See [`Log::append_at`].
    pub fn append_at<'a>(
        self,
        log: &Log,
        offset: u64,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Self {
        self.push(log, Some(offset), records)
    }

    /// Adds an acknowledgement. The commit fails if `offset` is already acknowledged, so two
    /// workers cannot both process it.
    pub fn ack(mut self, consumer: &Consumer, offset: u64) -> Self {
        self.acks.push((consumer.clone(), consumer.new_ack(offset)));
        self
    }

    /// Commits the write, and returns the first offset of each append in the order of the calls.
    ///
    /// Takes three syncs, which it shares with concurrent writers, or two in a buffered store.
    /// Readers can see one log's records shortly before another's.
    ///
    /// # Errors
    ///
    /// Returns `Conflict` if a log or a consumer has moved, and `InvalidInput` if one belongs to
    /// another store. Fails like [`Log::append`] and [`Consumer::ack`]. Nothing takes effect then,
    /// unless the store [must be reopened](Error::must_reopen), which decides the outcome. A write
    /// that loses a race after its first append still uses up offsets, like an aborted transaction.
    ///
    /// Returns `Full` instead of waiting for room in a log that the write also acknowledges.
    pub fn commit(mut self) -> Result<Vec<u64>> {
        let core = Arc::clone(&self.store.engine.core);
        let logs = self.check()?;
        let rooms = logs.iter().map(|log| {
            let appends = self.appends.iter().filter(|it| it.log.is_same(log));
            let bytes = appends.map(|it| size_bound(&it.records)).sum();
            // The room may depend on this write's own acknowledgement.
            let may_wait = self.acks.iter().all(|(consumer, _)| !consumer.log.is_same(log));
            core.wait_for_room(&log.raw, &log.state, bytes, may_wait)
        });
        // Held until the markers are written, so that other writers wait for this one to end.
        let _rooms = rooms.collect::<Result<Vec<_>>>()?;
        let mut transactions: Vec<_> = logs.iter().map(Log::transaction).collect();
        let mut offsets = Vec::new();
        for Append { log, expected, records } in std::mem::take(&mut self.appends) {
            if let Some(index) = logs.iter().position(|it| it.is_same(&log)) {
                offsets.push(transactions[index].append_with_room(records, expected)?);
            }
        }
        logs.iter().try_for_each(Log::sync)?;
        // A power failure must not keep the output and lose the input that it acknowledges.
        self.acks.iter().try_for_each(|(consumer, _)| consumer.log.sync())?;
        let decisions: Vec<_> = transactions.iter().filter_map(Transaction::decision).collect();
        let decided =
            core.commit_state(|it| Ok([self.ack_changes(it)?, decisions.clone()].concat()));
        if let Err(error) = decided {
            if error.must_reopen() {
                transactions.into_iter().for_each(Transaction::leave_in_doubt);
            }
            return Err(error);
        }
        // Every marker precedes the first sync, which then covers them all.
        let ends: Vec<_> = transactions.into_iter().map(Transaction::mark_committed).collect();
        for (log, end) in logs.iter().zip(ends) {
            // The write is committed. Maintenance or recovery adds a marker that is missing.
            drop(end.map(|end| log.publish(end)));
            log.enforce_size();
        }
        Ok(offsets)
    }

    fn push<'a>(
        mut self,
        log: &Log,
        expected: Option<u64>,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Self {
        let records = records.into_iter().map(Record::into_owned).collect();
        self.appends.push(Append { log: log.clone(), expected, records });
        self
    }

    /// Returns the distinct logs. Fails for what is already known to be wrong, so that an aborted
    /// write does not use up offsets.
    fn check(&self) -> Result<Vec<Log>> {
        let engine = &self.store.engine;
        engine.check_open()?;
        let all = self.appends.iter().map(|it| &it.log).chain(self.acks.iter().map(|it| &it.0.log));
        if let Some(log) = all.into_iter().find(|log| !Arc::ptr_eq(&log.engine, engine)) {
            return Err(Error::invalid(format!("log `{}` belongs to another store", log.name())));
        }
        // Each log, and the number of records that the earlier appends add to it.
        let mut counts: Vec<(Log, u64)> = Vec::new();
        for Append { log, expected, records } in &self.appends {
            let index = counts.iter().position(|it| it.0.is_same(log)).unwrap_or_else(|| {
                counts.push((log.clone(), 0));
                counts.len() - 1
            });
            log.state.settle(&engine.core, &log.raw)?;
            check_end(&log.raw, log.name(), *expected, counts[index].1)?;
            check_records(&log.raw.config(), records)?;
            counts[index].1 += records.len() as u64;
        }
        let mut logs: Vec<_> = counts.into_iter().map(|(log, _)| log).collect();
        self.ack_changes(&engine.core.state.entries())?;
        // Writers that wait for room take it in the same order.
        logs.sort_by(|one, other| one.name().cmp(other.name()));
        Ok(logs)
    }

    fn ack_changes(&self, entries: &Entries) -> Result<Vec<Change>> {
        let mut acks: Vec<_> = self.acks.iter().collect();
        // The highest offset of a consumer comes last, and wins.
        acks.sort_by_key(|(_, ack)| ack.offset);
        acks.into_iter().map(|(consumer, ack)| consumer.first_ack(entries, ack)).collect()
    }
}
