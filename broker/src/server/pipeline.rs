//! A connection's produce requests that await their appends, a sync or replication.
//!
//! The connection reads the next request meanwhile, so that one handover, sync or follower fetch
//! covers several. Appends and responses keep the request order.

use std::collections::VecDeque;
use std::future::pending;
use std::net::SocketAddr;

use alluvium_zerocopy_net::Response;
use futures_util::future::poll_immediate;

use crate::api::{AppendQueue, PendingProduce, PlannedProduce};
use crate::cluster::java_brokers;
use crate::net::{Disconnect, Reply, Reservation, SMALL};
use crate::state::BrokerState;

/// Requests per connection. An idempotent producer sends at most five per partition.
const MAX_DEPTH: usize = 64;
/// Bounds the [weight](PendingProduce::weight) on a standalone broker, which has no waiting quota.
const MAX_WEIGHT: usize = 2000;

/// Whether a pipeline has requests, and room for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Empty,
    Partial,
    Full,
}

#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The requests that are appended. They precede those in `queue`.
    appended: VecDeque<PendingProduce>,
    queue: AppendQueue,
    /// The number of requests that shared the last syncs.
    last_group: usize,
}

/// The responses that are ready, as one write.
#[derive(Debug)]
pub(super) struct Answers {
    pub(super) reply: Reply,
    /// Held until the write ends, as backpressure on a client that reads no responses.
    pub(super) _memory: Vec<Reservation>,
    /// Closes the connection after the write.
    pub(super) result: Result<(), Disconnect>,
}

impl Pipeline {
    pub(super) async fn push(&mut self, state: &BrokerState, request: PlannedProduce) {
        if request.depends_on_earlier_appends(state) {
            self.finish_appends(state).await;
        }
        self.queue.push(state, request).await;
    }

    pub(super) fn load(&self, state: &BrokerState) -> Load {
        let depth = self.appended.len() + self.queue.len();
        if depth == 0 {
            return Load::Empty;
        }
        let may_wait = match state.cluster() {
            // A restarted Java broker deduplicates only a producer's last batch, so it must not
            // replicate several that the producer may still retry.
            Some(cluster) if java_brokers(&cluster.image()).next().is_some() => false,
            Some(_) => !self.appended.back().is_some_and(PendingProduce::is_over_quota),
            None => self.appended.iter().map(PendingProduce::weight).sum::<usize>() < MAX_WEIGHT,
        };
        let has_room = may_wait
            && depth < MAX_DEPTH
            // Small frames are not charged to the memory budget.
            && self.queue.waiting_bytes() < SMALL
            // Requests that arrive during a sync share the next one with those that its responses
            // prompt. Reading them now would split a producer's window into two groups for good.
            && !self.appended.iter().any(PendingProduce::is_syncing);
        if has_room { Load::Partial } else { Load::Full }
    }

    /// Returns whether [`Self::start`] has work.
    pub(super) fn can_start(&self) -> bool {
        !self.queue.is_running() && (self.queue.len() > 0 || self.has_due_syncs())
    }

    /// Hands over the queued appends or, once they have all ended, the syncs that they owe.
    ///
    /// A handover that is as large as the last group probably has the producer's whole window. Its
    /// job starts the syncs itself, which saves a trip.
    pub(super) fn start(&mut self, state: &BrokerState, is_followed: bool) {
        if !self.can_start() {
            return;
        }
        let queued = self.queue.len();
        if queued == 0 {
            self.last_group = self.appended.iter().filter(|it| it.has_due_syncs()).count();
            return self.appended.iter_mut().for_each(|it| it.start_syncs(state));
        }
        let is_whole = queued >= self.last_group && !is_followed && !self.has_due_syncs();
        if is_whole {
            self.last_group = queued;
        }
        self.queue.start(state, is_whole);
    }

    /// Waits until a handover ends or a request can be answered. This method is cancel safe.
    pub(super) async fn progress(&mut self, state: &BrokerState) {
        let first = self.appended.front_mut();
        let settled = async {
            first?.settle(state).await;
            Some(())
        };
        tokio::select! {
            biased;
            Some(()) = settled => {}
            Some(()) = self.queue.wait() => self.appended.extend(self.queue.take(state)),
            else => pending().await,
        }
    }

    /// Runs every append and sync, but does not wait for replication.
    pub(super) async fn finish_writes(&mut self, state: &BrokerState) {
        self.finish_appends(state).await;
        self.start(state, false);
        for request in &mut self.appended {
            request.synced(state).await;
        }
    }

    /// Removes the leading requests that can be answered. Never waits.
    pub(super) async fn answer(&mut self, state: &BrokerState, local: SocketAddr) -> Answers {
        let mut responses = Response::new();
        let mut memory = Vec::new();
        let mut result = Ok(());
        while result.is_ok()
            && let Some(first) = self.appended.front_mut()
            && poll_immediate(first.settle(state)).await.is_some()
            && let Some(mut settled) = self.appended.pop_front()
        {
            memory.extend(settled.memory.take());
            result = settled.respond(state, local, &mut responses);
        }
        Answers { reply: Reply(responses), _memory: memory, result }
    }

    async fn finish_appends(&mut self, state: &BrokerState) {
        while self.queue.len() > 0 {
            self.queue.start(state, false);
            self.queue.wait().await;
            self.appended.extend(self.queue.take(state));
        }
    }

    fn has_due_syncs(&self) -> bool {
        self.appended.iter().any(PendingProduce::has_due_syncs)
    }
}
