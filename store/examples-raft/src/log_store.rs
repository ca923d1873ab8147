//! The log store. An entry's Raft index is its offset.

use std::error::Error;
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_store::{Config, Log, Record, Store, StoredRecord};
use openraft::storage::{LogFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{
    AnyError, LogId, NodeId, OptionalSend, RaftLogId, RaftTypeConfig, StorageError, StorageIOError,
    Vote,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::RwLock;
use tokio::task::spawn_blocking;

type Result<T, N> = std::result::Result<T, StorageError<N>>;

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";

/// A larger append is split, because the store limits the size of a batch.
const BATCH_BYTES: usize = 4 << 20;

/// A Raft log in an Alluvium store. Clones share the log, and serve as its readers.
#[derive(Clone, Debug)]
pub struct LogStore<C: RaftTypeConfig> {
    entries: Log,
    state: Log,
    /// Also excludes truncations and purges during a read, which openraft requires to be atomic.
    cache: Arc<RwLock<Cache<C::NodeId>>>,
}

/// The latest values in the state log.
#[derive(Debug)]
struct Cache<N: NodeId> {
    vote: Option<Vote<N>>,
    committed: Option<LogId<N>>,
    purged: Option<LogId<N>>,
}

impl<C: RaftTypeConfig> LogStore<C> {
    /// Opens or creates the store in `dir`, and completes an interrupted purge.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be opened, or holds values of another type config.
    pub async fn open(dir: impl Into<PathBuf>) -> Result<Self, C::NodeId> {
        let dir = dir.into();
        let open = move || {
            let store = Store::open(dir)?;
            let config = Config::compacted().segment_bytes(1 << 20);
            Ok((store.log("entries")?, store.log_with("state", config)?))
        };
        let opened: alluvium_store::Result<_> = spawn_blocking(open).await.map_err(read_error)?;
        let (entries, state) = opened.map_err(read_error)?;
        let cache = Cache {
            vote: load(&state, VOTE).await?,
            committed: load::<Option<_>, _>(&state, COMMITTED).await?.flatten(),
            purged: load(&state, PURGED).await?,
        };
        if let Some(purged) = &cache.purged {
            delete_below(&entries, purged.index + 1).await?;
        }
        Ok(Self { entries, state, cache: Arc::new(RwLock::new(cache)) })
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for LogStore<C> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<C>, C::NodeId> {
        let cache = self.cache.read().await;
        let last = self.entries.last_async(1).await.map_err(read_error)?.pop();
        let last = last.as_ref().map(decode::<C::Entry, _>).transpose()?;
        let last_log_id =
            last.map(|entry| entry.get_log_id().clone()).or_else(|| cache.purged.clone());
        Ok(LogState { last_purged_log_id: cache.purged.clone(), last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<C::NodeId>) -> Result<(), C::NodeId> {
        let record = Record::new(VOTE, encode(vote)?);
        self.state.append_async([record]).await.map_err(write_error)?;
        self.cache.write().await.vote = Some(vote.clone());
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<C::NodeId>>, C::NodeId> {
        Ok(self.cache.read().await.vote.clone())
    }

    async fn save_committed(
        &mut self,
        committed: Option<LogId<C::NodeId>>,
    ) -> Result<(), C::NodeId> {
        // Raft tolerates an outdated value, so this does not wait for the sync.
        let record = Record::new(COMMITTED, encode(&committed)?);
        drop(self.state.append_deferred_async([record]).await.map_err(write_error)?);
        self.cache.write().await.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<C::NodeId>>, C::NodeId> {
        Ok(self.cache.read().await.committed.clone())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<C>) -> Result<(), C::NodeId>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (log, purged) = (&self.entries, self.cache.read().await.purged.clone());
        // A snapshot already covers the entries up to the purged one.
        let start = purged.as_ref().map_or(0, |id| id.index + 1);
        let entries = entries.into_iter().skip_while(|entry| entry.get_log_id().index < start);
        let mut entries = entries.peekable();
        while let Some(first) = entries.peek().map(|entry| entry.get_log_id().index) {
            // The first entry of a new log can have any index.
            let is_empty = log.start_offset() == log.end_offset();
            if is_empty && first != log.end_offset() && purged.is_none() {
                log.restart_at_async(first).await.map_err(write_error)?;
            }
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(entry) = entries.next_if(|_| bytes < BATCH_BYTES) {
                let value = encode(&entry)?;
                bytes += value.len();
                batch.push(Record::unkeyed(value));
            }
            log.append_at_async(first, batch).await.map_err(write_error)?;
        }
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId<C::NodeId>) -> Result<(), C::NodeId> {
        let (log, _no_reads) = (&self.entries, self.cache.write().await);
        let end = log_id.index.clamp(log.start_offset(), log.end_offset());
        log.truncate_async(end).await.map_err(write_error)
    }

    async fn purge(&mut self, log_id: LogId<C::NodeId>) -> Result<(), C::NodeId> {
        // The log ID is durable first, so that `open` can repeat the deletion.
        let record = Record::new(PURGED, encode(&log_id)?);
        self.state.append_async([record]).await.map_err(write_error)?;
        let (start, mut cache) = (log_id.index + 1, self.cache.write().await);
        cache.purged = Some(log_id);
        delete_below(&self.entries, start).await
    }
}

impl<C: RaftTypeConfig> RaftLogReader<C> for LogStore<C> {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<C::Entry>, C::NodeId>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (log, _no_deletions) = (self.entries.clone(), self.cache.read().await);
        // openraft omits purged entries, whereas the store returns `OutOfRange` for them.
        let start = match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let range = (Bound::Included(start.max(log.start_offset())), range.end_bound().cloned());
        let read = move || log.records(range).map(|it| decode(&it.map_err(read_error)?)).collect();
        spawn_blocking(read).await.map_err(read_error)?
    }
}

/// Deletes the entries below `start`, which is past the end after a snapshot is installed.
async fn delete_below<N: NodeId>(log: &Log, start: u64) -> Result<(), N> {
    if start > log.end_offset() {
        log.restart_at_async(start).await.map_err(write_error)
    } else {
        log.trim_async(start).await.map_err(write_error)
    }
}

async fn load<T: DeserializeOwned, N: NodeId>(state: &Log, key: &str) -> Result<Option<T>, N> {
    state.latest_async(key).await.map_err(read_error)?.as_ref().map(decode).transpose()
}

fn encode<N: NodeId>(value: &impl Serialize) -> Result<Vec<u8>, N> {
    serde_json::to_vec(value).map_err(write_error)
}

fn decode<T: DeserializeOwned, N: NodeId>(record: &StoredRecord) -> Result<T, N> {
    serde_json::from_slice(record.value.as_deref().unwrap_or_default()).map_err(read_error)
}

fn read_error<N: NodeId>(error: impl Error + 'static) -> StorageError<N> {
    StorageIOError::read(AnyError::new(&error)).into()
}

fn write_error<N: NodeId>(error: impl Error + 'static) -> StorageError<N> {
    StorageIOError::write(AnyError::new(&error)).into()
}
