//! The log handle: appends, syncs and offsets.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use alluvium_log_manager::{Appended, LeaderRequest, Log as RawLog, LogError, OffsetQuery};
use alluvium_record_format::{BatchSettings, Offset};
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, RwLock};

use crate::backup::LogCopy;
use crate::consumer::Callers;
use crate::drop_oldest::FULL_DISK_RETRIES;
use crate::encode::encode;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::idle::Activity;
use crate::keys::{KeyCondition, KeyIndexes};
use crate::limits::Limits;
use crate::maintenance::Core;
use crate::options::Durability;
use crate::producers::{ProducerPool, TRANSACTION_VERSION, request};
use crate::read::committed;
use crate::record::Record;
use crate::room::Usage;
use crate::state_log::key;
use crate::truncate::{History, Truncation};
use crate::units::{from_offset, signed, to_offset, to_timestamp};
use crate::visibility::Visibility;

/// An ordered, append-only sequence of records.
///
/// Clones are cheap and share the log. Any number of threads can append and read concurrently.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let orders = Store::open(&dir)?.log("orders")?;
/// let offset = orders.append([Record::new("order-1", "placed")])?;
/// assert_eq!(orders.get(offset)?.unwrap().value_str(), Some("placed"));
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone)]
#[doc(alias = "topic", alias = "partition")]
pub struct Log {
    pub(crate) raw: RawLog,
    pub(crate) state: Arc<LogState>,
    pub(crate) engine: Arc<Engine>,
}

/// The state that the handles of one log share.
///
/// Locks are taken in this order: the deletion lock, `trimming`, `gate`, the key conditions,
/// `positions`, those of `visibility`, the reserve, `producers`.
#[derive(Debug, Default)]
pub(crate) struct LogState {
    name: String,
    /// Held while the start offset rises or a consumer moves back. Holds a queue's slowest position
    /// if a record is known to follow it.
    pub(crate) trimming: Mutex<Option<u64>>,
    /// Shared by writes. Exclusive for a conditional or atomic write, and for a truncation, which
    /// it holds.
    pub(crate) gate: RwLock<Option<Truncation>>,
    pub(crate) history: History,
    pub(crate) keys: KeyIndexes,
    pub(crate) activity: Activity,
    /// The end offset after recovery.
    pub(crate) end_at_open: u64,
    /// Held while a consumer's position changes, which for an atomic write includes the sync.
    pub(crate) positions: Mutex<()>,
    /// The callers of each consumer that was opened, by its key.
    pub(crate) callers: Mutex<BTreeMap<String, Arc<Callers>>>,
    pub(crate) visibility: Visibility,
    pub(crate) usage: Arc<Usage>,
    /// The running backup's copy of this log.
    pub(crate) backup: Mutex<Weak<LogCopy>>,
    /// The offset up to which the gaps that retention can expose are stored.
    pub(crate) gaps_noted: AtomicU64,
    pub(crate) producers: Mutex<ProducerPool>,
    /// The bytes that can be appended before the size limit needs checking.
    unchecked_bytes: AtomicI64,
    /// Held while the size limit is checked.
    checking: Mutex<()>,
    /// Whether the commit thread has yet to start a background commit.
    pub(crate) is_commit_queued: AtomicBool,
}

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

