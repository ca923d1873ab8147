//! Fetches and offset lookups in remote segments.
//!
//! A remote read belongs to the connection and outlives the fetch that started it. That fetch can
//! therefore return its local partitions at once, and a later one collects the result.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::read::FoundOffset;
use alluvium_log_manager::{Isolation, Log, OffsetQuery};
use alluvium_record_format::{Offset, Uuid};
use alluvium_tiered::{Catalog, RemoteFetch, TieredError, TieredLog};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{Entry, Key, Mode, Tiering, metrics};
use crate::blocking::spawn;
use crate::error::{ApiError, chain};
use crate::replicas::{Client, FetchPartition, Found, Remote, diverging};

/// The limits for one read and for a response with remote records, which are held in memory.
const MAX_READ_BYTES: u32 = 4 << 20;
const MAX_RESPONSE_BYTES: u32 = 8 << 20;
/// An uncollected result is kept for this many seconds, or for one if other reads are waiting.
const KEEP_SECONDS: u32 = 60;
/// Delays errors, because clients retry at once and each failure is logged.
const ERROR_DELAY: Duration = Duration::from_millis(250);
const LAST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// One partition of a fetch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) topic_id: Uuid,
    pub(crate) log: &'a Log,
    pub(crate) at: &'a FetchPartition,
    pub(crate) client: Client,
    /// The bytes that the response already has, and its limit.
    pub(crate) response: (u32, u32),
}

/// A connection's remote reads, at most one per partition.
#[derive(Debug, Default)]
pub(crate) struct RemoteReads {
    pending: Mutex<HashMap<Key, Pending>>,
    /// Notified when a read has finished.
    pub(crate) finished: Arc<Notify>,
}

/// The offset, byte limit and isolation of a read.
type Query = (Offset, u32, Isolation);
type Outcome = Result<RemoteFetch, ApiError>;

#[derive(Debug)]
struct Pending {
    query: Query,
    outcome: Arc<Mutex<Option<Outcome>>>,
    task: JoinHandle<()>,
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RemoteReads {
    /// Continues a local read that failed with `error`, if its offset is remote. Never waits: the
    /// result has no records until the remote read has finished.
    pub(crate) fn fetch(
        &self,
        tiering: Option<&Arc<Tiering>>,
        wanted: Wanted<'_>,
        error: ApiError,
    ) -> Result<Found, ApiError> {
        let Wanted { topic_id, log, at, client, response: (used, limit) } = wanted;
        let (key, offset) = ((topic_id, at.partition), Offset::new(at.fetch_offset));
        let codes = [ResponseError::OffsetOutOfRange, ResponseError::OffsetMovedToTieredStorage];
        let is_remote = codes.iter().any(|it| it.code() == error.code)
            && (log.log_start_offset()..log.local_log_start_offset()).contains(&offset)
            && log.config().remote_storage()
            && diverging(log, at) == Ok(None);
        let Some(tiering) = tiering.filter(|_| is_remote) else { return Err(error) };
        let (mut found, isolation) = (Found::new(log, None, None), client.isolation());
        if client.is_follower() {
            found.remote = Some(Remote::Moved);
            return Ok(found);
        }
        found.is_behind = offset < log.serving().visible_end_offset(isolation);
        if !found.is_behind {
            return Ok(found);
        }
        let max_bytes = u32::try_from(at.max_bytes).unwrap_or(0).min(limit).min(MAX_READ_BYTES);
        let room =
            if used == 0 { u32::MAX } else { limit.min(MAX_RESPONSE_BYTES).saturating_sub(used) };
        let Some(read) =
            self.poll(tiering, key, (offset, max_bytes, isolation), room).transpose()?
        else {
            return Ok(found);
        };
        if read.bytes.is_empty() {
            // Earlier compaction left no record between the offset and the local segments.
            found.fetched = log
                .serving()
                .read(read.next_offset, max_bytes.min(room), isolation, used == 0)
                .ok();
        }
        metrics::fetched(read.bytes.len());
        found.remote = Some(Remote::Records(Box::new(read), isolation));
        Ok(found)
    }

    /// Starts a read, or takes its outcome if that fits into `room` bytes.
    fn poll(&self, tiering: &Arc<Tiering>, key: Key, query: Query, room: u32) -> Option<Outcome> {
        let mut pending = self.pending.lock();
        let Some(read) = pending.get(&key).filter(|it| it.query == query && !it.task.is_finished())
        else {
            pending.insert(key, self.start(Arc::clone(tiering), key, query));
            return None;
        };
        let fits = |it: &mut Outcome| it.as_ref().map_or(0, |it| it.bytes.len()) <= room as usize;
        let outcome = read.outcome.lock().take_if(fits)?;
        pending.remove(&key);
        Some(outcome)
    }

    fn start(&self, tiering: Arc<Tiering>, key: Key, query: Query) -> Pending {
        let outcome = Arc::new(Mutex::new(None));
        let (shared, finished) = (Arc::clone(&outcome), Arc::clone(&self.finished));
        let task = spawn(async move {
            let _slot = tiering.read_slots.acquire().await;
            let fetch = move |log: &TieredLog| log.fetch(query.0, query.1, query.2);
            let result = tiering.read(key, &tiering.readers, false, fetch).await;
            *shared.lock() = Some(result);
            finished.notify_one();
            for _ in 0..KEEP_SECONDS {
                sleep(Duration::from_secs(1)).await;
                if tiering.read_slots.available_permits() == 0 {
                    break;
                }
            }
            *shared.lock() = None;
        });
        Pending { query, outcome, task }
    }
}

impl Tiering {
    /// Returns whether the result for a `ListOffsets` timestamp can depend on remote segments.
    pub(crate) fn affects(log: &Log, timestamp: i64) -> bool {
        log.config().remote_storage()
            && matches!(timestamp, 0..|-3| LAST_TIERED | EARLIEST_PENDING_UPLOAD)
    }

