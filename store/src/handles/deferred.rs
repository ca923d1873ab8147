//! Async appends, and appends whose durability is awaited later.

use std::future::IntoFuture;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use alluvium_record_format::{BatchSettings, Offset};

use super::log::Log;
use crate::commit::queue::Work;
use crate::disk::partition::sync;
use crate::log::append::Condition;
use crate::values::encode::encode;
use crate::values::error::Result;
use crate::values::options::Durability;
use crate::values::record::Record;
use crate::values::units::{from_offset, to_offset};

/// `impl Future` would capture the iterator's type, and could not outlive borrowed records.
pub(crate) type Boxed<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

impl Log {
    /// Appends like [`append`](Self::append), without blocking. Works on any async runtime.
    ///
    /// The call encodes the records, and the first poll queues them. One thread writes the queue of
    /// the whole store in order, and its appends share one sync. Consecutive appends to one log
    /// can also share a batch.
    ///
    /// A queued append proceeds even if its future is dropped. The queue holds 8 MiB. Beyond that,
    /// futures wait in the order of their first poll, and dropping one withdraws its append. The
    /// same holds while a log waits at its [size cap](crate::Config::max_bytes), except that a
    /// task which moves a queue's job precedes the other tasks.
    ///
    /// # Errors
    ///
    /// Fails like `append`, except that a task which holds the job for which a full queue waits
    /// gets no `Full`, because it can still acknowledge. Bound that wait with a timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Log, Record, Result};
    ///
    /// async fn place(orders: &Log, id: &str) -> Result<u64> {
    ///     orders.append_async([Record::new(id, "placed")]).await
    /// }
    /// ```
    pub fn append_async<'a, I: IntoIterator<Item = Record<'a>>>(&self, records: I) -> Boxed<u64> {
        let (log, batch) = (self.clone(), self.encode(records));
        Box::pin(async move { Ok(log.submit(Work::Append(batch?)).await?.start) })
    }

    /// The async form of [`append_at`](Self::append_at). It is queued like
    /// [`append_async`](Self::append_async), so one task can pipeline consecutive offsets.
    ///
    /// # Errors
    ///
    /// Fails like `append_at`.
    pub fn append_at_async<'a, I: IntoIterator<Item = Record<'a>>>(
        &self,
        offset: u64,
        records: I,
    ) -> Boxed<u64> {
        let (log, batch) = (self.clone(), self.encode(records));
        Box::pin(async move { Ok(log.submit(Work::AppendAt(batch?, offset)).await?.start) })
    }

    /// Appends `records` without waiting for the disk. [`PendingAppend`] waits for that later.
    ///
    /// The records already survive a process crash. In a synced store, a background thread commits
    /// them at once, and a read waits for that.
    ///
    /// # Errors
    ///
    /// Fails like [`append`](Self::append).
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let events = Store::open(&dir)?.log("events")?;
    /// let first = events.append_deferred([Record::unkeyed("opened")])?;
    /// let second = events.append_deferred([Record::unkeyed("closed")])?;
    /// assert_eq!(second.wait()?, 1);
    /// assert!(first.is_durable());
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "pipeline", alias = "append_nowait")]
    pub fn append_deferred<'a>(
        &self,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<PendingAppend> {
        let (engine, settings) = (&self.engine, BatchSettings::new(Offset::new(0)));
        let is_synced = engine.disk.durability == Durability::Synced;
        if is_synced {
            engine.commits.start()?;
        }
        let write = |batch: &mut [u8], _| self.open.append(batch, Condition::Anywhere, true);
        let offsets =
            encode(&self.open.raw.config(), self.open.raw.now(), settings, records, write)?;
        if is_synced {
            self.open.visibility.reveal(offsets.end);
            engine.commits.request_commit(&self.open);
        } else {
            self.open.publish(offsets.end)?;
        }
        self.open.enforce_size();
        Ok(PendingAppend { log: self.clone(), offsets })
    }

    /// The async form of [`append_deferred`](Self::append_deferred). It is queued like
    /// [`append_async`](Self::append_async), and completes once the records have their offsets.
    ///
    /// # Errors
    ///
    /// Fails like [`append`](Self::append).
    pub fn append_deferred_async<'a, I: IntoIterator<Item = Record<'a>>>(
        &self,
        records: I,
    ) -> Boxed<PendingAppend> {
        let (log, batch) = (self.clone(), self.encode(records));
        Box::pin(async move {
            let offsets = log.submit(Work::AppendDeferred(batch?)).await?;
            log.open.visibility.reveal(offsets.end);
            Ok(PendingAppend { log, offsets })
        })
    }

    /// The async form of [`sync`](Self::sync). Also covers the appends that were queued before its
    /// first poll.
    ///
    /// # Errors
    ///
    /// Fails like `sync`.
    #[must_use = "futures do nothing unless polled"]
    pub fn sync_async(&self) -> Boxed<()> {
        let log = self.clone();
        Box::pin(async move { log.submit(Work::Sync(u64::MAX)).await.map(drop) })
    }

    pub(crate) fn encode<'a>(
        &self,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<Vec<u8>> {
        let settings = BatchSettings::new(Offset::new(0));
        encode(&self.open.raw.config(), self.open.raw.now(), settings, records, |batch, _| {
            Ok(batch.to_vec())
        })
    }

    pub(crate) async fn submit(&self, work: Work) -> Result<Range<u64>> {
        self.engine.commits.submit(Arc::clone(&self.open), work)?.await
    }
}

/// An append that is written but may not be on disk. See [`Log::append_deferred`].
///
/// [`wait`](Self::wait) or `.await` returns the offset of the first record once the records are on
/// disk, also in a buffered store. That covers all earlier appends to the same log. Dropping it
/// does not undo the append.
#[derive(Clone, Debug)]
#[must_use = "the records may not be on disk until this is awaited"]
pub struct PendingAppend {
    log: Log,
    offsets: Range<u64>,
}

impl PendingAppend {
    /// Returns the offset of the first record. After a power failure, the offset of an append that
    /// was not yet durable is used again.
    #[must_use]
    pub const fn offset(&self) -> u64 {
        self.offsets.start
    }

    /// Returns whether the records are on disk.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        from_offset(self.log.open.raw.durable_offset()) >= self.offsets.end
    }

    /// Blocks until the records are on disk, and returns the offset of the first.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::sync`].
    pub fn wait(&self) -> Result<u64> {
        sync(&self.log.open.raw, to_offset(self.offsets.end)).map(|()| self.offset())
    }
}

impl IntoFuture for PendingAppend {
    type Output = Result<u64>;
    type IntoFuture = Boxed<u64>;

    fn into_future(self) -> Boxed<u64> {
        Box::pin(async move {
            let is_visible = from_offset(self.log.open.raw.high_watermark()) >= self.offsets.end;
            if !(is_visible && self.is_durable()) {
                match self.log.submit(Work::Sync(self.offsets.end)).await {
                    // Closing the store has committed them.
                    Err(_) if self.is_durable() => {}
                    synced => synced.map(drop)?,
                }
            }
            Ok(self.offset())
        })
    }
}
