//! A connection's produce requests that are appended and await replication.
//!
//! The connection appends the next request meanwhile, so that one follower fetch replicates
//! several. Responses keep the request order.

use std::collections::VecDeque;
use std::future::ready;
use std::net::SocketAddr;

use alluvium_zerocopy_net::Response;

use crate::api::PendingProduce;
use crate::cluster::java_brokers;
use crate::net::{Disconnect, Reply};
use crate::state::BrokerState;

/// Waiting requests per connection. An idempotent producer sends at most five per partition.
const MAX_DEPTH: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Pipeline(VecDeque<PendingProduce>);

impl Pipeline {
    pub(super) fn push(&mut self, request: Option<PendingProduce>) {
        self.0.extend(request);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the connection may append another request before the earlier ones commit.
    pub(super) fn has_room(&self, state: &BrokerState) -> bool {
        // A restarted Java broker deduplicates only a producer's last batch, so it must not
        // replicate several that the producer may still retry.
        state.cluster().is_some_and(|it| java_brokers(&it.image()).next().is_none())
            && self.0.len() < MAX_DEPTH
            && !self.0.back().is_some_and(PendingProduce::is_over_quota)
    }

    /// Waits until the oldest request can be answered. This method is cancel safe.
    pub(super) async fn settle_first(&mut self) {
        match self.0.front_mut() {
            Some(first) => first.settle().await,
            None => std::future::pending().await,
        }
    }

    /// Removes the leading requests that can be answered, and returns their responses as one write.
    pub(super) async fn take_settled(
        &mut self,
        state: &BrokerState,
        local: SocketAddr,
    ) -> Result<Reply, Disconnect> {
        let mut responses = Response::new();
        loop {
            tokio::select! {
                biased;
                () = self.settle_first() => {}
                () = ready(()) => return Ok(Reply(responses)),
            }
            if let Some(settled) = self.0.pop_front() {
                responses.push_bytes(settled.respond(state, local)?.into_frame());
            }
        }
    }
}
