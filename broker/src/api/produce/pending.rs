//! Appends the records of a Produce request, and responds once they are synced and replicated.

use std::net::SocketAddr;
use std::ops::Range;

use alluvium_log_manager::Log;
use alluvium_record_format::{BatchHeader, Position};
use alluvium_recovery::VerificationGuard;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};
use kafka_protocol::messages::{BrokerId, ProduceResponse};
use kafka_protocol::protocol::Encodable;
use tokio::time::Instant;

use super::sync::{self, Unsynced};
use super::{Failure, Request, TopicData, append, check_records, check_topic, verify};
use crate::access::Access;
use crate::api::codes;
use crate::api::leader_hints::LeaderHints;
use crate::api::lookup::{Local, admit_wait};
use crate::api::replicated::deadline_after;
use crate::error::ApiError;
use crate::net::{Disconnect, Frame, Header, ReplyBuilder, UsedDisks};
use crate::replicas::{Commit, Share};
use crate::state::BrokerState;

/// A produce request whose records are appended. It no longer holds them.
#[doc(alias = "DelayedProduce")]
#[derive(Debug)]
pub(crate) struct PendingProduce {
    header: Header,
    topics: Vec<TopicData>,
    /// One entry per partition, in request order.
    results: Vec<PartitionProduceResponse>,
    /// The unfinished commits, with their positions in `results`.
    commits: Vec<(usize, Commit)>,
    /// The appends that await a sync, with their positions in `results` and `topics`.
    unsynced: Vec<(usize, usize, Unsynced)>,
    deadline: Instant,
    weight: usize,
    share: Option<Share>,
}

/// One partition's append.
pub(super) struct Write {
    /// The topic's position in the request.
    pub(super) topic: usize,
    pub(super) index: i32,
    pub(super) records: Range<usize>,
    pub(super) target: Result<Local, ApiError>,
    pub(super) guard: Option<VerificationGuard>,
}

impl Write {
    pub(super) fn log(&self) -> Option<&Log> {
        self.target.as_ref().ok().map(Local::log)
    }
}

impl PendingProduce {
    /// Appends the request's records. Returns `None` if the client expects no response.
    pub(crate) async fn start(
        state: &BrokerState,
        access: &Access<'_>,
        header: &Header,
        frame: &mut Frame,
        used: &mut UsedDisks,
    ) -> Result<Option<Self>, Disconnect> {
        let request = Request::read(header, &frame.bytes)?;
        if let Some(replicas) = state.replicas() {
            replicas.await_leadership(request.topics.iter().flat_map(TopicData::keys)).await;
        }
        let mut writes = plan(state, access, header, &request, &frame.bytes);
        used.replace(writes.iter().filter_map(Write::log).map(Log::disk));
        if let Some(replicas) = state.replicas() {
            verify::transaction(state, replicas, header, &request, &frame.bytes, &mut writes).await;
        }
        let outcomes = append::all(state, &request, &writes, frame).await;
        // Unknown topic names are kept for the response, so long ones count too.
        let names: usize = request.topics.iter().map(|topic| topic.name.len() + 64).sum();
        let weight = writes.len() + names / 256;
        let share = admit_wait(state, weight);
        let mut pending = Self {
            header: *header,
            topics: request.topics,
            results: Vec::with_capacity(writes.len()),
            commits: Vec::new(),
            unsynced: Vec::new(),
            deadline: deadline_after(if share.is_some() { request.timeout_ms } else { 0 }),
            weight,
            share,
        };
        for (Write { topic, index, .. }, outcome) in writes.into_iter().zip(outcomes) {
            let (result, commit, unsynced) = outcome.unwrap_or_else(|failure| {
                let topic = &pending.topics[topic].name;
                tracing::debug!(topic, index, error = ?failure.api_error, "append rejected");
                (failure.response(index), None, None)
            });
            pending.commits.extend(commit.map(|it| (pending.results.len(), it)));
            pending.unsynced.extend(unsynced.map(|it| (pending.results.len(), topic, it)));
            pending.results.push(result);
        }
        if request.acks != 0 {
            return Ok(Some(pending));
        }
        Self::sync_all(state, std::slice::from_mut(&mut pending)).await;
        match pending.results.iter().find(|result| result.error_code != codes::NONE) {
            Some(failed) => Err(Disconnect::Unacknowledged { code: failed.error_code }),
            None => Ok(None),
        }
    }

