//! The handle of a named consumer.

use std::sync::Arc;

use super::deferred::Boxed;
use super::log::Log;
use super::read::Records;
use super::tail::Tail;
use crate::commit::queue::Work;
use crate::log::consumers::{Subscription, consumers};
use crate::values::error::Result;

/// A named reader of one log, whose position survives a restart.
///
/// Reading does not move the position; [`ack`](Self::ack) does. A record that was read but not
/// acknowledged is delivered again. For exactly-once processing, acknowledge it in an
/// [`AtomicWrite`](crate::AtomicWrite). All handles with one name share one position.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let jobs = Store::open(&dir)?.log("jobs")?;
/// jobs.append([Record::unkeyed("resize"), Record::unkeyed("upload")])?;
/// let worker = jobs.consumer("worker")?;
/// let job = worker.records().next().unwrap()?;
/// worker.ack(job.offset)?;
/// assert_eq!((worker.position(), worker.lag()), (1, 1));
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "subscription", alias = "cursor", alias = "group")]
pub struct Consumer {
    pub(super) subscription: Subscription,
    pub(super) log: Log,
}

impl Log {
    /// Opens a consumer, or durably creates it at the start offset.
    ///
    /// A [queue](crate::Config::queue) keeps every record that the consumer has not acknowledged,
    /// until it is [deleted](Self::delete_consumer).
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` unless `name` has 1 to 249 bytes, and `Corrupt` after
    /// [a loss](crate::Store::accept_lost_state). Fails like [`append`](Self::append).
    pub fn consumer(&self, name: &str) -> Result<Consumer> {
        Ok(Consumer { subscription: self.open.subscribe(name)?, log: self.clone() })
    }

    /// Returns the names and positions of the log's consumers, sorted by name.
    #[must_use]
    pub fn consumers(&self) -> Vec<(String, u64)> {
        self.open.visibility.await_atomic_write();
        let start = self.start_offset();
        consumers(&self.engine.disk.state.entries(), self.name(), start)
    }

    /// Durably deletes a consumer, so that a queue no longer keeps records for it.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if the consumer does not exist. Fails like [`append`](Self::append).
    pub fn delete_consumer(&self, name: &str) -> Result<()> {
        self.open.delete_consumer(name)
    }
}

impl Consumer {
    /// Returns the offset at which reading resumes: the one after the last acknowledged record.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.subscription.position()
    }

    /// Returns the number of offsets from the next unacknowledged record to the readable end.
    ///
    /// It is 0 once every record is acknowledged. Transactions and compaction leave gaps, which
    /// make it exceed the number of records. Reads one batch.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.subscription.lag()
    }

    /// Iterates over the unacknowledged records that are committed now. See [`Log::records`].
    ///
    /// Returns `OutOfRange` if some of them were deleted. [Seek](Self::seek) to the start offset to
    /// accept that. Compaction keeps up to 256 MiB of expired tombstones for the consumer.
    pub fn records(&self) -> Records {
        Records::new(self.subscription.cursor(), Some(&self.log))
    }

    /// Like [`records`](Self::records), but blocks for new records. See [`Log::tail`].
    pub fn tail(&self) -> Tail {
        Tail { cursor: self.subscription.follow(), store: Some(Arc::clone(&self.log.engine)) }
    }

    /// Acknowledges the record at `offset` and all earlier ones, with the store's
    /// [`Durability`](crate::Durability). Never moves the position backwards.
    ///
    /// Concurrent acknowledgements and appends share one sync.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` if `offset` is not readable yet. After a truncation, the same holds for
    /// the offsets from there on until this handle or a clone has read them again. Returns `Closed`
    /// if the consumer or its log was deleted. Fails like [`Log::append`].
    #[doc(alias = "commit")]
    pub fn ack(&self, offset: u64) -> Result<()> {
        self.log.open.write_ack(&self.subscription.new_ack(offset))?;
        self.log.engine.disk.publish_state()
    }

    /// The async form of [`ack`](Self::ack). It is queued like [`Log::append_async`].
    ///
    /// # Errors
    ///
    /// Fails like `ack`.
    #[must_use = "futures do nothing unless polled"]
    pub fn ack_async(&self, offset: u64) -> Boxed<()> {
        let (log, ack) = (self.log.clone(), self.subscription.new_ack(offset));
        Box::pin(async move { log.submit(Work::Ack(ack.submit())).await.map(drop) })
    }

    /// Durably sets the position, to read records again or to skip them.
    ///
    /// After a restore or another program's compaction, any missing offset can have held a
    /// tombstone. A seek into that range reads the rest of it, and fails at the first gap.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` unless `offset` is between the start offset and the readable end, or if
    /// compaction has removed a later tombstone. The start offset is always valid.
    /// Fails like [`ack`](Self::ack).
    pub fn seek(&self, offset: u64) -> Result<()> {
        self.subscription.seek(offset)
    }
}
