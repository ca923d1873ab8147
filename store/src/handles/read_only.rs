//! Reads a store without locking or changing it.

use std::ops::{Range, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::node::{LogDir, PartitionPath, StoredConfig};
use alluvium_recovery::{CheckpointKind, TopicPartition};
use alluvium_segment::{DirLock, Io, PartitionDirState, files, validate_topic};

use super::read::{Records, latest};
use super::store::Store;
use super::tail::Tail;
use crate::disk::directory::refuse_broker;
use crate::disk::entries::{Entries, key};
use crate::disk::source::Source;
use crate::disk::state_log::{NAME, is_foreign};
use crate::log::consumers::consumers;
use crate::log::cursor::Cursor;
use crate::log::truncate::unrestored;
use crate::services::health::log_status::ConsumerStatus;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::stored_record::StoredRecord;
use crate::values::units::{bounds, from_offset};

/// A store that another process may have open, or that is on a read-only file system.
///
/// It takes no lock and changes no file. Every record that it returns survives a power failure: a
/// read that reaches the newest records first syncs their segment.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let events = Store::open(&dir)?.log("events")?;
///
/// let mut tail = Store::open_read_only(&dir)?.log("events")?.tail(0);
/// events.append([Record::unkeyed("opened")])?;
/// assert_eq!(tail.next().unwrap()?.value_str(), Some("opened"));
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct ReadOnlyStore {
    path: PathBuf,
}

/// A log of a [`ReadOnlyStore`]. Its methods work like those of [`Log`](crate::Log), except that
/// finding the end offset takes a binary search of the last segment.
#[derive(Clone, Debug)]
pub struct ReadOnlyLog {
    store: ReadOnlyStore,
    name: String,
    source: Source,
}

impl Store {
    /// Opens an existing store for reading. See [`ReadOnlyStore`].
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if `path` is not a store, and `Storage` if it cannot be read.
    pub fn open_read_only(path: impl AsRef<Path>) -> Result<ReadOnlyStore> {
        let path = path.as_ref();
        let store = ReadOnlyStore { path: path.canonicalize().map_err(Error::io("open", path))? };
        refuse_broker(&store.path)?;
        let is_used = files::is_managed(&store.path) || store.path.join(files::RESERVE).exists();
        if store.log_names()?.is_empty() && !is_used {
            return Err(Error::invalid(format!("{} is not a store", path.display())));
        }
        Ok(store)
    }
}

impl ReadOnlyStore {
    /// Returns the names of all logs, sorted.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be listed.
    pub fn log_names(&self) -> Result<Vec<String>> {
        let partitions = LogDir::new(&self.path).partitions()?;
        let names = partitions.iter().filter_map(PartitionPath::name);
        let logs = names.filter(|it| it.partition == 0 && it.state == PartitionDirState::Current);
        let mut names: Vec<_> = logs.map(|it| it.topic.to_string()).collect();
        if self.state_dir()?.is_some() {
            names.retain(|name| name != NAME);
        }
        names.sort();
        Ok(names)
    }

    /// Opens an existing log.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if the log does not exist or uses tiered storage. Returns `Corrupt`
    /// if the log's newest records need the recovery of [`Store::open`], after a crash or
    /// corruption. [`read_partition`](crate::read_partition) still reads the others.
    pub fn log(&self, name: &str) -> Result<ReadOnlyLog> {
        let refusal =
            |why| Error::invalid(format!("log `{name}` in {} {why}", self.path.display()));
        let is_state = name == NAME && self.state_dir()?.is_some();
        let dir = self.dir(name)?.filter(|_| !is_state);
        let dir = dir.ok_or_else(|| refusal("does not exist"))?;
        if is_tiered(&dir)? {
            return Err(refusal("uses tiered storage, which needs `Store::open`"));
        }
        let source = Source::SyncedDir(dir);
        let log = ReadOnlyLog { store: self.clone(), name: name.into(), source };
        log.start_offset()?;
        let is_live = || DirLock::holder(&self.path).is_ok_and(|holder| holder.is_some());
        let problem = if is_live() { None } else { log.unrecovered()? };
        // A store that has opened in the meantime may have changed the files.
        if let Some(problem) = problem.filter(|_| !is_live()) {
            let message = format!("log `{name}` {problem}; recover it with `Store::open`");
            return Err(Error::new(ErrorKind::Corrupt, message));
        }
        Ok(log)
    }

    /// Returns each log that has consumers, with their positions and lags. Includes tiered logs.
    ///
    /// After a power failure, the positions can be outdated until the store is opened.
    ///
    /// # Errors
    ///
    /// Fails if the state log or one of these logs cannot be read.
    pub fn consumers(&self) -> Result<Vec<(String, Vec<ConsumerStatus>)>> {
        let (entries, mut logs) = (self.entries()?, Vec::new());
        entries.check_complete()?;
        for name in self.log_names()? {
            let has_consumer = entries.under(key::consumer(&name, "")).next().is_some();
            let Some(dir) = self.dir(&name)?.filter(|_| has_consumer) else { continue };
            let is_tiered = is_tiered(&dir)?;
            let source = Source::Dir(dir);
            let (start, end) = (source.start_offset()?, source.end_offset()?);
            // The bucket can have the records before the local ones.
            let first = if is_tiered { 0 } else { start };
            let statuses = ConsumerStatus::all(&entries, &name, (&source, start), &(first..end));
            logs.push((name, statuses));
        }
        Ok(logs)
    }

    fn dir(&self, name: &str) -> Result<Option<Arc<Path>>> {
        validate_topic(name)?;
        let dir = self.path.join(TopicPartition::new(name, 0).to_string());
        if alluvium_recovery::removal::pending(&alluvium_segment::Io::new(), &self.path)?.as_ref()
            == Some(&dir)
        {
            return Ok(None);
        }
        Ok(dir.try_exists().map_err(Error::io("open", &dir))?.then(|| dir.into()))
    }

    /// Returns the directory of the state log, unless an application owns a log of that name.
    fn state_dir(&self) -> Result<Option<Arc<Path>>> {
        let is_taken = |dir: &Arc<Path>| is_foreign(&Source::Dir(Arc::clone(dir))).unwrap_or(false);
        Ok(self.dir(NAME)?.filter(|dir| !is_taken(dir)))
    }

    fn entries(&self) -> Result<Entries> {
        let Some(dir) = self.state_dir()? else { return Ok(Entries::default()) };
        let read = || Ok::<_, Error>(Entries::read(&Source::Dir(Arc::clone(&dir)))?.0);
        // The writer rewrites the log at most once per second.
        read().or_else(
            |error| if error.kind() == ErrorKind::OutOfRange { read() } else { Err(error) },
        )
    }
}

/// Describes the operation on a closed log that only [`Store::open`] can complete.
pub(super) fn interrupted(
    entries: &Entries,
    name: &str,
    source: &Source,
    offsets: &Range<u64>,
) -> Option<&'static str> {
    if unrestored(entries, name, offsets.end).is_some() {
        return Some("has an interrupted truncation");
    }
    if entries.under(key::tentative(&key::all(name))).next().is_some() {
        return Some("has an interrupted atomic write");
    }
    for (_, last) in entries.offsets(key::decision(name, "")) {
        // Only an open transaction keeps the reader from passing its record.
        let mut cursor = Cursor::new(source.clone(), Some(last), Some(last + 1));
        if offsets.contains(&last) && cursor.next().is_none() && cursor.position() == Some(last) {
            return Some("has a committed atomic write without its marker");
        }
    }
    None
}

