//! The log in which a store keeps consumer positions, limits and commit decisions.
//!
//! It is a table with text keys: `docs/format/store-state.md`. Its writes share the syncs of the
//! other logs, and every tool that copies a store's partitions also copies it.

use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log_manager::{Log as RawLog, LogConfig, LogManager, ManagerError};
use alluvium_record_format::{BatchSettings, Offset};
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};

use super::deletion_locks::Shared;
use super::entries::{Change, Entries};
use super::partition::{
    append_batch, finish_interrupted_trim, free_space, prepare_start, publish, request, sync,
};
use super::source::Source;
use super::{Disk, create_partition};
use crate::values::config::Config;
use crate::values::encode::encode;
use crate::values::error::{Error, Result};
use crate::values::record::Record;
use crate::values::units::from_offset;

/// The name of the log, which applications cannot open.
pub(crate) const NAME: &str = alluvium_segment::files::STORE_STATE_TOPIC;

/// The log is rewritten once it exceeds both this size and four times its live entries.
const MIN_REWRITE_BYTES: u64 = 1 << 20;
/// The same on a full disk, where the log grows into the reserve.
const FULL_REWRITE_BYTES: u64 = 32 << 10;
const ENTRIES_PER_BATCH: usize = 4096;

fn config() -> Result<LogConfig> {
    // The store rewrites the log itself. The policy keeps retention and tiering away from it.
    let config = Config::compacted().set("min.compaction.lag.ms", i64::MAX).build()?;
    Ok(config.to_builder().segment_bytes(1 << 30).max_message_bytes(512 << 20).build()?)
}

/// Returns whether the first record is not a table entry. In a store of release 2, [`NAME`]
/// can be an application's log.
pub(crate) fn is_foreign(source: &Source) -> Result<bool> {
    let mut is_foreign = false;
    source.salvage(|record| {
        let kind = record.key_str().and_then(|key| key.split('/').nth(1));
        is_foreign =
            !matches!(kind, Some("consumer" | "limit" | "commit" | "truncation" | "gap" | "lost"));
        false
    })?;
    Ok(is_foreign)
}

/// The table, and the way to its log. The log is created by the first change.
pub(crate) struct StateLog {
    /// Holds no handle of the log, which would keep a closed store locked.
    manager: LogManager,
    partition: TopicPartition,
    /// Its upgradable lock also serializes the writes. Taken after every other lock.
    table: RwLock<Entries>,
    /// The changes that are in the table but not in the log. Locked after the table.
    unwritten: Mutex<Vec<Change>>,
    /// Whether an application owns a log of this name, so that the table must stay empty.
    is_foreign: AtomicBool,
}

impl StateLog {
    /// Reads the table. After a loss, marks it and drops the corrupt segments.
    pub(crate) fn load(manager: &LogManager) -> Result<Self> {
        let partition = TopicPartition::new(NAME, 0);
        let this = Self {
            manager: manager.clone(),
            partition,
            table: RwLock::default(),
            unwritten: Mutex::default(),
            is_foreign: false.into(),
        };
        let Some(log) = this.log()? else { return Ok(this) };
        sync(&log, log.log_end_offset())?;
        if log.config().min_compaction_lag_ms() != config()?.min_compaction_lag_ms() {
            if is_foreign(&Source::Raw(log.clone()))? {
                return Ok(Self { is_foreign: AtomicBool::new(true), ..this });
            }
            // A lost directory returns with the default config.
            let restored = this.manager.hosting().commit_topic_config(NAME, config()?);
            restored.map_err(Error::from).or_else(Error::unless_shortage)?;
        }
        // The next rewrite retries a failure.
        drop(finish_interrupted_trim(&log));
        let (entries, has_loss) = Entries::read(&Source::Raw(log.clone()))?;
        if has_loss {
            tracing::error!("{NAME} has lost records; see `Store::accept_lost_state`");
            // The next open repeats this.
            rewrite(&log, &entries).or_else(Error::unless_shortage)?;
        }
        *this.table.write() = entries;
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

    pub(crate) fn entries(&self) -> RwLockUpgradableReadGuard<'_, Entries> {
        self.table.upgradable_read()
    }

    /// Reads the table without waiting for a running write, as async callers must.
    ///
    /// `read` must not block, because the end of a write waits for it.
    pub(crate) fn peek<T>(&self, read: impl FnOnce(&Entries) -> T) -> T {
        read(&self.table.read_recursive())
    }

    /// Returns a number, like [`peek`](Self::peek).
    pub(crate) fn peek_number(&self, key: &str) -> Option<u64> {
        self.peek(|entries| entries.number(key))
    }

    /// Returns whether the log exists. Its creation holds the table while it waits for the manager.
    pub(crate) fn exists(&self) -> bool {
        !matches!(self.log(), Ok(None))
    }

    /// Blocks until every change is on disk.
    pub(crate) fn sync(&self) -> Result<()> {
        self.log()?.map_or(Ok(()), |log| sync(&log, log.log_end_offset()))
    }

    /// Writes the changes that `decide` returns to the page cache, as one batch. The caller has
    /// been admitted by the reserve, or has borrowed it.
    pub(crate) fn write(&self, decide: &dyn Fn(&Entries) -> Result<Vec<Change>>) -> Result<()> {
        let (entries, mut unwritten) = (self.entries(), self.unwritten.lock());
        let changes = decide(&entries)?;

        if !(changes.is_empty() && unwritten.is_empty()) {
            let log = self.log()?.map_or_else(|| self.create(), Ok)?;
            // A lack of descriptors must fail the change before it is written.
            log.hosting().prepare_commit()?;
            append(&log, unwritten.iter().chain(&changes).map(|(key, it)| (key, it.as_ref())))?;
            unwritten.clear();
        }
        let mut entries = RwLockUpgradableReadGuard::upgrade(entries);
        for change in changes {
            entries.apply(change);
        }
        Ok(())
    }

    /// Changes the table at once, and the log with its next write.
    pub(crate) fn apply_unwritten(&self, changes: Vec<Change>) {
        let mut entries = RwLockUpgradableReadGuard::upgrade(self.entries());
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
        create_partition(&self.manager, &self.partition, config()?)
    }
}

impl Disk {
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
                let no_backup = self.deletions.try_admit();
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

    /// Rewrites the state log if most of it is outdated, and adds the unwritten changes.
    pub(crate) fn shrink_state(&self, _admitted: &Shared<'_>) -> Result<()> {
        self.state.log()?.iter().try_for_each(finish_interrupted_trim)?;
        self.reserve.retry_if_full(|| self.state.shrink(MIN_REWRITE_BYTES))?;
        self.write_state(|_| Ok(Vec::new()))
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
    log.hosting().unhosted().increment_log_start_offset(prepare_start(log, from_offset(start))?)?;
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
    encode(&log.config(), log.now(), BatchSettings::new(Offset::new(0)), records, |batch, _| {
        append_batch(log, batch, request(log)).map(drop)
    })
}
