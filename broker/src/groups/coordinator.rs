//! Loads and unloads offsets partitions, and routes each group to its shard.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Instant;

use alluvium_log_manager::Log;
use alluvium_log_manager::tasks::Lane;
use alluvium_record_format::Uuid;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout_at;

use super::limits::Limits;
use super::load::{Replay, replicated};
use super::partition::{Partition, now};
use super::records::partition_for;
use super::{Deferred, MAX_STRING_BYTES, Now, OffsetsLog, Outcome, Shard};
use crate::blocking::spawn;
use crate::settings::GroupSettings;

/// The coordinator for the groups in the loaded partitions of `__consumer_offsets`.
#[doc(alias = "GroupCoordinatorService")]
#[derive(Debug)]
pub(crate) struct Coordinator {
    limits: Arc<Limits>,
    /// Zero until the first partition is loaded.
    partition_count: AtomicI32,
    partitions: RwLock<BTreeMap<i32, Running>>,
}

/// A partition and its task. Dropping it fails the waiting requests with `NOT_COORDINATOR`.
#[derive(Debug)]
struct Running {
    partition: Arc<Partition>,
    task: JoinHandle<()>,
    reload: Arc<Notify>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        self.partition.set(Err(ResponseError::NotCoordinator));
    }
}

impl Coordinator {
    pub(crate) fn new(settings: GroupSettings) -> Self {
        Self {
            limits: Limits::new(settings),
            partition_count: AtomicI32::new(0),
            partitions: RwLock::default(),
        }
    }

    pub(crate) fn settings(&self) -> &GroupSettings {
        &self.limits.settings
    }

    /// Loads partition `index` of `count` in the background, replacing any earlier load.
    pub(crate) fn load(&self, index: i32, count: i32, log: impl OffsetsLog) {
        self.unload(index);
        self.partition_count.store(count, Ordering::Relaxed);
        let limits = Arc::clone(&self.limits);
        let replay = move |log: &Log| {
            let belongs = |group: &str| partition_for(group, count) == Some(index);
            let _span = tracing::info_span!("offsets", partition = index).entered();
            let read = AssertUnwindSafe(|| Replay::read(log)?.into_shard(&limits, belongs, now()));
            catch_unwind(read).unwrap_or_else(|_panic| Err(anyhow::anyhow!("the replay panicked")))
        };
        let partition = Arc::new(Partition::loading());
        let driven = Arc::clone(&partition);
        let codec = self.limits.settings.codec;
        let reload = Arc::new(Notify::new());
        let is_outdated = Arc::clone(&reload);
        let task = spawn(async move {
            loop {
                // The previous shard's last append may still be running.
                for lane in [Lane::Append, Lane::Commit] {
                    log.log().unblock(lane, |_| ()).await;
                }
                replicated(log.log(), index).await;
                let shard = log.log().unblock(Lane::Admin, replay.clone()).await;
                driven.set(shard.map_err(|error| {
                    tracing::error!(
                        "cannot load the groups in __consumer_offsets-{index}: {error:#}"
                    );
                    ResponseError::CoordinatorNotAvailable
                }));
                let serve =
                    async { tokio::try_join!(driven.run_timers(), driven.run_writer(&log, codec)) };
                tokio::select! {
                    _ = serve => return,
                    () = is_outdated.notified() => {}
                }
                driven.start_reload();
            }
        });
        self.partitions.write().insert(index, Running { partition, task, reload });
    }

    /// Reads a loaded partition again, after a transaction marker was appended to it.
    pub(crate) fn reload(&self, index: i32) {
        if let Some(running) = self.partitions.read().get(&index) {
            running.reload.notify_one();
        }
    }

    /// Stops coordinating a partition's groups and cancels the wait for its current append.
    pub(crate) fn unload(&self, index: i32) {
        let running = self.partitions.write().remove(&index);
        drop(running);
    }

    /// Waits for queued writes, up to the commit timeout, and unloads every partition.
    pub(crate) async fn stop(&self) {
        let deadline = self.deadline();
        for partition in self.all() {
            if let Ok(Some(barrier)) = partition.with(|shard, _| shard.barrier()) {
                timeout_at(deadline.into(), barrier).await.ok();
            }
        }
        self.partitions.write().clear();
    }

    /// Returns the time until which a request that arrives now waits for loading and writes.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.limits.settings.commit_timeout
    }

    /// Runs an operation on a group's shard. Waits until `deadline` if the shard is loading.
    pub(crate) async fn with<T>(
        &self,
        group: &str,
        deadline: Instant,
        operation: impl FnOnce(&mut Shard, Now) -> Outcome<T>,
    ) -> Outcome<T> {
        if group.len() > MAX_STRING_BYTES {
            return Err(ResponseError::InvalidGroupId);
        }
        let partition = partition_for(group, self.partition_count.load(Ordering::Relaxed))
            .and_then(|index| Some(Arc::clone(&self.partitions.read().get(&index)?.partition)))
            .ok_or(ResponseError::NotCoordinator)?;
        partition.loaded(deadline).await;
        partition.with(operation)?
    }

    /// Waits until a write is committed. After a timeout, it may still be committed later.
    pub(crate) async fn committed(write: Outcome<Deferred>, deadline: Instant) -> Outcome {
        match timeout_at(deadline.into(), write?).await {
            Ok(outcome) => outcome.unwrap_or(Err(ResponseError::NotCoordinator)),
            Err(_elapsed) => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// Lists the groups. Fails rather than omit those of a partition that is not loaded.
    pub(crate) async fn list(&self) -> Outcome<Vec<ListedGroup>> {
        let (mut groups, deadline) = (Vec::new(), self.deadline());
        for partition in self.all() {
            partition.loaded(deadline).await;
            partition.with(|shard, _| groups.extend(shard.list()))?;
        }
        Ok(groups)
    }

    /// Queues the deletion of a deleted topic's offsets.
    pub(crate) fn topic_deleted(&self, name: &str, id: Uuid) {
        for partition in self.all() {
            partition.delete_topic(name, id);
        }
    }

    fn all(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().map(|it| Arc::clone(&it.partition)).collect()
    }
}
