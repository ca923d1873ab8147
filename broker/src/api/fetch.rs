//! Fetch: returns log slices, long-polling until enough data is available.

pub(super) mod replicated;
mod request;
mod response;
pub(super) mod session;

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use alluvium_log_manager::{Changed, Fetched, Isolation, Log};
use alluvium_record_format::Offset;
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep_until};

use self::request::Request;
use super::epoch;
use super::lookup::{find, unless_deleted};
use super::replicated::deadline_after;
use crate::error::ApiError;
use crate::net::{Disconnect, Header, Peer, Reply};
use crate::replicas::{FetchPartition, Found, diverging, visible_end};
use crate::state::BrokerState;
use crate::store::Topics;
use crate::tiered::Wanted;
use crate::topic::Topic;

/// Reads the requested partitions, waiting up to `max_wait_ms` for `min_bytes` of data.
///
/// A fetch of many partitions runs as blocking work so that it does not stall other connections.
pub(super) async fn handle(
    state: &BrokerState,
    topics: &Topics,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    let request = Request::read(header, frame)?;
    // Fetch sessions are unsupported. This error makes the client fall back to a full fetch.
    if !request.is_full() {
        return Ok(response::refused(header, ResponseError::FetchSessionIdNotFound.code()));
    }
    let deadline = deadline_after(request.max_wait_ms);
    let job = Job::new(state, topics, peer, &request);
    loop {
        let waits: Vec<_> = job.logs().map(|log| log.changed(log.version())).collect();
        let attempt = || {
            let read = job.read();
            let is_done = read.has_error
                || read.bytes >= job.min_bytes
                || read.has_later_segment
                || waits.is_empty()
                || Instant::now() >= deadline;
            is_done.then(|| {
                // Read-ahead makes system calls per partition, so it runs on the reading thread.
                job.note_readers(peer, &read.partitions);
                response::build(header, &request, &read.partitions)
            })
        };
        let reply = if request.is_wide() {
            state.permits.request.run(attempt).await
        } else {
            state.usage.busy(attempt)
        };
        if let Some(reply) = reply {
            return Ok(reply);
        }
        tokio::select! {
            () = any_of(waits) => {}
            () = peer.remote.finished.notified(), if state.tiering.is_some() => {}
            () = sleep_until(deadline) => {}
            reason = peer.gone() => return Err(reason),
        }
    }
}

