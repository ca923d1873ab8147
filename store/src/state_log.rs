//! The log in which a store keeps consumer positions, limits and commit decisions.
//!
//! It is a table with text keys: `docs/format/store-state.md`. Its writes share the syncs of the
//! other logs, and every tool that copies a store's partitions also copies it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log_manager::{Log as RawLog, LogConfig, LogManager, ManagerError, NewLog};
use alluvium_record_format::{BatchSettings, Offset};
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, MutexGuard};

use crate::config::Config;
use crate::cursor::{Cursor, Source};
use crate::encode::encode;
use crate::error::{Error, ErrorKind, Result};
use crate::log::{append_batch, publish, sync};
use crate::maintenance::{Core, free_space};
use crate::producers::request;
use crate::record::Record;
use crate::store::Store;
use crate::trim::{finish_interrupted_trim, raise_start};
use crate::units::from_offset;

/// The name of the log, which applications cannot open.
pub(crate) const NAME: &str = alluvium_segment::files::STORE_STATE_TOPIC;

/// The key that marks a table which has lost entries. No log has an empty name.
const LOST: &str = "/lost";

/// The log is rewritten once it exceeds both this size and four times its live entries.
const MIN_REWRITE_BYTES: u64 = 1 << 20;
/// The same on a full disk, where the log grows into the reserve.
const FULL_REWRITE_BYTES: u64 = 32 << 10;
const ENTRIES_PER_BATCH: usize = 4096;

/// A key and its new value, or `None` to remove it.
pub(crate) type Change = (String, Option<Vec<u8>>);

/// The latest value of each key.
#[derive(Debug, Default)]
pub(crate) struct Entries(BTreeMap<String, Vec<u8>>);

impl Entries {
    /// Reads the log. Also returns whether it has lost records, which marks the table.
    pub(crate) fn read(source: Source) -> Result<(Self, bool)> {
        let (mut entries, mut has_loss) = (Self::default(), false);
        let mut cursor = Cursor::new(source, None, None);
        cursor.skip_corrupt();
        while let Some(record) = cursor.next() {
            match record {
                Ok(record) => entries.apply((record.key_str().unwrap_or("").into(), record.value)),
                Err(error) if error.unreadable_offsets().is_some() => has_loss = true,
                Err(error) => return Err(error),
            }
        }
        if has_loss {
            entries.apply(set(LOST.into(), 1));
        }
        Ok((entries, has_loss))
    }

    /// Fails if entries have been lost, so that a position or a limit may be outdated or missing.
    pub(crate) fn check_complete(&self) -> Result<()> {
        let message = "the store's state log has lost records, so consumers and limits may be \
                       outdated or missing; check them, and call `Store::accept_lost_state`";
        self.get(LOST).map_or(Ok(()), |_| Err(Error::new(ErrorKind::Corrupt, message)))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key).map(Vec::as_slice)
    }

    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        parse(self.get(key)?)
    }

    /// Iterates over the entries whose key starts with `prefix`.
    pub(crate) fn under(&self, prefix: String) -> impl Iterator<Item = (&String, &[u8])> {
        let rest = self.0.range::<String, _>((Bound::Included(&prefix), Bound::Unbounded));
        rest.take_while(move |it| it.0.starts_with(&prefix)).map(|(key, it)| (key, it.as_slice()))
    }

    /// Like [`under`](Self::under), for offsets. An invalid value counts as 0.
    pub(crate) fn offsets(&self, prefix: String) -> impl Iterator<Item = (&String, u64)> {
        self.under(prefix).map(|(key, value)| (key, parse(value).unwrap_or(0)))
    }

    /// Returns the changes that remove the keys with `prefix`.
    pub(crate) fn removal(&self, prefix: String) -> Vec<Change> {
        self.under(prefix).map(|(key, _)| (key.clone(), None)).collect()
    }

    fn apply(&mut self, (key, value): Change) {
        match value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(&key),
        };
    }
}

fn config() -> Result<LogConfig> {
    // The store rewrites the log itself. The policy keeps retention and tiering away from it.
    let config = Config::compacted().set("min.compaction.lag.ms", i64::MAX).build()?;
    Ok(config.to_builder().segment_bytes(1 << 30).max_message_bytes(512 << 20).build()?)
}

/// Returns whether the first record is not a table entry. In a store of release c1e464c, [`NAME`]
/// can be an application's log.
pub(crate) fn is_foreign(source: Source) -> Result<bool> {
    let mut cursor = Cursor::new(source, None, None);
    cursor.skip_corrupt();
    let is_loss = |it: &Error| it.unreadable_offsets().is_some();
    let first = std::iter::from_fn(|| cursor.next()).find(|it| !it.as_ref().is_err_and(is_loss));
    Ok(first.transpose()?.is_some_and(|record| {
        let kind = record.key_str().and_then(|key| key.split('/').nth(1));
        !matches!(kind, Some("consumer" | "limit" | "commit" | "truncation" | "gap" | "lost"))
    }))
}

fn parse(value: &[u8]) -> Option<u64> {
    str::from_utf8(value).ok()?.parse().ok()
}

