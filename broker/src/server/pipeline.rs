//! A connection's produce requests that await their appends, a sync or replication.
//!
//! The connection first reads the requests that have arrived, so that one handover, sync or
//! follower fetch covers several. Appends and responses keep the request order.

use std::collections::VecDeque;
use std::mem::take;
use std::net::SocketAddr;
use std::time::Duration;

use alluvium_zerocopy_net::{Response, SocketSender};
use futures_util::future::poll_immediate;

use super::connection::send;
use crate::api::{PendingProduce, PlannedProduce, append_all};
use crate::cluster::java_brokers;
use crate::net::{Disconnect, Reply, Stream};
use crate::state::BrokerState;

/// Requests per connection. An idempotent producer sends at most five per partition.
const MAX_DEPTH: usize = 64;
/// The bytes that end a handover. Small frames are not charged to the memory budget.
const MAX_PLANNED_BYTES: usize = 64 << 10;
/// Bounds the [weight](PendingProduce::weight) on a standalone broker, which has no waiting quota.
const MAX_WEIGHT: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The requests that are appended. They precede those in `planned`.
    appended: VecDeque<PendingProduce>,
    pub(super) planned: Vec<PlannedProduce>,
    /// The number of requests that shared the last syncs.
    last_group: usize,
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.appended.is_empty() && self.planned.is_empty()
    }

    /// Returns whether the connection may read another request.
    pub(super) fn has_room(&self, state: &BrokerState) -> bool {
        let may_wait = || match state.cluster() {
            // A restarted Java broker deduplicates only a producer's last batch, so it must not
            // replicate several that the producer may still retry.
            Some(cluster) if java_brokers(&cluster.image()).next().is_some() => false,
            Some(_) => !self.appended.back().is_some_and(PendingProduce::is_over_quota),
            None => self.appended.iter().map(PendingProduce::weight).sum::<usize>() < MAX_WEIGHT,
        };
        let depth = self.appended.len() + self.planned.len();
        let bytes: usize = self.planned.iter().map(|it| it.frame.bytes.len()).sum();
        depth == 0 || (depth < MAX_DEPTH && bytes < MAX_PLANNED_BYTES && may_wait())
    }

    /// Returns whether a request awaits [`Self::write`].
    pub(super) fn has_writes(&self) -> bool {
        !self.planned.is_empty() || self.unsynced() > 0
    }

    /// Runs the planned appends or, if there are none, the syncs that earlier appends owe.
    ///
    /// Requests that arrive between the two share the syncs. If `may_sync` and the handover is as
    /// large as the last group, none is expected, so one trip does both.
    pub(super) async fn write(&mut self, state: &BrokerState, may_sync: bool) {
        let planned = take(&mut self.planned);
        let syncs = planned.is_empty()
            || (may_sync && planned.len() >= self.last_group && self.unsynced() == 0);
        self.appended.extend(append_all(state, planned, syncs).await);
        if syncs {
            self.last_group = self.unsynced();
            PendingProduce::sync_all(state, self.appended.make_contiguous()).await;
        }
    }

    /// Runs every append and sync.
    pub(super) async fn finish_writes(&mut self, state: &BrokerState) {
        while self.has_writes() {
            self.write(state, true).await;
        }
    }

    /// Waits until the oldest request can be answered. This method is cancel safe.
    pub(super) async fn settle_first(&mut self) {
        match self.appended.front_mut() {
            Some(first) if !first.awaits_sync() => first.settle().await,
            _ => std::future::pending().await,
        }
    }

    /// Removes the leading requests that can be answered, and sends their responses as one write.
    pub(super) async fn respond(
        &mut self,
        state: &BrokerState,
        (stream, sender, local): (&mut Stream, &mut SocketSender, SocketAddr),
        stall: Duration,
    ) -> Result<(), Disconnect> {
        let mut responses = Response::new();
        // Held until the send ends, as backpressure on a client that reads no responses.
        let mut memory = Vec::new();
        let mut result = Ok(());
        while result.is_ok()
            && poll_immediate(self.settle_first()).await.is_some()
            && let Some(mut settled) = self.appended.pop_front()
        {
            memory.extend(settled.memory.take());
            result = settled.respond(state, local, &mut responses);
        }
        send(stream, sender, Reply(responses), stall).await.and(result)
    }

    fn unsynced(&self) -> usize {
        self.appended.iter().filter(|it| it.awaits_sync()).count()
    }
}