impl LogState {
    /// Completes what a crash interrupted, then syncs the log and makes all of it readable. After
    /// a shortage, the rest is left for the next call or the maintenance thread.
    pub(crate) fn recover(core: &Core, log: &RawLog, name: &str) -> Result<Self> {
        let usage = Arc::new(Usage::new(&core.queue));
        let end_at_open = from_offset(log.log_end_offset());
        let state = Self { name: name.to_owned(), usage, end_at_open, ..Self::default() };
        let entries = core.state.entries();
        state.usage.set_limits(Limits::read(&entries, name));
        let truncation = Truncation::recover(&entries, log, name);
        drop(entries);
        if truncation.is_some() {
            state.history.begin(u64::MAX);
            *state.gate.write() = truncation;
            state.settle(core, log).or_else(Error::unless_shortage)?;
        }
        let mut producers = state.producers.lock();
        producers.adopt_open(log, &core.state, name)?;
        if producers.has_abandoned() && !state.history.is_truncating() {
            let prepared = log.prepare_commit().map_err(Error::from);
            prepared.and_then(|()| producers.end_abandoned(log)).or_else(Error::unless_shortage)?;
        }
        let is_decided = !producers.has_abandoned();
        drop(producers);
        sync(log, log.log_end_offset())?;
        log.track_start();
        if is_decided {
            // A decision that remains is below the end offset, and matches no later transaction.
            drop(core.state.write(&|entries| Ok(entries.removal(key::decision(name, "")))));
        }
        state.resume_indexing(log);
        Ok(state)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn partition(&self) -> TopicPartition {
        TopicPartition::new(&self.name, 0)
    }

    /// Makes the next append check the size limit.
    pub(crate) fn config_changed(&self) {
        self.unchecked_bytes.store(0, Ordering::Relaxed);
    }

    /// Writes the missing markers. The next read or maintenance pass publishes them.
    #[inline]
    pub(crate) fn end_abandoned(&self, log: &RawLog) -> Result<()> {
        let mut producers = self.producers.lock();
        if producers.has_abandoned() {
            producers.end_abandoned(log)?;
            self.visibility.reveal(from_offset(log.log_end_offset()));
        }
        Ok(())
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        self.unchecked_bytes.fetch_sub(signed(bytes), Ordering::Relaxed);
    }

    /// Fails unless `end` plus `earlier` records is the expected offset, if there is one.
    #[inline]
    pub(crate) fn check_end(
        &self,
        log: &RawLog,
        expected: Option<u64>,
        end: u64,
        earlier: u64,
    ) -> Result<()> {
        let Some(expected) = expected.filter(|it| *it != end + earlier) else { return Ok(()) };
        log.check_open()?;
        let message = format!("log `{}` ends at offset {end}, not at {expected}", self.name);
        Err(Error::conflict(message, self.visibility.reveal(end)))
    }

    /// Writes a batch to the page cache and returns its offsets. The caller has room for it.
    pub(crate) fn write(
        &self,
        core: &Core,
        log: &RawLog,
        batch: &mut [u8],
        condition: Condition<'_>,
    ) -> Result<Range<u64>> {
        for _ in 0..FULL_DISK_RETRIES {
            match self.write_once(core, log, batch, condition) {
                Err(error) if core.free_disk(log, self, &error, batch.len()) => {}
                written => return written,
            }
        }
        self.write_once(core, log, batch, condition)
    }

    fn write_once(
        &self,
        core: &Core,
        log: &RawLog,
        batch: &mut [u8],
        condition: Condition<'_>,
    ) -> Result<Range<u64>> {
        let expected = if let Condition::At(offset) = condition { Some(offset) } else { None };
        let _gate = loop {
            self.settle(core, log)?;
            let gate = match condition {
                Condition::Anywhere | Condition::Marker => (Some(self.gate.read()), None),
                _ => (None, Some(self.gate.write())),
            };
            if !self.history.is_truncating() {
                break gate;
            }
        };
        let mut no_trim = None;
        if let Condition::Latest(condition) = condition {
            no_trim = Some(self.keys.conditions.lock());
            core.write_markers(log, self)?;
            condition.check(core, log, self)?;
        }
        let _writing = core.reserve.admit_append();
        self.end_abandoned(log)?;
        self.check_end(log, expected, from_offset(log.log_end_offset()), 0)?;
        let request = match condition {
            Condition::Marker => request(log).coordinator(TRANSACTION_VERSION),
            _ => request(log),
        };
        let appended = append_batch(log, batch, request)?;
        self.count_written(batch.len());
        let end = (appended.last_offset)
            .map_or_else(|| from_offset(log.log_end_offset()), |last| from_offset(last) + 1);
        if let Some(last_write) = &mut no_trim {
            **last_write = end;
        }
        Ok(appended.first_offset.map_or(end, from_offset)..end)
    }

    /// Applies the size limit if enough has been appended since the last check.
    pub(crate) fn enforce_size(&self, core: &Core, log: &RawLog) {
        let unchecked = &self.unchecked_bytes;
        if unchecked.load(Ordering::Relaxed) > 0 {
            return;
        }
        // Other writers wait here, because they would outrun the deletion.
        let _checking = self.checking.lock();
        let before = unchecked.load(Ordering::Relaxed);
        if before <= 0 {
            let room = core.enforce_size(log, self);
            let room = signed(room.min(core.roll_early(log, self)));
            // Keep what was appended concurrently.
            let add = |now: i64| (now <= before).then(|| room.saturating_add(now - before));
            let _ = unchecked.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        }
    }
}

impl Log {
    /// Appends `records` as one atomic batch, and returns the offset of the first.
    ///
    /// The records get consecutive offsets. By default the call blocks until they are on disk; see
    /// [`Durability`]. Without records, it returns the end offset.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` and writes nothing if the batch is too large, a timestamp is out of
    /// range, or a record for a compacted log has no key. A [shortage](Error::shortage) also writes
    /// nothing. If the store [must be reopened](Error::must_reopen), the batch is either complete
    /// or absent. A log at its [size cap](crate::Config::max_bytes) waits, or returns `Full`.
    pub fn append<'a>(&self, records: impl IntoIterator<Item = Record<'a>>) -> Result<u64> {
        self.append_if(Condition::Anywhere, records)
    }

