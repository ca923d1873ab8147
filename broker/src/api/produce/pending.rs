//! Appends the records of a Produce request at once, and responds when the ISR has the records.

use std::net::SocketAddr;
use std::ops::Range;

use alluvium_log_manager::LeaderRequest;
use alluvium_record_format::{BatchHeader, Codec, Position};
use alluvium_recovery::VerificationGuard;
use alluvium_replication::{Acks, ReplicationError};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};
use kafka_protocol::messages::{BrokerId, ProduceResponse};
use kafka_protocol::protocol::Encodable;
use tokio::time::Instant;

use super::{
    Failure, FirstBatch, LARGE, Request, TopicData, accepted, append_sole, check_records,
    check_topic, first_batch, verify,
};
use crate::access::Access;
use crate::api::codes;
use crate::api::leader_hints::LeaderHints;
use crate::api::lookup::{Local, admit_wait};
use crate::api::replicated::deadline_after;
use crate::error::ApiError;
use crate::net::{Disconnect, Header, ReplyBuilder};
use crate::replicas::{Commit, Replicas, Share};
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
    deadline: Instant,
    share: Option<Share>,
}

/// One partition's append.
pub(super) struct Write {
    /// The topic's position in the request.
    topic: usize,
    index: i32,
    pub(super) records: Range<usize>,
    pub(super) target: Result<Local, ApiError>,
    pub(super) guard: Option<VerificationGuard>,
}

impl Write {
    /// Returns whether a standalone append may fsync, roll a segment or wait for a stalled writer.
    fn may_block(&self, frame: &[u8]) -> bool {
        let Ok(Local::Sole(_, log)) = &self.target else { return false };
        let batch = BatchHeader::parse(&frame[self.records.clone()], Position::new(0));
        batch.is_ok_and(|it| log.append_may_block(it))
    }
}

impl PendingProduce {
    /// Appends the request's records. Returns `None` if the client expects no response.
    pub(crate) async fn start(
        state: &BrokerState,
        access: &Access<'_>,
        header: &Header,
        frame: &mut [u8],
    ) -> Result<Option<Self>, Disconnect> {
        let request = Request::read(header, frame)?;
        if let Some(replicas) = state.replicas() {
            replicas.await_leadership(request.topics.iter().flat_map(TopicData::keys)).await;
        }
        let mut writes = plan(state, access, header, &request, frame);
        if let Some(replicas) = state.replicas() {
            verify::transaction(state, replicas, header, &request, frame, &mut writes).await;
        }
        // Unknown topic names are kept for the response, so long ones count too.
        let names: usize = request.topics.iter().map(|topic| topic.name.len() + 64).sum();
        let share = admit_wait(state, writes.len() + names / 256);
        let mut pending = Self {
            header: *header,
            topics: request.topics,
            results: Vec::with_capacity(writes.len()),
            commits: Vec::new(),
            deadline: deadline_after(if share.is_some() { request.timeout_ms } else { 0 }),
            share,
        };
        let acks = if request.acks == -1 { Acks::All } else { Acks::Leader };
        let cost = writes
            .iter()
            .map(|write| cost(&frame[write.records.clone()]))
            .fold(0, usize::saturating_add);
        let may_block = writes.iter().any(|write| write.may_block(frame));
        let append =
            || writes.into_iter().for_each(|write| pending.append(state, write, acks, frame));
        if may_block {
            state.permits.disk.run(append).await;
        } else if cost > 4 * LARGE {
            state.permits.append.run(append).await;
        } else {
            state.usage.busy(append);
        }
        if request.acks != 0 {
            return Ok(Some(pending));
        }
        match pending.results.iter().find(|result| result.error_code != codes::NONE) {
            Some(failed) => Err(Disconnect::Unacknowledged { code: failed.error_code }),
            None => Ok(None),
        }
    }

    fn append(&mut self, state: &BrokerState, write: Write, acks: Acks, frame: &mut [u8]) {
        let (topic, index) = (write.topic, write.index);
        let result = match state.replicas() {
            Some(replicas) => self.replicate(replicas, write, acks, frame),
            None => write.target.map_err(Failure::from).and_then(|local| {
                let appended =
                    append_sole(local.log(), &mut frame[write.records]).map_err(|it| {
                        let api_error =
                            local.unless_deleted(state, self.topics[topic].as_ref(), it.api_error);
                        Failure { api_error, ..it }
                    })?;
                Ok(accepted(index, &appended, local.log()))
            }),
        };
        self.results.push(result.unwrap_or_else(|failure| {
            let topic = &self.topics[topic].name;
            tracing::debug!(topic, index, error = ?failure.api_error, "append rejected");
            failure.response(index)
        }));
    }

    fn replicate(
        &mut self,
        replicas: &Replicas,
        write: Write,
        acks: Acks,
        frame: &mut [u8],
    ) -> Result<PartitionProduceResponse, Failure> {
        let request = |epoch| {
            let request = LeaderRequest::new(epoch).ignore_partial_batch();
            write.guard.map_or(request, |guard| request.verification_guard(guard))
        };
        let key = (self.topics[write.topic].as_ref(), write.index);
        let is_new =
            write.target.as_ref().ok().is_none_or(|it| it.log().log_end_offset().get() == 0);
        let records = &mut frame[write.records];
        let result = write.target.map_err(Failure::from).and_then(|local| {
            let Local::Replica(partition) = local else {
                return Err(ApiError::from(ResponseError::NotLeaderOrFollower).into());
            };
            let is_early = |batch| replicas.rejections.precedes(key, batch);
            if is_new && BatchHeader::parse(records, Position::new(0)).is_ok_and(is_early) {
                partition.leader(-1).map_err(ApiError::from)?;
                let message = "an earlier batch was rejected, and must be sent again first";
                return Err(ApiError::new(ResponseError::OutOfOrderSequenceNumber, message).into());
            }
            let (response, commit) = match partition.append(records, acks, request) {
                Ok((appended, commit)) => {
                    (accepted(write.index, &appended, &partition.log), commit)
                }
                Err(ReplicationError::Append(error)) => {
                    return Err(Failure::of_append(&error, &partition.log));
                }
                Err(other) => return Err(ApiError::from(other).into()),
            };
            if acks == Acks::All {
                self.commits.push((self.results.len(), commit));
            }
            Ok(response)
        });
        let code = result.as_ref().err().filter(|_| is_new).map(|it| it.api_error.code);
        if code.and_then(ResponseError::try_from_code).is_some_and(|it| it.is_retriable())
            && let Ok(batch) = BatchHeader::parse(records, Position::new(0))
        {
            replicas.rejections.add(key, batch);
        }
        result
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
    let check = |topic: &TopicData, allowed: Result<(), ResponseError>, index, records: &[u8]| {
        allowed?;
        request.check_acks()?;
        let partition = Local::find(state, topic.as_ref(), index)?;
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

/// Estimates the bytes to validate. LZ4 and Snappy are fast and have a bounded ratio; a small gzip
/// or zstd batch can take arbitrarily long.
fn cost(records: &[u8]) -> usize {
    match first_batch(records) {
        FirstBatch::Current(Some(Codec::Gzip | Codec::Zstd)) => usize::MAX,
        FirstBatch::Current(Some(Codec::Lz4 | Codec::Snappy)) => records.len().saturating_mul(16),
        _ => records.len().max(4096),
    }
}