    /// Runs the syncs that must precede the responses. A failure reaches each append to that log.
    pub(crate) async fn sync_all(state: &BrokerState, requests: &mut [Self]) {
        let appends: Vec<_> = requests.iter().flat_map(|it| &it.unsynced).map(|it| &it.2).collect();
        if appends.is_empty() {
            return;
        }
        let errors = Box::pin(sync::all(state, appends)).await;
        for Self { topics, results, commits, unsynced, .. } in requests {
            for (at, topic, append) in unsynced.drain(..) {
                let Some(error) = errors.get(&append.key()).cloned() else { continue };
                let error = append.local.unless_deleted(state, topics[topic].as_ref(), error);
                results[at] = Failure::from(error).response(results[at].index);
                commits.retain(|it| it.0 != at);
            }
        }
    }

    /// Returns whether the response must follow [`Self::sync_all`].
    pub(crate) const fn awaits_sync(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Returns the memory that the request holds, in units of one partition.
    pub(crate) const fn weight(&self) -> usize {
        self.weight
    }

    /// Returns whether the request exceeds the waiting quota, so that none may queue after it.
    pub(crate) fn is_over_quota(&self) -> bool {
        self.share.is_none()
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

    /// Encodes the response frame of a settled request.
    pub(crate) fn respond(
        self,
        state: &BrokerState,
        local: SocketAddr,
    ) -> Result<ReplyBuilder, Disconnect> {
        let Header { key, version, .. } = self.header;
        let mut hints = LeaderHints::new(state, local);
        let mut results = self.results.into_iter();
        let topics = self.topics.iter().map(|topic| {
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
        Ok(reply)
    }
}

/// Resolves the partitions and runs the checks that precede an append.
fn plan(
    state: &BrokerState,
    access: &Access<'_>,
    header: &Header,
    request: &Request,
    frame: &[u8],
) -> Vec<Write> {
    // Transactional records without an ID are rejected during verification.
    let id = request.transactional_id.as_ref().filter(|_| is_transactional(request, frame));
    let transaction = id.map_or(Ok(()), |id| access.transaction(id));
    let mut last = None;
    let mut check =
        |topic: &TopicData, allowed: Result<(), ResponseError>, index, records: &[u8]| {
            allowed?;
            request.check_acks()?;
            let partition = Local::find_after(&mut last, state, topic.as_ref(), index)?;
            if request.transactional_id.is_some() && matches!(partition, Local::Sole(..)) {
                return Err(ApiError::new(
                    ResponseError::InvalidTxnState,
                    "transactions are not supported",
                ));
            }
            check_topic(partition.topic().0)?;
            check_records(header.version, records).map(|()| partition)
        };
    let mut writes = Vec::with_capacity(request.topics.iter().map(|it| it.partitions.len()).sum());
    for (position, topic) in request.topics.iter().enumerate() {
        let allowed = transaction.and_then(|()| access.topic_ref(topic.as_ref()));
        writes.extend(topic.partitions.iter().map(|data| {
            let records = data.records.clone().unwrap_or_default();
            let target = check(topic, allowed, data.index, &frame[records.clone()]);
            Write { topic: position, index: data.index, records, target, guard: None }
        }));
    }
    writes
}

fn is_transactional(request: &Request, frame: &[u8]) -> bool {
    let mut records =
        request.topics.iter().flat_map(|it| &it.partitions).filter_map(|it| it.records.clone());
    records.any(|range| {
        BatchHeader::parse(&frame[range], Position::new(0))
            .is_ok_and(|it| it.attributes().is_transactional())
    })
}