impl ReadOnlyLog {
    /// Returns the reason that a read would end early or at a wrong offset, in an idle store.
    fn unrecovered(&self) -> Result<Option<String>> {
        let (entries, offsets) = (self.store.entries()?, self.start_offset()?..self.end_offset()?);
        let checkpoints = LogDir::new(&self.store.path).checkpoints(&Io::new())?;
        let flushed =
            checkpoints.offset(CheckpointKind::RecoveryPoint, &TopicPartition::new(&*self.name, 0));
        let is_clean = checkpoints.clean_shutdown().is_some();
        if let Some(flushed) = flushed.map(from_offset)
            && (offsets.end < flushed || (is_clean && offsets.end > flushed))
        {
            return Ok(Some(format!("ends at offset {}, but ended at {flushed}", offsets.end)));
        }
        Ok(interrupted(&entries, &self.name, &self.source, &offsets).map(Into::into))
    }

    /// Returns the first offset that has not been deleted.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read.
    pub fn start_offset(&self) -> Result<u64> {
        self.source.start_offset()
    }

    /// Returns the offset that the next appended record will get.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read.
    pub fn end_offset(&self) -> Result<u64> {
        self.source.end_offset()
    }

    /// Iterates over the committed records in `offsets`. Forward, it stops at an open transaction.
    /// Backward, it skips that transaction's records.
    ///
    /// A forward read returns `OutOfRange` if compaction has removed a tombstone that it needs; see
    /// [`Records::skip_deletes`].
    pub fn records(&self, offsets: impl RangeBounds<u64>) -> Records {
        let (start, end) = bounds(&offsets);
        Records::new(Cursor::unheld(self.source.clone(), start, end), None)
    }

    /// Follows the log from `offset`, checking for new records every 10 ms.
    ///
    /// The tail continues while the writer restarts. It fails if the log is deleted, or truncated
    /// in or before the last batch read, or if compaction has removed a tombstone that it needs.
    pub fn tail(&self, offset: u64) -> Tail {
        Tail {
            cursor: Cursor::unheld(self.source.clone(), Some(offset), None).anchored(),
            store: None,
        }
    }

    /// Returns the last `count` committed records, oldest first.
    ///
    /// # Errors
    ///
    /// Fails like [`records`](Self::records).
    pub fn last(&self, count: usize) -> Result<Vec<StoredRecord>> {
        self.records(..).scan.newest(count)
    }

    /// Returns the latest committed record with `key`, or `None` if it is absent or a tombstone.
    ///
    /// Uses no key index: it reads backwards to the record, and the whole log for an absent key.
    ///
    /// # Errors
    ///
    /// Fails like [`records`](Self::records).
    pub fn latest(&self, key: impl AsRef<[u8]>) -> Result<Option<StoredRecord>> {
        latest(|it| self.records(it), || Ok(self.start_offset()?..self.end_offset()?), key.as_ref())
    }

    /// Reads every committed record, and returns the offsets that are corrupt or lost.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read for another reason.
    pub fn verify(&self) -> Result<Vec<Range<u64>>> {
        self.records(..).skip_deletes().scan.unreadable()
    }

    /// Returns the names and positions of the log's consumers, sorted by name.
    ///
    /// # Errors
    ///
    /// Fails if the store's state log cannot be read.
    pub fn consumers(&self) -> Result<Vec<(String, u64)>> {
        let entries = self.store.entries()?;
        entries.check_complete()?;
        Ok(consumers(&entries, &self.name, self.start_offset()?))
    }
}

/// Returns whether a log can have remote records. Either file tells, because one can be lost.
fn is_tiered(dir: &Path) -> Result<bool> {
    // Only `Store::open` needs the config, so a corrupt one does not stop a reader.
    let config = || StoredConfig::read(&Io::new(), dir).ok().flatten();
    Ok(PartitionPath::listed(dir.into()).has_catalog()?
        || config().is_some_and(|it| it.remote_storage()))
}
