//! Appends the records of a Produce request on the threads of their disks.

use std::mem::take;
use std::sync::Arc;

use alluvium_log_manager::{Lane, LeaderRequest};
use alluvium_record_format::{BatchHeader, Position};
use alluvium_recovery::VerificationGuard;
use alluvium_replication::{Acks, ReplicationError};
use bytes::{Buf, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;

use super::pending::PendingProduce;
use super::plan::{PlannedProduce, Write};
use super::sync::{PendingSync, start_on_disk};
use super::{Failure, Request, accepted, append_sole, verify};
use crate::api::lookup::Local;
use crate::blocking::{DiskWork, Handover, Usage};
use crate::error::ApiError;
use crate::net::Frame;
use crate::replicas::{Commit, TopicRef};
use crate::state::BrokerState;

/// A partition's response, and the replication and the sync that it must wait for.
pub(super) type Outcome =
    Result<(PartitionProduceResponse, Option<Commit>, Option<PendingSync>), Failure>;

/// The part of a [`Write`] that moves to a disk's thread.
#[derive(Debug)]
struct Append {
    index: i32,
    /// A part of the request's buffer.
    records: BytesMut,
    acks: Acks,
    guard: Option<VerificationGuard>,
    /// Whether the batch would overtake a rejected one.
    is_early: bool,
}

/// A connection's requests whose appends have not ended. Dropping it withdraws the queued appends.
///
/// One handover runs at a time, which keeps the order. It carries every request received so far.
#[derive(Debug, Default)]
pub(crate) struct AppendQueue {
    waiting: Vec<Queued>,
    appends: DiskWork<(Local, Append), Outcome>,
    running: Option<(Vec<Queued>, Handover<Outcome>)>,
}

#[derive(Debug)]
struct Queued {
    /// Its frame is empty, because the appends have the records.
    plan: PlannedProduce,
    frame_len: usize,
    capacity: usize,
    /// The batches that can be the first of a replica, with their positions in the writes.
    first_batches: Vec<(usize, BatchHeader)>,
}

impl AppendQueue {
    /// Adds a request to the next handover.
    pub(crate) async fn push(&mut self, state: &BrokerState, mut plan: PlannedProduce) {
        let PlannedProduce { header, request, frame: Frame { bytes, .. }, writes } = &mut plan;
        if let Some(replicas) = state.replicas() {
            verify::transaction(state, replicas, header, request, bytes, writes).await;
        }
        let acks = if request.acks == -1 { Acks::All } else { Acks::Leader };
        let (capacity, frame_len) = (bytes.capacity(), bytes.len());
        let mut first_batches = Vec::new();
        self.appends.reserve(writes.len());
        for (at, write) in writes.iter().enumerate() {
            bytes.advance(write.records.start.saturating_sub(frame_len - bytes.len()));
            let records = bytes.split_to(write.records.len());
            let mut is_early = false;
            if let Some(replicas) = state.replicas()
                && write.can_be_first()
                && let Ok(batch) = BatchHeader::parse(&records, Position::new(0))
            {
                is_early = replicas.rejections.precedes(key(request, write), batch);
                first_batches.push((at, *batch));
            }
            let Write { index, guard, .. } = *write;
            let append = Append { index, records, acks, guard, is_early };
            match &write.target {
                Ok(it) => self.appends.add(it.log().disk(), Lane::Append, (it.clone(), append)),
                Err(error) => self.appends.add_result(Err(error.clone().into())),
            }
        }
        self.waiting.reserve_exact(1);
        self.waiting.push(Queued { plan, frame_len, capacity, first_batches });
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.running.as_ref().map_or(0, |it| it.0.len())
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns the size of the frames that wait for the next handover.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting.iter().map(|it| it.frame_len).sum()
    }

    /// Hands the waiting requests to their disks, unless a handover is running.
    pub(crate) fn start(&mut self, state: &BrokerState, starts_syncs: bool) {
        if self.running.is_none() && !self.waiting.is_empty() {
            let usage = starts_syncs.then(|| Arc::clone(&state.usage));
            let work = move |appends| all(appends, usage.as_ref());
            let handover = take(&mut self.appends).start(Some(&state.usage), work);
            self.running = Some((take(&mut self.waiting), handover));
        }
    }

    /// Waits for the running handover, if there is one. This method is cancel safe.
    pub(crate) async fn wait(&mut self) -> Option<()> {
        self.running.as_mut()?.1.wait().await;
        Some(())
    }

    /// Removes the requests of the handover, after [`Self::wait`].
    pub(crate) fn take(&mut self, state: &BrokerState) -> impl Iterator<Item = PendingProduce> {
        let (requests, handover) = self.running.take().expect("a handover has ended");
        let mut outcomes = handover.into_results().into_iter();
        requests.into_iter().map(move |request| {
            let own = outcomes.by_ref().take(request.plan.writes.len()).collect();
            request.finish(state, own)
        })
    }
}

impl Queued {
    fn finish(mut self, state: &BrokerState, mut outcomes: Vec<Outcome>) -> PendingProduce {
        let PlannedProduce { request, frame, writes, .. } = &mut self.plan;
        // Every part has been dropped, so this regains the buffer without allocating.
        frame.bytes.clear();
        frame.bytes.reserve(self.capacity);
        for (at, batch) in self.first_batches {
            if let (Some(replicas), Err(failure)) = (state.replicas(), &outcomes[at])
                && ResponseError::try_from_code(failure.api_error.code)
                    .is_some_and(|it| it.is_retriable())
            {
                replicas.rejections.add(key(request, &writes[at]), &batch);
            }
        }
        for (write, outcome) in writes.iter().zip(&mut outcomes) {
            if let (Ok(local), Err(Failure { api_error, .. })) = (&write.target, outcome) {
                *api_error = local.unless_deleted(state, key(request, write).0, api_error.clone());
            }
        }
        PendingProduce::new(state, self.plan, outcomes)
    }
}

fn key<'a>(request: &'a Request, write: &Write) -> (TopicRef<'a>, i32) {
    (request.topics[write.topic].as_ref(), write.index)
}