/// Returns the change that sets `key` to a number.
pub(crate) fn set(key: String, number: u64) -> Change {
    (key, Some(number.to_string().into_bytes()))
}

/// The table, and the way to its log. The log is created by the first change.
pub(crate) struct StateLog {
    /// Holds no handle of the log, which would keep a closed store locked.
    manager: LogManager,
    partition: TopicPartition,
    /// Also serializes the writes. Taken after every other lock.
    entries: Mutex<Entries>,
    /// The changes that are in the table but not in the log. Locked while `entries` is held.
    unwritten: Mutex<Vec<Change>>,
    /// Whether an application owns a log of this name, so that the table must stay empty.
    is_foreign: AtomicBool,
}

impl StateLog {
    /// Reads the table. After a loss, marks it and drops the corrupt segments.
    pub(crate) fn load(manager: &LogManager) -> Result<Self> {
        let partition = TopicPartition::new(NAME, 0);
        let (manager, entries) = (manager.clone(), Mutex::default());
        let (unwritten, is_foreign_log) = (Mutex::default(), AtomicBool::new(false));
        let this = Self { manager, partition, entries, unwritten, is_foreign: is_foreign_log };
        let Some(log) = this.log()? else { return Ok(this) };
        sync(&log, log.log_end_offset())?;
        if log.config().min_compaction_lag_ms() != config()?.min_compaction_lag_ms() {
            if is_foreign(Source::Raw(log.clone()))? {
                return Ok(Self { is_foreign: AtomicBool::new(true), ..this });
            }
            // A lost directory returns with the default config.
            let restored = this.manager.commit_topic_config(NAME, config()?);
            restored.map_err(Error::from).or_else(Error::unless_shortage)?;
        }
        log.track_start();
        // The next rewrite retries a failure.
        drop(finish_interrupted_trim(&log));
        let (entries, has_loss) = Entries::read(Source::Raw(log.clone()))?;
        if has_loss {
            tracing::error!("{NAME} has lost records; see `Store::accept_lost_state`");
            // The next open repeats this.
            rewrite(&log, &entries).or_else(Error::unless_shortage)?;
        }
        *this.entries.lock() = entries;
        Ok(this)
    }

    /// Returns whether applications must not use the log `name`.
    pub(crate) fn reserves(&self, name: &str) -> bool {
        !(name == NAME && self.is_foreign.load(Ordering::SeqCst)) && name.eq_ignore_ascii_case(NAME)
    }

    /// Claims the name of a deleted log, if it is [`NAME`].
    pub(crate) fn log_deleted(&self, name: &str) {
        self.is_foreign.fetch_and(name != NAME, Ordering::SeqCst);
    }

    pub(crate) fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }

    /// Blocks until every change is on disk.
    pub(crate) fn sync(&self) -> Result<()> {
        self.log()?.map_or(Ok(()), |log| sync(&log, log.log_end_offset()))
    }

    /// Writes the changes that `decide` returns to the page cache, as one batch. The caller has
    /// been admitted by the reserve, or has borrowed it.
    pub(crate) fn write(&self, decide: &dyn Fn(&Entries) -> Result<Vec<Change>>) -> Result<()> {
        let entries = &mut *self.entries.lock();
        let changes = decide(entries)?;
        let unwritten = &mut *self.unwritten.lock();
        if !(changes.is_empty() && unwritten.is_empty()) {
            let log = self.log()?.map_or_else(|| self.create(), Ok)?;
            // A lack of descriptors must fail the change before it is written.
            log.prepare_commit()?;
            append(&log, unwritten.iter().chain(&changes).map(|(key, it)| (key, it.as_ref())))?;
            unwritten.clear();
        }
        for change in changes {
            entries.apply(change);
        }
        Ok(())
    }

    /// Changes the table at once, and the log with its next write.
    pub(crate) fn apply_unwritten(&self, changes: Vec<Change>) {
        let entries = &mut *self.entries.lock();
        changes.iter().cloned().for_each(|change| entries.apply(change));
        self.unwritten.lock().extend(changes);
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.lock().is_empty()
    }

    /// Rewrites the log if it exceeds `min_bytes`, and most of it is outdated.
    fn shrink(&self, min_bytes: u64) -> Result<()> {
        let Some(log) = self.log()?.filter(|it| it.size_bytes() > min_bytes) else { return Ok(()) };
        let entries = self.entries();
        let live: usize = entries.0.iter().map(|(key, value)| key.len() + value.len()).sum();
        if log.size_bytes() > 4 * live as u64 { rewrite(&log, &entries) } else { Ok(()) }
    }

    fn log(&self) -> Result<Option<RawLog>> {
        match self.manager.log(&self.partition) {
            _ if !self.reserves(NAME) => Ok(None),
            Err(ManagerError::Unknown { .. }) => Ok(None),
            log => Ok(Some(log?)),
        }
    }

    fn create(&self) -> Result<RawLog> {
        if !self.reserves(NAME) {
            return Err(Error::invalid(format!(
                "consumers, limits and atomic writes need the log name `{NAME}`; copy that log's \
                 records to another one, and delete it"
            )));
        }
        self.manager.commit_topic_config(NAME, config()?)?;
        let log = self.manager.get_or_create(&self.partition, &NewLog::new())?;
        log.track_start();
        Ok(log)
    }
}