    /// Appends like [`append`](Self::append), but only if the log ends at `offset`.
    ///
    /// Of concurrent calls with the same `offset`, one succeeds. The check does not wait for a
    /// sync, so conditional appends share syncs like any others.
    ///
    /// # Errors
    ///
    /// Returns `Conflict` and writes nothing if the [end offset](Self::end_offset) differs; see
    /// [`Error::actual_offset`]. Otherwise fails like `append`.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let cart = Store::open(&dir)?.log("cart-7")?;
    /// cart.append_at(0, [Record::unkeyed("created")])?;
    /// let conflict = cart.append_at(0, [Record::unkeyed("created")]).unwrap_err();
    /// assert_eq!(conflict.actual_offset(), Some(1));
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "append_if", alias = "expected_version", alias = "compare_and_append")]
    pub fn append_at<'a>(
        &self,
        offset: u64,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<u64> {
        self.append_if(Condition::At(offset), records)
    }

    #[inline]
    pub(crate) fn append_if<'a>(
        &self,
        condition: Condition<'_>,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<u64> {
        let write = |batch: &mut [u8], _| self.write(batch, condition, true);
        let offsets =
            encode(&self.raw.config(), BatchSettings::new(Offset::new(0)), records, write)?;
        self.publish(offsets.end)?;
        self.enforce_size();
        Ok(offsets.start)
    }

    /// Blocks until all appended records are on disk.
    ///
    /// # Errors
    ///
    /// Returns `Storage` if the sync fails. The store must then be reopened, unless the cause is a
    /// [shortage](Error::shortage).
    #[doc(alias = "flush", alias = "fsync")]
    pub fn sync(&self) -> Result<()> {
        self.raw.check_open()?;
        sync(&self.raw, self.raw.log_end_offset())
    }

    /// Returns the name of the log.
    #[must_use]
    pub fn name(&self) -> &str {
        self.state.name()
    }

    /// Returns the first offset that retention or a trim has not deleted.
    #[must_use]
    pub fn start_offset(&self) -> u64 {
        let start = start_offset(&self.raw);
        self.state.visibility.await_trim();
        start
    }

    /// Returns the offset that the next appended record will get.
    ///
    /// Later reads include every record below it, unless a [`Transaction`](crate::Transaction) is
    /// open. It can be ahead of the [`readable_end_offset`](Self::readable_end_offset).
    #[must_use]
    pub fn end_offset(&self) -> u64 {
        let visibility = &self.state.visibility;
        visibility.await_atomic_write();
        visibility.reveal(visibility.end(&self.raw))
    }

    /// Returns the size of the records in the local segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.raw.size_bytes()
    }

    /// Returns the offset of the first committed record with a timestamp at or after `time`.
    ///
    /// Without one, returns the end offset, or an earlier one if an uncommitted record may match.
    ///
    /// # Errors
    ///
    /// Fails if the log is closed or cannot be read.
    #[doc(alias = "seek", alias = "offsetsForTimes")]
    pub fn offset_at(&self, time: SystemTime) -> Result<u64> {
        self.state.visibility.await_atomic_write();
        // Read the bounds first, so that a concurrent append or commit is not skipped.
        let (stable, end) = (self.raw.last_stable_offset(), self.raw.log_end_offset());
        let time = to_timestamp(time).unwrap_or_default();
        if let Some(record) = self.open_reader(committed(&..).since(time)).into_iter().next() {
            return Ok(from_offset(record?.offset));
        }
        // This lookup also matches transaction markers and aborted records.
        let found = self.raw.offset_for(OffsetQuery::AtOrAfter(time))?;
        Ok(from_offset(found.map_or(end, |found| found.offset.max(stable))))
    }

    /// Returns the underlying log, for zero-copy reads, other isolation levels and statistics.
    ///
    /// Batches appended through it become readable after the next [`sync`](Self::sync). Do not
    /// close or truncate it: that bypasses the store's cleaner and transaction state.
    #[must_use]
    pub const fn raw(&self) -> &RawLog {
        &self.raw
    }

    /// Writes a batch to the page cache and returns its offsets.
    #[inline]
    pub(crate) fn write(
        &self,
        batch: &mut [u8],
        condition: Condition<'_>,
        may_wait: bool,
    ) -> Result<Range<u64>> {
        let core = &self.engine.core;
        let _room = core.wait_for_room(&self.raw, &self.state, batch.len(), may_wait)?;
        self.state.write(core, &self.raw, batch, condition)
    }

    /// Makes the records below `end` as durable as configured, and then visible to readers.
    pub(crate) fn publish(&self, end: u64) -> Result<()> {
        publish(&self.raw, self.engine.core.durability, to_offset(end))
    }

    pub(crate) fn enforce_size(&self) {
        self.state.enforce_size(&self.engine.core, &self.raw);
    }
}

