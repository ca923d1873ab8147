//! A producer and consumer of `__remote_log_metadata`.
//!
//! Partitions are read on demand, up to their committed end: before each pass and after each write.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_log_manager::read::RecordDecoder;
use alluvium_record_format::{Entries, Position, Uuid};
use alluvium_tiered::{PartitionId, RemoteSegment, SegmentSet};
use anyhow::{Context, ensure};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::leader::{EARLIEST, LATEST, LeaderClient};
use super::{Key, records};
use crate::cluster::Cluster;
use crate::topic::METADATA_TOPIC;

const MAX_BATCH_BYTES: usize = 64 << 20;
/// How long a caller waits for the topic's creation or for a leader change.
const PATIENCE: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

#[doc(alias = "TopicBasedRemoteLogMetadataManager")]
#[derive(Debug)]
pub(super) struct MetadataTopic {
    pub(super) cluster: Arc<Cluster>,
    pub(super) stopping: watch::Sender<bool>,
    /// By the ID of the metadata topic too, so that a recreated topic is read from its start.
    shards: Mutex<HashMap<(Uuid, i32), Arc<Shard>>>,
}

/// One partition of the topic.
#[derive(Debug, Default)]
struct Shard {
    index: i32,
    /// The idle connection. The lock serializes all requests.
    client: tokio::sync::Mutex<Option<LeaderClient>>,
    view: Mutex<View>,
}

#[derive(Debug, Default)]
struct View {
    segments: HashMap<Key, SegmentSet>,
    next_offset: i64,
    /// Everything that was committed before this time has been applied.
    complete_at: Option<Instant>,
}

impl MetadataTopic {
    pub(super) fn new(cluster: &Arc<Cluster>, stopping: watch::Sender<bool>) -> Self {
        Self { cluster: Arc::clone(cluster), stopping, shards: Mutex::default() }
    }

    /// Returns a partition's segments, or `None` before the first `catch_up`.
    pub(super) fn segments(&self, id: &PartitionId) -> Option<SegmentSet> {
        let shard = self.shard(id)?;
        let view = shard.view.lock();
        view.complete_at?;
        Some(view.segments.get(&(id.topic_id, id.partition)).cloned().unwrap_or_default())
    }

    /// Applies every record about `id` that was committed before this call.
    pub(super) async fn catch_up(&self, id: &PartitionId) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            match self.try_catch_up(id, began).await {
                Err(_) if began.elapsed() < PATIENCE => tokio::time::sleep(RETRY_BACKOFF).await,
                result => return result,
            }
        }
    }

    async fn try_catch_up(&self, id: &PartitionId, began: Instant) -> anyhow::Result<()> {
        let shard = self.shard_or_create(id)?;
        let mut idle = shard.client.lock().await;
        if shard.view.lock().complete_at <= Some(began) {
            let mut client = self.connect(&shard, idle.take()).await?;
            shard.read_to_end(&mut client).await?;
            *idle = Some(client);
        }
        Ok(())
    }

    /// Commits a change and reads it back. It is not retried, so it is never written twice.
    pub(super) async fn record(&self, segment: &RemoteSegment) -> anyhow::Result<()> {
        // Replaces a connection that failed during a long upload.
        self.catch_up(&segment.key.partition).await?;
        let shard = self.shard_or_create(&segment.key.partition)?;
        let mut idle = shard.client.lock().await;
        let mut client = self.connect(&shard, idle.take()).await?;
        let offset = client.produce(records::batch(segment)?).await?;
        shard.read_to_end(&mut client).await?;
        *idle = Some(client);
        ensure!(shard.view.lock().next_offset > offset, "offset {offset} is not committed");
        Ok(())
    }

    fn shard(&self, id: &PartitionId) -> Option<Arc<Shard>> {
        let image = self.cluster.image();
        let topic = image.topic(METADATA_TOPIC)?;
        let index = records::partition_for(id, topic.partitions().count())?;
        let new = || Arc::new(Shard { index, ..Shard::default() });
        Some(Arc::clone(self.shards.lock().entry((topic.id(), index)).or_insert_with(new)))
    }

    fn shard_or_create(&self, id: &PartitionId) -> anyhow::Result<Arc<Shard>> {
        self.shard(id).with_context(|| {
            self.cluster.auto_create(METADATA_TOPIC, None);
            "the topic does not exist yet"
        })
    }

    async fn connect(
        &self,
        shard: &Shard,
        idle: Option<LeaderClient>,
    ) -> anyhow::Result<LeaderClient> {
        match idle.filter(|client| client.is_current(&self.cluster)) {
            Some(client) => Ok(client),
            None => LeaderClient::connect(&self.cluster, METADATA_TOPIC, shard.index).await,
        }
    }
}

impl Shard {
    async fn read_to_end(&self, client: &mut LeaderClient) -> anyhow::Result<()> {
        let began = Instant::now();
        // Unlike a fetch, this fails while a new leader's high watermark is stale (KIP-207).
        let (end, _) = client.offset(LATEST).await?;
        let mut next = self.view.lock().next_offset;
        if next != end {
            let (start, _) = client.offset(EARLIEST).await?;
            if !(start..end).contains(&next) {
                tracing::warn!(
                    partition = self.index,
                    start,
                    end,
                    next,
                    "{METADATA_TOPIC} was truncated"
                );
                *self.view.lock() = View { next_offset: start, ..View::default() };
                next = start;
            }
        }
        while next < end {
            let batches = client.fetch(next).await?;
            let applied = tokio::task::block_in_place(|| self.view.lock().apply(&batches));
            next =
                applied.with_context(|| format!("partition {}, from offset {next}", self.index))?;
        }
        self.view.lock().complete_at = Some(began);
        Ok(())
    }
}

impl View {
    /// Applies a fetch response and returns the next offset. Never skips an unreadable record.
    fn apply(&mut self, batches: &[u8]) -> anyhow::Result<i64> {
        let (from, mut decoder) = (self.next_offset, RecordDecoder::new(MAX_BATCH_BYTES));
        // The last batch can be incomplete. A malformed one is the first of the next response.
        for entry in Entries::new(batches, Position::new(0)).map_while(Result::ok) {
            entry.verify_crc()?;
            let failure = decoder.visit(&entry, |record| {
                if record.offset.get() < self.next_offset {
                    return ControlFlow::Continue(());
                }
                let value = record.value.unwrap_or_default();
                if let Err(error) = records::apply(&mut self.segments, value) {
                    return ControlFlow::Break(error);
                }
                self.next_offset = record.offset.get().saturating_add(1);
                ControlFlow::Continue(())
            })?;
            failure.map_or(Ok(()), Err)?;
        }
        ensure!(self.next_offset > from, "the response has no valid record");
        Ok(self.next_offset)
    }
}