impl Core {
    /// Writes to the state log, if necessary with the reserve's space: an acknowledgement or a new
    /// limit can be the way out of a full disk.
    pub(crate) fn write_state(
        &self,
        decide: impl Fn(&Entries) -> Result<Vec<Change>>,
    ) -> Result<()> {
        let admitted = self.reserve.admit_append();
        let written = self.state.write(&decide);
        drop(admitted);
        match written {
            Err(error) if error.is_storage_full() && !error.must_reopen() => {
                let no_backup = self.deletion_lock.try_read_recursive();
                self.reserve.lend(|| {
                    // Otherwise acknowledgements could use up the reserve before freeing any space.
                    drop(no_backup.as_ref().map(|_| self.state.shrink(FULL_REWRITE_BYTES)));
                    self.state.write(&decide)
                })
            }
            written => written,
        }
    }

    /// Like [`write_state`](Self::write_state), and blocks until the changes are on disk.
    pub(crate) fn commit_state(
        &self,
        decide: impl Fn(&Entries) -> Result<Vec<Change>>,
    ) -> Result<()> {
        self.write_state(decide)?;
        self.state.sync().map_err(|error| error.needing_reopen(true))
    }

    /// Makes the state log as durable as the store's appends.
    pub(crate) fn publish_state(&self) -> Result<()> {
        self.state.log()?.map_or(Ok(()), |log| publish(&log, self.durability, log.log_end_offset()))
    }

    /// Rewrites the state log if most of it is outdated, and adds the unwritten changes. The caller
    /// holds the deletion lock.
    pub(crate) fn shrink_state(&self) -> Result<()> {
        self.reserve.retry_if_full(|| self.state.shrink(MIN_REWRITE_BYTES))?;
        self.write_state(|_| Ok(Vec::new()))
    }
}

impl Store {
    /// Durably accepts that the store's state log has lost records.
    ///
    /// Until then, [`health`](Self::health) reports the loss, opening a consumer fails, and neither
    /// queues nor size caps delete records. Afterwards a consumer may resume at an earlier offset
    /// or be unknown. Give each queue `Config::new()` first, and its own config once its consumers
    /// are open again.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::append`](crate::Log::append).
    pub fn accept_lost_state(&self) -> Result<()> {
        self.engine.check_open()?;
        self.engine.core.commit_state(|entries| Ok(entries.removal(LOST.into())))
    }
}

/// Copies the entries into a new segment, and deletes the earlier segments.
fn rewrite(log: &RawLog, entries: &Entries) -> Result<()> {
    let start = log.log_end_offset();
    if log.segments().last().is_some_and(|(base, _)| *base < start) {
        log.roll()?;
    }
    let all: Vec<_> = entries.0.iter().map(|(key, value)| (key, Some(value))).collect();
    all.chunks(ENTRIES_PER_BATCH).try_for_each(|chunk| append(log, chunk.iter().copied()))?;
    sync(log, log.log_end_offset())?;
    raise_start(log, from_offset(start))?;
    log.delete_old_segments()?;
    free_space(log)
}

fn append<'a>(
    log: &RawLog,
    changes: impl Iterator<Item = (&'a String, Option<&'a Vec<u8>>)>,
) -> Result<()> {
    let records = changes.map(|(key, value)| match value {
        Some(value) => Record::new(key.as_str(), value.as_slice()),
        None => Record::tombstone(key.as_str()),
    });
    encode(&log.config(), BatchSettings::new(Offset::new(0)), records, |batch, _| {
        append_batch(log, batch, request(log)).map(drop)
    })
}

/// The keys of the table. Each starts with the name of its log and a slash.
pub(crate) mod key {
    pub(crate) fn all(log: &str) -> String {
        format!("{log}/")
    }

    /// Returns the prefix of all consumers if `name` is empty.
    pub(crate) fn consumer(log: &str, name: &str) -> String {
        format!("{log}/consumer/{name}")
    }

    /// Returns the prefix of all decisions if `producer` is empty.
    pub(crate) fn decision(log: &str, producer: impl std::fmt::Display) -> String {
        format!("{log}/commit/{producer}")
    }

    /// Returns the log and the producer of a decision.
    pub(crate) fn parse_decision(key: &str) -> Option<(&str, i64)> {
        let (log, rest) = key.split_once('/')?;
        Some((log, rest.strip_prefix("commit/")?.parse().ok()?))
    }

    /// Returns the key that holds the value of `key` until its atomic write is known to be durable.
    pub(crate) fn tentative(key: &str) -> String {
        format!("/commit/{key}")
    }

    /// Returns the prefix of all gaps if `start` is empty.
    pub(crate) fn gap(log: &str, start: impl std::fmt::Display) -> String {
        format!("{log}/gap/{start}")
    }

    pub(crate) fn limit(log: &str, name: &str) -> String {
        format!("{log}/limit/{name}")
    }

    pub(crate) fn kept_batch(log: &str) -> String {
        format!("{log}/truncation")
    }
}