/// Appends a batch. A failure that leaves its outcome unknown requires a reopen.
#[inline]
pub(crate) fn append_batch(
    log: &RawLog,
    batch: &mut [u8],
    request: LeaderRequest,
) -> Result<Appended> {
    let appended = log.append_as_leader(batch, request);
    appended.map_err(|error| Error::from(error).needing_reopen(log.needs_recovery()))
}

/// See [`Log::start_offset`].
pub(crate) fn start_offset(log: &RawLog) -> u64 {
    let lost = log.missing_start().map(|missing| missing.offsets.start);
    from_offset(lost.unwrap_or_else(|| log.log_start_offset()))
}

/// See [`Log::publish`].
pub(crate) fn publish(log: &RawLog, durability: Durability, end: Offset) -> Result<()> {
    let visible = match durability {
        // The records are written, so a failure leaves their outcome unknown.
        Durability::Synced => commit_below(log, end).map_err(|it| it.needing_reopen(true))?,
        Durability::Buffered => log.log_end_offset(),
    };
    raise_high_watermark(log, visible)
}

pub(crate) fn raise_high_watermark(log: &RawLog, visible: Offset) -> Result<()> {
    // Another writer of the same commit has published them.
    if log.high_watermark() >= visible {
        return Ok(());
    }
    match log.increment_high_watermark(visible) {
        // The records were written before a concurrent close, so the append succeeded.
        // The same holds for a concurrent truncation.
        Ok(_) | Err(LogError::Closed { .. } | LogError::IllegalOffset { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Makes the records below `end` durable and visible, whatever the store's durability.
pub(crate) fn sync(log: &RawLog, end: Offset) -> Result<()> {
    raise_high_watermark(log, commit_below(log, end)?)
}

/// Makes the records below `end` durable, and returns the durable offset.
pub(crate) fn commit_below(log: &RawLog, end: Offset) -> Result<Offset> {
    match log.commit_through(Offset::new(end.get().saturating_sub(1))) {
        // A concurrent truncation has removed the records after their append succeeded.
        Err(LogError::OffsetOutOfRange { .. }) => Ok(log.durable_offset()),
        committed => Ok(committed?),
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("name", &self.name())
            .field("offsets", &(self.start_offset()..self.end_offset()))
            .finish_non_exhaustive()
    }
}
