//! Named consumers and their durable positions.

mod ack;
mod callers;
mod delivery;
mod workers;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) use self::ack::Ack;
pub(crate) use self::callers::{Callers, Role};
pub(crate) use self::delivery::Delivery;
use self::workers::Workers;
pub(crate) use self::workers::{Advances, Caller};
use crate::commit_queue::Work;
use crate::cursor::{Cursor, Source};
use crate::deferred::Boxed;
use crate::error::{Error, ErrorKind, Result};
use crate::log::{Log, start_offset};
use crate::read::Records;
use crate::record_gaps::skip;
use crate::state_log::{Change, Entries, key, set};
use crate::tail::Tail;
use crate::truncate::Delivered;
use crate::units::from_offset;

const MAX_NAME_BYTES: usize = 249;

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
    pub(crate) log: Log,
    key: String,
    delivered: Arc<Delivered>,
    workers: Workers,
    callers: Arc<Callers>,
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
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            let message = format!("a consumer name has {} bytes; use 1 to 249", name.len());
            return Err(Error::invalid(message));
        }
        let delivered = Arc::new(Delivered::new(Arc::clone(&self.state)));
        let key = key::consumer(self.name(), name);
        self.change_consumers(false, |entries| {
            entries.check_complete()?;
            let start = || set(key.clone(), self.start_offset());
            Ok(entries.get(&key).is_none().then(start).into_iter().collect())
        })?;
        let callers = Arc::clone(self.state.callers.lock().entry(key.clone()).or_default());
        Ok(Consumer { log: self.clone(), key, delivered, workers: Workers::default(), callers })
    }

    /// Returns the names and positions of the log's consumers, sorted by name.
    #[must_use]
    pub fn consumers(&self) -> Vec<(String, u64)> {
        self.state.visibility.await_atomic_write();
        let start = self.start_offset();
        consumers(&self.engine.core.state.entries(), self.name(), start)
    }

    /// Durably deletes a consumer, so that a queue no longer keeps records for it.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if the consumer does not exist. Fails like [`append`](Self::append).
    pub fn delete_consumer(&self, name: &str) -> Result<()> {
        let key = key::consumer(self.name(), name);
        self.change_consumers(true, |entries| {
            entries.get(&key).ok_or_else(|| unknown(&key, ErrorKind::InvalidInput))?;
            Ok(vec![(key.clone(), None)])
        })?;
        self.state.callers.lock().remove(&key);
        Ok(())
    }

    /// Commits a change that a concurrent trim or truncation must not miss.
    fn change_consumers(
        &self,
        is_deletion: bool,
        decide: impl Fn(&Entries) -> Result<Vec<Change>>,
    ) -> Result<()> {
        let (core, mut trimming) = (&self.engine.core, self.state.trimming.lock());
        *trimming = None;
        self.state.settle(core, &self.raw)?;
        self.state.gaps_noted.store(0, Ordering::Relaxed);
        if is_deletion {
            core.store_queue_start(&self.state)?;
        }
        self.state.visibility.await_atomic_write();
        let _positions = self.state.positions.lock();
        core.commit_state(|entries| {
            self.raw.check_open().map_or_else(|it| Err(it.into()), |()| decide(entries))
        })?;
        core.acknowledged(&self.raw, &self.state);
        Ok(())
    }
}

impl Consumer {
    /// Returns the offset at which reading resumes: the one after the last acknowledged record.
    #[must_use]
    pub fn position(&self) -> u64 {
        let (_, position) = self.positions();
        self.workers.swap_asked(Some(position));
        self.callers.reads.swap_asked(Some(position));
        position
    }

    /// Returns the number of offsets from the next unacknowledged record to the readable end.
    ///
    /// It is 0 once every record is acknowledged. Transactions and compaction leave gaps, which
    /// make it exceed the number of records. Reads one batch.
    #[must_use]
    pub fn lag(&self) -> u64 {
        let (position, (end, _)) = (self.positions().1, self.log.readable_below(None, None));
        lag(Source::Open(self.log.clone()), position, self.log.start_offset()..end)
    }

