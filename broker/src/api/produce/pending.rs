//! Responds to a Produce request once its records are synced and replicated.

use std::mem::take;
use std::net::SocketAddr;

use alluvium_zerocopy_net::Response;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};
use kafka_protocol::messages::{BrokerId, ProduceResponse};
use kafka_protocol::protocol::Encodable;
use tokio::time::Instant;

use super::append::Outcome;
use super::plan::PlannedProduce;
use super::sync::{Attempt, PendingSync};
use super::{Failure, Request};
use crate::api::codes;
use crate::api::leader_hints::LeaderHints;
use crate::api::lookup::admit_wait;
use crate::api::replicated::deadline_after;
use crate::net::{Disconnect, Header, ReplyBuilder, Reservation};
use crate::replicas::{Commit, Share};
use crate::state::BrokerState;

/// A produce request whose records are appended. It no longer holds them.
#[doc(alias = "DelayedProduce")]
#[derive(Debug)]
pub(crate) struct PendingProduce {
    header: Header,
    request: Request,
    /// One entry per partition, in request order.
    results: Vec<PartitionProduceResponse>,
    /// The unfinished commits, with their positions in `results`.
    commits: Vec<(usize, Commit)>,
    /// The unfinished syncs, with their positions in `results` and in the request's topics.
    syncs: Vec<(usize, usize, PendingSync)>,
    deadline: Instant,
    weight: usize,
    share: Option<Share>,
    /// The frame's reservation. A cluster member charges the request to its waiting quota instead.
    pub(crate) memory: Option<Reservation>,
}

impl PendingProduce {
    /// Takes an outcome for each write of `plan`.
    pub(super) fn new(
        state: &BrokerState,
        PlannedProduce { header, request, mut frame, capacity, writes }: PlannedProduce,
        outcomes: impl Iterator<Item = Outcome>,
    ) -> Self {
        // Every part has been dropped, so this regains the buffer without allocating.
        frame.bytes.clear();
        frame.bytes.reserve(capacity);
        state.budget.recycle(frame.bytes);
        // Unknown topic names are kept for the response, so long ones count too.
        let names: usize = request.topics.iter().map(|topic| topic.name.len() + 64).sum();
        let weight = writes.len() + names / 256;
        let share = admit_wait(state, weight);
        let mut pending = Self {
            header,
            deadline: deadline_after(if share.is_some() { request.timeout_ms } else { 0 }),
            request,
            results: Vec::with_capacity(writes.len()),
            commits: Vec::new(),
            syncs: Vec::new(),
            weight,
            share,
            memory: state.replicas().is_none().then_some(frame.share),
        };
        for (at, (write, outcome)) in writes.into_iter().zip(outcomes).enumerate() {
            let (result, commit, sync) = outcome.unwrap_or_else(|mut failure| {
                let (topic, index) = (pending.request.topics[write.topic].as_ref(), write.index);
                let error = ResponseError::try_from_code(failure.api_error.code);
                if let (Some(replicas), Some(batch)) = (state.replicas(), &write.first_batch)
                    && error.is_some_and(|it| it.is_retriable())
                {
                    replicas.rejections.add((topic, index), batch);
                }
                if let Ok(local) = &write.target {
                    failure.api_error = local.unless_deleted(state, topic, failure.api_error);
                }
                tracing::debug!(?topic, index, error = ?failure.api_error, "append rejected");
                (failure.response(index), None, None)
            });
            pending.commits.extend(commit.map(|it| (at, it)));
            pending.syncs.extend(sync.map(|it| (at, write.topic, it)));
            pending.results.push(result);
        }
        pending
    }

    /// Returns the memory that the request holds, in units of one partition.
    pub(crate) const fn weight(&self) -> usize {
        self.weight
    }

    /// Returns whether the request exceeds the waiting quota, so that none may queue after it.
    pub(crate) fn is_over_quota(&self) -> bool {
        self.share.is_none()
    }

    /// Returns whether the response must follow [`Self::sync_all`].
    pub(crate) const fn awaits_sync(&self) -> bool {
        !self.syncs.is_empty()
    }

    /// Runs the syncs that must precede the responses. A failure reaches each append to that log.
    pub(crate) async fn sync_all(state: &BrokerState, requests: &mut [Self]) {
        for (.., sync) in requests.iter_mut().flat_map(|it| &mut it.syncs) {
            sync.start(&state.usage, Attempt::First);
        }
        // The last attempts run one at a time.
        for attempt in [Attempt::First, Attempt::Last] {
            for request in requests.iter_mut() {
                request.await_syncs(state, attempt).await;
            }
        }
    }

    /// Keeps the syncs that need another attempt.
    async fn await_syncs(&mut self, state: &BrokerState, attempt: Attempt) {
        for (at, topic, mut sync) in take(&mut self.syncs) {
            match sync.start(&state.usage, attempt).await {
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    let topic = self.request.topics[topic].as_ref();
                    let error = sync.local.unless_deleted(state, topic, error);
                    self.results[at] = Failure::from(error).response(self.results[at].index);
                    self.commits.retain(|it| it.0 != at);
                }
                None => {
                    sync.call = None;
                    self.syncs.push((at, topic, sync));
                }
            }
        }
    }

    /// Waits until every append is committed, has failed or has timed out.
    ///
    /// This method is cancel safe.
    pub(crate) async fn settle(&mut self) {
        while let Some((at, commit)) = self.commits.last() {
            if let Err(error) = commit.wait(self.deadline).await {
                self.results[*at] = Failure::from(error).response(self.results[*at].index);
            }
            self.commits.pop();
        }
    }

    /// Adds the response of a settled request. With `acks=0`, a failure closes the connection.
    pub(crate) fn respond(
        self,
        state: &BrokerState,
        local: SocketAddr,
        responses: &mut Response,
    ) -> Result<(), Disconnect> {
        debug_assert!(self.syncs.is_empty() && self.commits.is_empty(), "the request is unsettled");
        if self.request.acks == 0 {
            let failed = self.results.iter().find(|result| result.error_code != codes::NONE);
            return failed
                .map_or(Ok(()), |it| Err(Disconnect::Unacknowledged { code: it.error_code }));
        }
        let Header { key, version, .. } = self.header;
        let mut hints = LeaderHints::new(state, local);
        let mut results = self.results.into_iter();
        let topics = self.request.topics.iter().map(|topic| {
            let mut results: Vec<_> = results.by_ref().take(topic.partitions.len()).collect();
            for result in results.iter_mut().filter(|_| version >= 10) {
                if let Some((id, epoch)) =
                    hints.leader(result.error_code, topic.as_ref(), result.index)
                {
                    result.current_leader = LeaderIdAndEpoch::default()
                        .with_leader_id(BrokerId(id))
                        .with_leader_epoch(epoch);
                }
            }
            topic.response(results)
        });
        let response = ProduceResponse::default().with_responses(topics.collect());
        let endpoints = hints.endpoints.into_iter().map(|(id, endpoint)| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(id))
                .with_host(endpoint.host.into())
                .with_port(endpoint.port)
                .with_rack(endpoint.rack.map(Into::into))
        });
        let mut reply = ReplyBuilder::new(&self.header, version);
        response
            .with_node_endpoints(endpoints.collect())
            .encode(&mut reply.bytes, version)
            .map_err(|source| Disconnect::Encode { key, source })?;
        responses.push_bytes(reply.into_frame());
        Ok(())
    }
}