/// Waits until any of the logs changes.
async fn any_of(mut waits: Vec<Changed>) {
    poll_fn(|context| {
        let mut changed = waits.iter_mut().map(|wait| Pin::new(wait).poll(context));
        if changed.any(|poll| poll.is_ready()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// The result of reading one partition.
type PartitionRead = Result<Found, ApiError>;

struct Reads {
    /// One entry per partition, in request order.
    partitions: Vec<PartitionRead>,
    bytes: u64,
    has_error: bool,
    /// Whether a read was from an older segment, so that waiting cannot add to it.
    has_later_segment: bool,
}

struct Job<'a> {
    state: &'a BrokerState,
    registry: &'a Topics,
    peer: &'a Peer<'a>,
    request: &'a Request,
    /// One entry per topic, in request order.
    topics: Vec<Result<Arc<Topic>, ResponseError>>,
    isolation: Isolation,
    max_bytes: u32,
    min_bytes: u64,
}

impl<'a> Job<'a> {
    fn new(
        state: &'a BrokerState,
        topics: &'a Topics,
        peer: &'a Peer<'a>,
        request: &'a Request,
    ) -> Self {
        Self {
            state,
            registry: topics,
            peer,
            request,
            topics: request.topics.iter().map(|it| find(topics, it.key.as_ref())).collect(),
            isolation: isolation(request.replica_id, request.isolation_level),
            max_bytes: at_least_0(request.max_bytes).min(state.settings.max_fetch_bytes),
            min_bytes: u64::from(at_least_0(request.min_bytes)),
        }
    }

    /// Returns the requested logs that exist.
    fn logs(&self) -> impl Iterator<Item = &Log> {
        let topics = self.request.topics.iter().zip(&self.topics);
        topics.filter_map(|(requested, topic)| Some((requested, topic.as_ref().ok()?))).flat_map(
            |(requested, topic)| {
                requested.partitions.iter().filter_map(|requested| topic.log(requested.partition))
            },
        )
    }

    /// Reports the slices about to be sent to the connection's read-ahead state.
    fn note_readers(&self, peer: &Peer<'_>, reads: &[PartitionRead]) {
        let mut reads = reads.iter();
        for (requested, topic) in self.request.topics.iter().zip(&self.topics) {
            for (requested, read) in requested.partitions.iter().zip(&mut reads) {
                let (Ok(topic), Ok(found)) = (topic, read) else { continue };
                let fetched = found.fetched.as_ref();
                if let Some(slice) = fetched.and_then(|fetched| fetched.slice.as_ref()) {
                    peer.readers.note(topic.id, requested.partition, slice);
                }
            }
        }
    }

    /// Reads the partitions in order, up to the byte limit. The first batch is returned even if it
    /// exceeds the limit. Source: `ReplicaManager.readFromLog` in Kafka.
    fn read(&self) -> Reads {
        let mut reads =
            Reads { partitions: Vec::new(), bytes: 0, has_error: false, has_later_segment: false };
        for (requested, topic) in self.request.topics.iter().zip(&self.topics) {
            for partition in &requested.partitions {
                let left = u64::from(self.max_bytes).saturating_sub(reads.bytes);
                let limit = u32::try_from(left).unwrap_or(u32::MAX);
                let outcome = match topic {
                    Ok(topic) => (self.read_one(topic, partition, limit, reads.bytes == 0))
                        .map_err(|error| {
                            unless_deleted(self.registry, requested.key.as_ref(), topic, error)
                        }),
                    Err(error) => Err(ApiError::from(*error)),
                };
                match &outcome {
                    Ok(found) => {
                        let fetched = found.fetched.as_ref();
                        reads.bytes += u64::from(found.size());
                        reads.has_later_segment |= found.remote.is_some();
                        reads.has_error |= found.diverging.is_some();
                        let log = topic.as_ref().ok().and_then(|it| it.log(partition.partition));
                        let is_older = |(log, it)| is_on_older_segment(log, self.isolation, it);
                        reads.has_later_segment |=
                            reads.bytes < self.min_bytes && log.zip(fetched).is_some_and(is_older);
                    }
                    Err(_) => reads.has_error = true,
                }
                reads.partitions.push(outcome);
            }
        }
        reads
    }

    fn read_one(
        &self,
        topic: &Topic,
        requested: &FetchPartition,
        limit: u32,
        is_first: bool,
    ) -> Result<Found, ApiError> {
        let log = topic.log(requested.partition).ok_or(ResponseError::UnknownTopicOrPartition)?;
        epoch::check(log, requested.current_leader_epoch)?;
        if let Some(diverging) = diverging(log, requested)? {
            return Ok(Found::new(log, Some(diverging), None));
        }
        let max_bytes = at_least_0(requested.max_bytes).min(limit);
        let start = Offset::new(requested.fetch_offset);
        let fetched = log.read(start, max_bytes, self.isolation, is_first);
        fetched.map(|fetched| Found::new(log, None, Some(fetched))).or_else(|error| {
            let used = (self.max_bytes - limit).max(u32::from(!is_first));
            let (client, response) = (self.request.client(), (used, self.max_bytes));
            let wanted = Wanted { topic_id: topic.id, log, at: requested, client, response };
            self.peer.remote.fetch(self.state.tiering.as_ref(), wanted, ApiError::from(&error))
        })
    }
}

/// Returns the isolation of a Fetch or `ListOffsets` request. Only consumers have replica ID -1.
pub(super) const fn isolation(replica_id: i32, isolation_level: i8) -> Isolation {
    match (replica_id, isolation_level) {
        (-1, 1) => Isolation::TxnCommitted,
        (-1, _) => Isolation::HighWatermark,
        _ => Isolation::LogEnd,
    }
}

/// Returns whether the visible end of the log is in a later segment than the fetched data.
///
/// Source: `DelayedFetch.tryComplete` in Kafka.
fn is_on_older_segment(log: &Log, isolation: Isolation, fetched: &Fetched) -> bool {
    let Some(place) = fetched.position.place.filter(|_| !fetched.is_empty()) else { return false };
    let end = visible_end(log, isolation);
    log.segments().iter().any(|&(base, _)| place.segment_base < base && base <= end)
}

fn at_least_0(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(0)
}

/// Upper bound on a request's `max_wait_ms`.
pub(super) const MAX_WAIT: Duration = Duration::from_mins(5);