    /// Looks up a `ListOffsets` timestamp in both tiers.
    pub(crate) async fn offset_for(
        &self,
        key: Key,
        timestamp: i64,
    ) -> Result<Option<FoundOffset>, ApiError> {
        let query = OffsetQuery::from_kafka(timestamp);
        let look_up = move |log: &TieredLog| match query {
            Some(query) => log.offset_for(query),
            None if timestamp == LAST_TIERED => log.last_tiered(),
            None => log.earliest_pending_upload(),
        };
        let predict = move |log: &TieredLog| query.map_or(Ok(false), |it| log.is_remote_lookup(it));
        let is_remote = self.read(key, &self.local_lookups, false, predict).await?;
        let pool = if is_remote { &self.remote_lookups } else { &self.local_lookups };
        self.read(key, pool, query.is_none(), look_up).await
    }

    /// Runs `work` once the catalog is loaded. It then lists every segment that has left the local
    /// disk, so only a question about the latest uploads has to catch up again.
    async fn read<T: Send + 'static>(
        &self,
        key: Key,
        pool: &Arc<Semaphore>,
        needs_latest: bool,
        work: impl FnOnce(&TieredLog) -> Result<T, TieredError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let entry = self.entry(key).ok_or(ResponseError::ReplicaNotAvailable)?;
        let Entry { log, mode, .. } = &*entry;
        let attempt = async {
            if needs_latest || matches!(mode, Mode::Replica(_, it) if it.segments().is_err()) {
                entry.catch_up().await?;
            }
            let log = log.clone();
            self.blocking(pool, move || work(&log)).await
        };
        let error = match attempt.await {
            Ok(found) => return Ok(found),
            Err(TieredError::OutOfRange { .. }) => {
                return Err(ResponseError::OffsetOutOfRange.into());
            }
            Err(TieredError::Closed) => return Err(ResponseError::NotLeaderOrFollower.into()),
            Err(error) => chain(&error),
        };
        metrics::read_failed();
        tracing::error!(log = log.log().name(), error, "cannot read from tiered storage");
        sleep(ERROR_DELAY).await;
        // Clients retry this. `OFFSET_OUT_OF_RANGE` would make them skip records.
        Err(ResponseError::KafkaStorageError.into())
    }
}
