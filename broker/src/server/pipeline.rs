//! A connection's produce requests that are appended and await a sync or replication.
//!
//! The connection appends the next request meanwhile, so that one sync or follower fetch covers
//! several. Responses keep the request order.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use alluvium_zerocopy_net::Response;
use futures_util::future::poll_immediate;

use super::admission::Slot;
use super::departure::watching;
use crate::api::PendingProduce;
use crate::cluster::java_brokers;
use crate::net::{Disconnect, Frame, Header, Peer, Reply, Stream, UsedDisks};
use crate::state::BrokerState;

/// Waiting requests per connection. An idempotent producer sends at most five per partition.
const MAX_DEPTH: usize = 64;
/// How long a sync is put off for requests that have already arrived.
const MAX_SYNC_DELAY: Duration = Duration::from_millis(10);
/// The [weight](PendingProduce::weight) of the requests from which a sync is not put off.
const MAX_UNSYNCED_WEIGHT: usize = 2000;

#[derive(Debug)]
pub(super) struct Pipeline {
    requests: VecDeque<PendingProduce>,
    /// The time of the oldest append that awaits a sync.
    unsynced_since: Option<Instant>,
    pub(super) disks: UsedDisks,
    /// `None` once the client has left.
    pub(super) slot: Option<Slot>,
}

impl Pipeline {
    pub(super) fn new(slot: Slot) -> Self {
        let (requests, disks) = Default::default();
        Self { requests, unsynced_since: None, disks, slot: Some(slot) }
    }

    /// Appends the records of a request, and queues it for its response.
    pub(super) async fn append(
        &mut self,
        state: &BrokerState,
        peer: &Peer<'_>,
        header: &Header,
        frame: &mut Frame,
    ) -> Result<(), Disconnect> {
        let started = PendingProduce::start(state, &peer.access, header, frame, &mut self.disks);
        let request = watching(peer.stream, &mut self.slot, started).await?;
        if request.as_ref().is_some_and(PendingProduce::awaits_sync) {
            self.unsynced_since.get_or_insert_with(Instant::now);
        }
        self.requests.extend(request);
        Ok(())
    }

    /// Returns whether a sync is due, and may first wait for the append of another request.
    pub(super) fn may_put_off_sync(&self, state: &BrokerState) -> bool {
        self.unsynced_since.is_some_and(|it| it.elapsed() < MAX_SYNC_DELAY)
            && self.has_room(state)
            && self.requests.iter().map(PendingProduce::weight).sum::<usize>() < MAX_UNSYNCED_WEIGHT
    }

    /// Runs the syncs that are due, and returns whether there were any.
    pub(super) async fn sync(&mut self, state: &BrokerState, stream: &Stream) -> bool {
        let is_due = self.unsynced_since.take().is_some();
        if is_due {
            let synced = PendingProduce::sync_all(state, self.requests.make_contiguous());
            watching(stream, &mut self.slot, synced).await;
        }
        is_due
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns whether the connection may append another request before the earlier ones commit.
    pub(super) fn has_room(&self, state: &BrokerState) -> bool {
        // A restarted Java broker deduplicates only a producer's last batch, so it must not
        // replicate several that the producer may still retry.
        state.cluster().is_none_or(|it| java_brokers(&it.image()).next().is_none())
            && self.requests.len() < MAX_DEPTH
            && !self.requests.back().is_some_and(PendingProduce::is_over_quota)
    }

    /// Waits until the oldest request can be answered. This method is cancel safe.
    pub(super) async fn settle_first(&mut self) {
        match self.requests.front_mut() {
            Some(first) if !first.awaits_sync() => first.settle().await,
            _ => std::future::pending().await,
        }
    }

    /// Removes the leading requests that can be answered, and returns their responses as one write.
    pub(super) async fn take_settled(
        &mut self,
        state: &BrokerState,
        local: SocketAddr,
    ) -> Result<Reply, Disconnect> {
        let mut responses = Response::new();
        while poll_immediate(self.settle_first()).await.is_some()
            && let Some(settled) = self.requests.pop_front()
        {
            responses.push_bytes(settled.respond(state, local)?.into_frame());
        }
        Ok(Reply(responses))
    }
}