/// Runs one disk's appends. With `usage`, then starts their syncs, which would otherwise compete
/// with the appends for descriptors.
fn all(appends: Vec<(Local, Append)>, usage: Option<&Arc<Usage>>) -> Vec<Outcome> {
    let mut outcomes: Vec<_> = appends.into_iter().map(one).collect();
    if let Some(usage) = usage {
        let syncs = outcomes.iter_mut().flatten().filter_map(|it| it.2.as_mut());
        start_on_disk(syncs.collect(), usage);
    }
    outcomes
}

fn one((local, mut append): (Local, Append)) -> Outcome {
    let Append { index, acks, guard, .. } = append;
    let partition = match &local {
        Local::Sole(..) => {
            let log = local.log();
            let appended = append_sole(log, &mut append.records)?;
            let response = accepted(index, &appended, log);
            return Ok((response, None, PendingSync::of(local, appended.last_offset)?));
        }
        Local::Replica(partition) => partition,
    };
    if append.is_early {
        partition.leader(-1).map_err(ApiError::from)?;
        let message = "an earlier batch was rejected, and must be sent again first";
        return Err(ApiError::new(ResponseError::OutOfOrderSequenceNumber, message).into());
    }
    let request = |epoch| {
        let request = LeaderRequest::new(epoch).ignore_partial_batch();
        guard.map_or(request, |guard| request.verification_guard(guard))
    };
    match partition.append_unsynced(&mut append.records, acks, request) {
        Ok((appended, commit)) => {
            let response = accepted(index, &appended, &partition.log);
            let commit = (acks == Acks::All).then_some(commit);
            Ok((response, commit, PendingSync::of(local, appended.last_offset)?))
        }
        Err(ReplicationError::Append(error)) => Err(Failure::of_append(&error, &partition.log)),
        Err(other) => Err(ApiError::from(other).into()),
    }
}
