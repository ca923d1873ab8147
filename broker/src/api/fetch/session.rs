//! Incremental fetch sessions (KIP-227).
//!
//! A session belongs to its connection and ends with it, so there is no cache to evict from. A
//! client that reconnects gets `FETCH_SESSION_ID_NOT_FOUND` and sends a full fetch. On a
//! standalone broker, every session lasts for one request.

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use alluvium_log_manager::read::Changed;
use alluvium_log_manager::tasks::Disk;
use alluvium_metadata::Acls;
use kafka_protocol::ResponseError;

use super::progress::{Disks, Progress};
use super::request::{Request, TopicKey};
use crate::api::lookup::Local;
use crate::blocking::await_room;
use crate::replicas::{
    Changes, Client, FetchPartition, Replicas, Share, Watch, next_session_epoch,
};
use crate::state::BrokerState;

/// The partitions that a client fetches.
#[derive(Debug)]
pub(crate) struct Session {
    /// 0 if the session lasts for one request.
    pub(super) id: i32,
    next_epoch: i32,
    client: Client,
    uses_topic_ids: bool,
    /// The ACLs at the last request.
    acls: Option<Acls>,
    pub(super) slots: Vec<Option<Slot>>,
    free: Vec<usize>,
    by_key: HashMap<(TopicKey, i32), usize>,
    /// The slots to read next, in order.
    pub(super) queue: Vec<usize>,
    pub(super) changes: Arc<Changes>,
    pub(super) disks: Disks,
    /// Shares of the session quota and the partition quota.
    shares: (Share, Share),
}

/// One partition of a session.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) topic: TopicKey,
    pub(super) position: FetchPartition,
    /// The local replica, once it is resolved.
    pub(super) local: Option<Local>,
    /// Reports a replica's changes to the session.
    pub(super) watch: Option<Watch>,
    /// Completes when a standalone log has changed since the last read.
    pub(super) changed: Option<Changed>,
    /// The high watermark and log start offset that the client knows.
    pub(super) sent: Option<(i64, i64)>,
    pub(super) is_queued: bool,
    pub(super) progress: Progress,
}

impl Slot {
    /// Finds the local replica ahead of the read, which reports any error.
    pub(super) fn resolve(&mut self, state: &BrokerState) {
        if self.local.is_none() {
            self.local = Local::find(state, self.topic.as_ref(), self.position.partition).ok();
        }
    }
}

impl Session {
    /// Creates a session for a full fetch. It gets an ID if requested and within the limits.
    pub(super) fn open(replicas: Option<&Replicas>, request: &Request) -> Self {
        let count = request.topics.iter().map(|it| it.partitions.len()).sum();
        let mut session = Self {
            id: 0,
            next_epoch: 1,
            client: request.client(),
            uses_topic_ids: request.uses_topic_ids(),
            acls: None,
            slots: Vec::with_capacity(count),
            free: Vec::new(),
            by_key: HashMap::new(),
            queue: Vec::with_capacity(count),
            changes: Arc::default(),
            disks: Disks::default(),
            shares: Default::default(),
        };
        session.update(request, replicas.is_some());
        if request.session_epoch == 0
            && let Some(replicas) = replicas.filter(|_| session.reserve(replicas))
        {
            session.id = replicas.next_session_id();
        }
        session
    }

    /// Applies an incremental fetch. An error ends the session.
    pub(super) fn resume(
        mut self,
        replicas: Option<&Replicas>,
        request: &Request,
    ) -> Result<Self, ResponseError> {
        if request.session_id != self.id || request.client() != self.client {
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        if request.session_epoch != self.next_epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if request.uses_topic_ids() != self.uses_topic_ids {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        self.next_epoch = next_session_epoch(self.next_epoch);
        self.update(request, true);
        self.forget(request);
        if self.reserve(replicas) { Ok(self) } else { Err(ResponseError::FetchSessionIdNotFound) }
    }

    /// Queues every slot if the ACLs changed, so that an idle partition reports a revocation.
    pub(super) fn adopt(&mut self, acls: Option<&Acls>) {
        if std::mem::replace(&mut self.acls, acls.cloned()).as_ref() != acls {
            (0..self.slots.len()).for_each(|at| enqueue(&mut self.slots, &mut self.queue, at));
        }
    }

    /// Queues the slots whose partitions changed.
    pub(super) fn collect_changes(&mut self) {
        self.changes.drain(|at| enqueue(&mut self.slots, &mut self.queue, at));
    }

    /// Waits until another thread may wait for the disk of each queued slot.
    pub(super) async fn await_room(&mut self, state: &BrokerState) {
        for disk in self.queued_disks(state) {
            await_room(&disk).await;
        }
    }

    pub(super) fn queued_disks(&mut self, state: &BrokerState) -> Vec<Disk> {
        let mut disks = BTreeMap::new();
        for &at in &self.queue {
            let Some(slot) = &mut self.slots[at] else { continue };
            slot.resolve(state);
            disks.extend(
                slot.local.iter().map(|it| it.log().disk()).map(|it| (it.id(), it.clone())),
            );
        }
        disks.into_values().collect()
    }

    /// Waits until a partition changes.
    pub(super) async fn changed(&mut self, is_standalone: bool) {
        if !is_standalone {
            return tokio::select! {
                () = self.changes.any() => {}
                () = self.disks.caught_up() => {}
            };
        }
        poll_fn(|context| {
            let mut waits = self.slots.iter_mut().flatten().filter_map(|it| it.changed.as_mut());
            if waits.any(|it| Pin::new(it).poll(context).is_ready()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Without `is_indexed`, a repeated partition gets another slot.
    fn update(&mut self, request: &Request, is_indexed: bool) {
        for topic in &request.topics {
            for &position in &topic.partitions {
                let key = || (topic.key.clone(), position.partition);
                let mut vacant = || self.free.pop().unwrap_or(self.slots.len());
                let at = if is_indexed {
                    *self.by_key.entry(key()).or_insert_with(vacant)
                } else {
                    vacant()
                };
                if at == self.slots.len() {
                    self.slots.push(None);
                }
                let new = || Slot {
                    topic: topic.key.clone(),
                    position,
                    local: None,
                    watch: None,
                    changed: None,
                    sent: None,
                    is_queued: false,
                    progress: Progress::Due,
                };
                let slot = self.slots[at].get_or_insert_with(new);
                // The client may have discarded the previous epoch's last response.
                if slot.position.current_leader_epoch != position.current_leader_epoch {
                    slot.sent = None;
                }
                slot.position = position;
                enqueue(&mut self.slots, &mut self.queue, at);
            }
        }
    }

    fn forget(&mut self, request: &Request) {
        for at in request.forgotten.iter().filter_map(|key| self.by_key.remove(key)) {
            self.slots[at] = None;
            self.free.push(at);
        }
        self.queue.retain(|&at| self.slots[at].is_some());
    }

    fn reserve(&mut self, replicas: Option<&Replicas>) -> bool {
        let Some(limits) = replicas.map(|it| &it.limits) else { return false };
        let class = if self.client.is_follower() { &limits.followers } else { &limits.consumers };
        class.sessions.grow(&mut self.shares.0, 1)
            && class.partitions.grow(&mut self.shares.1, self.slots.len())
    }
}

fn enqueue(slots: &mut [Option<Slot>], queue: &mut Vec<usize>, at: usize) {
    if let Some(Some(slot)) = slots.get_mut(at)
        && !slot.is_queued
    {
        slot.is_queued = true;
        queue.push(at);
    }
}