    /// Iterates over the unacknowledged records that are committed now. See [`Log::records`].
    ///
    /// Returns `OutOfRange` if some of them were deleted. [Seek](Self::seek) to the start offset to
    /// accept that.
    pub fn records(&self) -> Records {
        loop {
            let (stored, position) = self.positions();
            let mut records = self.log.records(position..);
            // The position and the end must be those of one instant.
            if self.positions().0 == stored {
                records.cursor.delivered = Some(Delivery::new(self, stored));
                return records;
            }
        }
    }

    /// Like [`records`](Self::records), but blocks for new records. See [`Log::tail`].
    pub fn tail(&self) -> Tail {
        let (stored, position) = self.positions();
        let mut tail = self.log.tail(position);
        tail.cursor.delivered = Some(Delivery::new(self, stored));
        tail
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
        self.log.engine.core.write_ack(&self.log.raw, &self.log.state, &self.new_ack(offset))?;
        self.log.engine.core.publish_state()
    }

    /// The async form of [`ack`](Self::ack). It is queued like [`Log::append_async`].
    ///
    /// # Errors
    ///
    /// Fails like `ack`.
    #[must_use = "futures do nothing unless polled"]
    pub fn ack_async(&self, offset: u64) -> Boxed<()> {
        let (log, ack) = (self.log.clone(), self.new_ack(offset));
        Box::pin(async move { log.submit(Work::Ack(ack.submit())).await.map(drop) })
    }

    /// Durably sets the position, to read records again or to skip them.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` unless `offset` is between the start offset and the readable end.
    /// Fails like [`ack`](Self::ack).
    pub fn seek(&self, offset: u64) -> Result<()> {
        self.log.change_consumers(false, |entries| {
            entries.get(&self.key).ok_or_else(|| unknown(&self.key, ErrorKind::Closed))?;
            let range = self.log.start_offset()..=from_offset(self.log.raw.last_stable_offset());
            if !range.contains(&offset) {
                let message = format!("offset {offset} is out of range ({range:?})");
                return Err(Error::new(ErrorKind::OutOfRange, message));
            }
            Ok(vec![set(self.key.clone(), offset)])
        })?;
        self.note_seek(offset);
        Ok(())
    }

    pub(crate) fn note_seek(&self, offset: u64) {
        self.workers.seek(offset);
        self.callers.reads.seek(offset);
    }

    /// Returns the stored position, and the position after any deleted offsets without a record.
    fn positions(&self) -> (u64, u64) {
        self.log.state.visibility.await_atomic_write();
        let entries = self.log.engine.core.state.entries();
        let start = start_offset(&self.log.raw);
        let stored = entries.number(&self.key).unwrap_or(start);
        let position = skip(&entries, self.log.name(), stored, start);
        drop(entries);
        if position != stored {
            self.log.state.visibility.await_trim();
        }
        (stored, position)
    }
}

/// Returns the lowest offset that a consumer of the log may still need.
pub(crate) fn slowest(entries: &Entries, log: &str) -> Option<u64> {
    let stored = entries.offsets(key::consumer(log, "")).map(|it| it.1).min()?;
    Some(skip(entries, log, stored, u64::MAX))
}

/// Returns the number of offsets from the first record at or after `position` to the end of `log`.
pub(crate) fn lag(source: Source, position: u64, log: Range<u64>) -> u64 {
    let next = Cursor::new(source, Some(position), Some(log.end)).next();
    next.map_or(0, |it| log.end.saturating_sub(it.map_or(position.max(log.start), |it| it.offset)))
}

/// Returns the names and positions of a log's consumers.
pub(crate) fn consumers(entries: &Entries, log: &str, start: u64) -> Vec<(String, u64)> {
    let stored = entries.offsets(key::consumer(log, ""));
    stored.map(|(key, it)| (name_in(key).to_owned(), skip(entries, log, it, start))).collect()
}

fn name_in(key: &str) -> &str {
    key.splitn(3, '/').last().unwrap_or(key)
}

fn unknown(key: &str, kind: ErrorKind) -> Error {
    let log = key.split('/').next().unwrap_or(key);
    Error::new(kind, format!("log `{log}` has no consumer `{}`", name_in(key)))
}
