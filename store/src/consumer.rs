//! Named consumers and their durable positions.

use std::sync::Arc;

use alluvium_log_manager::Log as RawLog;

use crate::commit_queue::Work;
use crate::deferred::Boxed;
use crate::error::{Error, ErrorKind, Result};
use crate::log::{Log, LogState};
use crate::maintenance::Core;
use crate::read::Records;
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
}

/// An acknowledgement, and the truncation epoch in which its record was read.
#[derive(Debug)]
pub(crate) struct Ack {
    key: String,
    pub(crate) offset: u64,
    epoch: u64,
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
        let consumer =
            Consumer { log: self.clone(), key: key::consumer(self.name(), name), delivered };
        self.change_consumers(|entries| {
            entries.check_complete()?;
            let start = || set(consumer.key.clone(), self.start_offset());
            Ok(entries.get(&consumer.key).is_none().then(start).into_iter().collect())
        })?;
        Ok(consumer)
    }

    /// Returns the names and positions of the log's consumers, sorted by name.
    #[must_use]
    pub fn consumers(&self) -> Vec<(String, u64)> {
        consumers(&self.engine.core.state.entries(), self.name())
    }

    /// Durably deletes a consumer, so that a queue no longer keeps records for it.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if the consumer does not exist. Fails like [`append`](Self::append).
    pub fn delete_consumer(&self, name: &str) -> Result<()> {
        let key = key::consumer(self.name(), name);
        self.change_consumers(|entries| {
            entries.get(&key).ok_or_else(|| unknown(&key, ErrorKind::InvalidInput))?;
            Ok(vec![(key.clone(), None)])
        })
    }

    /// Commits a change that a concurrent trim or truncation must not miss.
    fn change_consumers(&self, decide: impl Fn(&Entries) -> Result<Vec<Change>>) -> Result<()> {
        let (core, mut trimming) = (&self.engine.core, self.state.trimming.lock());
        *trimming = None;
        self.state.settle(core, &self.raw)?;
        core.commit_state(|entries| {
            self.raw.check_open().map_or_else(|it| Err(it.into()), |()| decide(entries))
        })
    }
}

impl Consumer {
    /// Returns the offset at which reading resumes: the one after the last acknowledged record.
    #[must_use]
    pub fn position(&self) -> u64 {
        let stored = self.log.engine.core.state.entries().number(&self.key);
        stored.unwrap_or_else(|| self.log.start_offset())
    }

    /// Returns the number of offsets from the next unacknowledged record to the readable end.
    ///
    /// It is 0 once every record is acknowledged. Transactions and compaction leave gaps, which
    /// make it exceed the number of records. Reads one batch.
    #[must_use]
    pub fn lag(&self) -> u64 {
        let (position, end) = (self.position(), self.log.readable_end_offset());
        let next = self.log.records(position..end).next();
        let position = || position.max(self.log.start_offset());
        next.map_or(0, |next| end.saturating_sub(next.map_or_else(|_| position(), |it| it.offset)))
    }

    /// Iterates over the unacknowledged records that are committed now. See [`Log::records`].
    ///
    /// Returns `OutOfRange` if some of them were deleted. [Seek](Self::seek) to the start offset to
    /// accept that.
    pub fn records(&self) -> Records {
        let mut records = self.log.records(self.position()..);
        records.cursor.delivered = Some(Arc::clone(&self.delivered));
        records
    }

    /// Like [`records`](Self::records), but blocks for new records. See [`Log::tail`].
    pub fn tail(&self) -> Tail {
        let mut tail = self.log.tail(self.position());
        tail.cursor.delivered = Some(Arc::clone(&self.delivered));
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
        Box::pin(async move { log.submit(Work::Ack(ack)).await.map(drop) })
    }

    /// Durably sets the position, to read records again or to skip them.
    ///
    /// # Errors
    ///
    /// Returns `OutOfRange` unless `offset` is between the start offset and the readable end.
    /// Fails like [`ack`](Self::ack).
    pub fn seek(&self, offset: u64) -> Result<()> {
        self.log.change_consumers(|entries| {
            entries.get(&self.key).ok_or_else(|| unknown(&self.key, ErrorKind::Closed))?;
            let range = self.log.start_offset()..=self.log.readable_end_offset();
            if !range.contains(&offset) {
                let message = format!("offset {offset} is out of range ({range:?})");
                return Err(Error::new(ErrorKind::OutOfRange, message));
            }
            Ok(vec![set(self.key.clone(), offset)])
        })
    }

    pub(crate) fn new_ack(&self, offset: u64) -> Ack {
        Ack { key: self.key.clone(), offset, epoch: self.delivered.epoch_of(offset) }
    }

    /// Returns the change that applies `ack`, or `Conflict` if its offset is acknowledged.
    pub(crate) fn first_ack(&self, entries: &Entries, ack: &Ack) -> Result<Change> {
        let offset = ack.offset;
        ack.change(entries, &self.log.raw, &self.log.state)?.ok_or_else(|| {
            let position = entries.number(&self.key).unwrap_or(0);
            let (name, log) = (name_in(&self.key), self.log.name());
            let message = format!(
                "consumer `{name}` of log `{log}` is at {position}, and has already acknowledged \
                 offset {offset}"
            );
            Error::conflict(message, position)
        })
    }
}

impl Core {
    /// Writes an acknowledgement to the page cache.
    pub(crate) fn write_ack(&self, log: &RawLog, state: &LogState, ack: &Ack) -> Result<()> {
        self.write_state(|entries| Ok(ack.change(entries, log, state)?.into_iter().collect()))
    }
}

impl Ack {
    /// Returns the change that moves the position, unless that is done.
    fn change(&self, entries: &Entries, log: &RawLog, state: &LogState) -> Result<Option<Change>> {
        let (key, offset) = (&self.key, self.offset);
        // The name and keys of a deleted log may belong to a new one.
        log.check_open()?;
        entries.get(key).ok_or_else(|| unknown(key, ErrorKind::Closed))?;
        if entries.number(key).is_some_and(|position| offset < position) {
            return Ok(None);
        }
        let end = from_offset(log.last_stable_offset());
        let reason = match state.history.lowest_since(self.epoch) {
            _ if offset >= end => format!("the log is readable below {end}"),
            Some(lowest) if lowest <= offset => {
                format!("the log was truncated at {lowest}; read the consumer's records again")
            }
            _ => return Ok(Some(set(key.clone(), offset + 1))),
        };
        let message = format!("cannot acknowledge offset {offset}: {reason}");
        Err(Error::new(ErrorKind::OutOfRange, message))
    }
}

/// Returns the names and positions of a log's consumers.
pub(crate) fn consumers(entries: &Entries, log: &str) -> Vec<(String, u64)> {
    entries.offsets(key::consumer(log, "")).map(|(key, it)| (name_in(key).to_owned(), it)).collect()
}

fn name_in(key: &str) -> &str {
    key.splitn(3, '/').last().unwrap_or(key)
}

fn unknown(key: &str, kind: ErrorKind) -> Error {
    let log = key.split('/').next().unwrap_or(key);
    Error::new(kind, format!("log `{log}` has no consumer `{}`", name_in(key)))
}
