//! Drives one shard: supplies the time, fires its timers and appends its writes.

use std::sync::Arc;
use std::time::Instant;

use alluvium_log_manager::Log;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::{Codec, Uuid};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout_at;

use super::limits::exceeded;
use super::records::{self, Write};
use super::{Now, Outcome, Shard};

/// The limit on a batch before compression.
const MAX_BATCH_BYTES: usize = 64 << 20;

/// A partition of `__consumer_offsets` that this broker leads.
#[doc(alias = "PartitionWriter")]
pub(crate) trait OffsetsLog: Send + Sync + 'static {
    /// Returns the local log, from which the groups are loaded.
    fn log(&self) -> &Log;

    /// Appends a record batch and waits until it is committed, without blocking the thread.
    ///
    /// Calls never overlap, and need no timeout because requests have their own. The error is sent
    /// to clients, and the coordinator discards the changes. If a failed batch could still be
    /// committed, the owner must unload or reload the partition. The append must use
    /// [`Log::unblock`], so that a reload can wait for a cancelled one.
    fn append(&self, batch: Vec<u8>) -> impl Future<Output = Outcome> + Send;
}

/// A shard and its wakeups. The lock is never held during I/O.
#[derive(Debug)]
pub(super) struct Partition {
    /// The shard, or the error for requests while there is none.
    shard: Mutex<Outcome<Shard>>,
    is_loading: watch::Sender<bool>,
    /// Topics deleted during loading. Locked before `shard`.
    deleted_topics: Mutex<Vec<(String, Uuid)>>,
    has_writes: Notify,
    deadline_moved: Notify,
}

impl Partition {
    pub(super) fn loading() -> Self {
        Self {
            shard: Mutex::new(Err(ResponseError::CoordinatorLoadInProgress)),
            is_loading: watch::Sender::new(true),
            deleted_topics: Mutex::default(),
            has_writes: Notify::new(),
            deadline_moved: Notify::new(),
        }
    }

    /// Ends loading, or closes the partition with an error. A closed partition stays closed.
    pub(super) fn set(&self, mut new: Outcome<Shard>) {
        let mut deleted = self.deleted_topics.lock();
        if let Ok(shard) = &mut new {
            deleted.drain(..).for_each(|(name, id)| shard.delete_topic(&name, id));
        }
        let mut shard = self.shard.lock();
        if self.is_loading.send_replace(false) || new.is_err() {
            *shard = new;
        }
    }

    /// Discards the shard, so that requests wait for the next [`set`](Self::set).
    pub(super) fn start_reload(&self) {
        let mut shard = self.shard.lock();
        if shard.is_ok() {
            *shard = Err(ResponseError::CoordinatorLoadInProgress);
            self.is_loading.send_replace(true);
        }
    }

    /// Queues the deletion of a topic's offsets, now or when loading ends.
    pub(super) fn delete_topic(&self, name: &str, id: Uuid) {
        let mut deleted = self.deleted_topics.lock();
        let queued = self.with(|shard, _| shard.delete_topic(name, id));
        if queued == Err(ResponseError::CoordinatorLoadInProgress) {
            deleted.push((name.to_owned(), id));
        }
    }

    /// Waits until loading ends or the deadline passes.
    pub(super) async fn loaded(&self, deadline: Instant) {
        let mut is_loading = self.is_loading.subscribe();
        timeout_at(deadline.into(), is_loading.wait_for(|it| !it)).await.ok();
    }

    pub(super) fn with<T>(&self, operation: impl FnOnce(&mut Shard, Now) -> T) -> Outcome<T> {
        let mut shard = self.shard.lock();
        let shard = shard.as_mut().map_err(|error| *error)?;
        let (deadline, had_writes) = (shard.deadline(), shard.has_writes());
        let result = operation(shard, now());
        if shard.has_writes() && !had_writes {
            self.has_writes.notify_one();
        }
        if shard.deadline() < deadline {
            self.deadline_moved.notify_one();
        }
        Ok(result)
    }

    /// Fires timers until the partition is closed.
    pub(super) async fn run_timers(&self) -> Outcome {
        loop {
            let deadline = self.with(|shard, _| shard.deadline())?;
            timeout_at(deadline.into(), self.deadline_moved.notified()).await.ok();
            self.with(Shard::tick)?;
        }
    }

    /// Appends until the partition is closed. Writes queued during an append share the next batch.
    pub(super) async fn run_writer(&self, log: &impl OffsetsLog, codec: Codec) -> Outcome {
        loop {
            while !self.with(|shard, _| shard.has_writes())? {
                self.has_writes.notified().await;
            }
            let config = log.log().config();
            let max_bytes = config.max_message_bytes().min(config.roll_bytes());
            let max_bytes = MAX_BATCH_BYTES.min(max_bytes as usize);
            let writes = self.with(|shard, _| shard.next_batch(max_bytes))?;
            let outcome = append(log, &writes, codec, max_bytes).await;
            self.with(|shard, now| shard.written(writes.len(), outcome, now))?;
        }
    }
}

async fn append(log: &impl OffsetsLog, writes: &[Arc<Write>], codec: Codec, max: usize) -> Outcome {
    if writes.iter().all(|write| write.changes.is_empty()) {
        return Ok(());
    }
    let too_large = ResponseError::MessageTooLarge;
    if writes.iter().any(|write| write.size() > MAX_BATCH_BYTES) {
        return Err(exceeded("uncompressed batch bytes", MAX_BATCH_BYTES, too_large));
    }
    let batch = records::encode(writes, codec, now().unix_ms).map_err(|error| {
        tracing::error!("cannot encode group records: {error:#}");
        ResponseError::UnknownServerError
    })?;
    if batch.len() > max {
        return Err(exceeded("max.message.bytes of __consumer_offsets", max, too_large));
    }
    log.append(batch).await
}

pub(super) fn now() -> Now {
    Now { instant: Instant::now(), unix_ms: SystemClock.now().get() }
}
