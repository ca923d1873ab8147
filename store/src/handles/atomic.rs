//! Atomic writes across logs and consumer positions.
//!
//! Concurrent writes form a round, which one thread commits with one sync. The protocol is in
//! `docs/format/store-state.md`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::consumer::Consumer;
use super::log::Log;
use super::store::Store;
use crate::commit::queue::Work;
use crate::commit::write::{Append, Write};
use crate::log::OpenLog;
use crate::log::consumers::ack::Ack;
use crate::log::keys::condition::KeyCondition;
use crate::values::error::{Error, Result};
use crate::values::record::Record;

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
#[must_use = "nothing is written until this is committed"]
#[doc(alias = "WriteBatch")]
pub struct AtomicWrite {
    pub(crate) write: Write,
    /// The name of a log that belongs to another store.
    foreign: Option<String>,
    store: Store,
}

impl std::fmt::Debug for AtomicWrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AtomicWrite")
            .field("store", &self.store)
            .field("appends", &self.write.appends.len())
            .field("acks", &self.write.acks.len())
            .finish_non_exhaustive()
    }
}

impl Store {
    /// Begins an [`AtomicWrite`].
    pub fn atomic(&self) -> AtomicWrite {
        AtomicWrite { write: Write::default(), foreign: None, store: self.clone() }
    }
}

impl AtomicWrite {
    /// Adds one batch for `log`.
    pub fn append<'a>(self, log: &Log, records: impl IntoIterator<Item = Record<'a>>) -> Self {
        self.push(log, None, None, records)
    }

    /// Adds one batch that must start at `offset`. See [`Log::append_at`].
    pub fn append_at<'a>(
        self,
        log: &Log,
        offset: u64,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Self {
        self.push(log, Some(offset), None, records)
    }

    /// Adds one batch that requires `expected` to be the offset of the latest record with `key`.
    /// See [`Log::append_if_latest`]. Without records, it only adds the condition.
    ///
    /// The commit fails with `InvalidInput` if an earlier batch of this write has `key` for `log`.
    pub fn append_if_latest<'a>(
        self,
        log: &Log,
        key: impl AsRef<[u8]>,
        expected: Option<u64>,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Self {
        self.push(log, None, Some(KeyCondition::new(key.as_ref(), expected)), records)
    }

    /// Adds an acknowledgement of `offset` and all earlier records.
    ///
    /// The commit fails with `Conflict` if `offset` is already acknowledged, or if another worker
    /// has moved the consumer since this one read from it. Read its records again after that. A
    /// worker is one `Consumer` handle in one thread or tokio task.
    pub fn ack(self, consumer: &Consumer, offset: u64) -> Self {
        self.push_ack(consumer, consumer.subscription.new_ack(offset))
    }

    /// Like [`ack`](Self::ack) of the last offset, but fails exactly if one of `offsets` is already
    /// acknowledged. It does not matter where the records were read.
    pub fn ack_range(self, consumer: &Consumer, offsets: RangeInclusive<u64>) -> Self {
        self.push_ack(
            consumer,
            consumer.subscription.new_ack(*offsets.end()).starting_at(*offsets.start()),
        )
    }

    /// Commits the write, and returns the first offset of each append in the order of the calls.
    ///
    /// Takes one sync, which it shares with concurrent writers. A buffered store has no journal,
    /// and syncs each log. Readers see all of the write or none of it.
    ///
    /// A write that acknowledges jobs of a queue can requeue or forward them at the
    /// [size cap](crate::Config::max_bytes), because producers leave two segments of it free. Once
    /// those are used up, the slowest consumer's write may grow the log to four times the cap, if
    /// it adds no more jobs than it acknowledges. The same holds for full queues that forward to
    /// each other.
    ///
    /// A plain append never exceeds the cap, and can use the two segments only in the thread or
    /// task that read the job. After that, a blocking [`Log::append`] returns `Full` to the only
    /// worker, because its thread could not acknowledge while it waits.
    ///
    /// # Errors
    ///
    /// Returns `Conflict` if a log, key or consumer has moved, and `InvalidInput` if one belongs to
    /// another store. Fails like [`Log::append`] and [`Consumer::ack`]. Nothing takes effect then,
    /// unless the store [must be reopened](Error::must_reopen), which decides the outcome. Only a
    /// `Storage` error can use up offsets, like an aborted transaction.
    ///
    /// Returns `Full` instead of waiting for room in a log that the write also acknowledges.
    pub fn commit(self) -> Result<Vec<u64>> {
        self.check_store()?;
        self.store.engine.rounds.commit(&self.write.submit())
    }

    /// The async form of [`commit`](Self::commit). Holds no thread, and works on any runtime.
    ///
    /// It is queued like [`Log::append_async`]: dropping the future withdraws the write only while
    /// that waits for room. A plain append that is queued later can precede it.
    ///
    /// # Errors
    ///
    /// Fails like `commit`.
    pub async fn commit_async(self) -> Result<Vec<u64>> {
        self.check_store()?;
        let write = self.write.submit();
        let first = write.outputs().chain(write.inputs()).next();
        let Some(first) = first else { return Ok(Vec::new()) };
        let log = Log::new(Arc::clone(first), self.store.engine);
        log.submit(Work::Atomic(Arc::clone(&write))).await?;
        write.take_outcome()
    }

    fn push<'a>(
        mut self,
        log: &Log,
        expected: Option<u64>,
        latest: Option<KeyCondition>,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Self {
        let (log, records) = (self.target(log), records.into_iter().map(Record::into_owned));
        let latest = latest.map(Arc::new);
        self.write.appends.push(Append { log, expected, latest, records: records.collect() });
        self
    }

    fn push_ack(mut self, consumer: &Consumer, ack: Ack) -> Self {
        let log = self.target(&consumer.log);
        self.write.acks.push((log, ack));
        self
    }

    fn target(&mut self, log: &Log) -> Arc<OpenLog> {
        if !Arc::ptr_eq(&log.engine, &self.store.engine) {
            self.foreign.get_or_insert_with(|| log.name().to_owned());
        }
        Arc::clone(&log.open)
    }

    fn check_store(&self) -> Result<()> {
        match &self.foreign {
            Some(name) => Err(Error::invalid(format!("log `{name}` belongs to another store"))),
            None => self.store.engine.check_open(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;

    #[test]
    fn a_later_acknowledgement_does_not_vouch_for_a_queued_write() {
        for is_atomic in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let store = Store::open(dir.path()).unwrap();
            let jobs = store.log("jobs").unwrap();
            jobs.append(["a", "b"].map(Record::unkeyed)).unwrap();
            let [worker, rival] = [(); 2].map(|()| jobs.consumer("worker").unwrap());
            assert_eq!([&worker, &rival].map(|it| it.records().count()), [2, 2]);
            let queued = [store.atomic().ack(&worker, 1).write.submit()];
            worker.records().next().unwrap().unwrap();
            store.atomic().ack(&rival, 0).commit().unwrap();
            if is_atomic {
                store.atomic().ack(&worker, 0).commit().unwrap_err();
            } else {
                worker.ack(0).unwrap();
            }
            store.engine.rounds.commit_writes(&queued);
            assert_eq!(queued[0].take_outcome().unwrap_err().kind(), ErrorKind::Conflict);
            assert_eq!(worker.position(), 1);
        }
    }
}
