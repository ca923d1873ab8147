//! Appends the records of a Produce request on the threads of their disks.

use alluvium_log_manager::{Lane, LeaderRequest};
use alluvium_record_format::{BatchHeader, Position};
use alluvium_recovery::VerificationGuard;
use alluvium_replication::{Acks, ReplicationError};
use bytes::{Buf, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;

use super::pending::Write;
use super::sync::Unsynced;
use super::{Failure, Request, accepted, append_sole};
use crate::api::lookup::{Local, by_disk};
use crate::error::ApiError;
use crate::net::Frame;
use crate::replicas::{Commit, TopicRef};
use crate::state::BrokerState;

/// A partition's response, and the replication and the sync that it must wait for.
type Outcome = Result<(PartitionProduceResponse, Option<Commit>, Option<Unsynced>), Failure>;

/// The part of a [`Write`] that moves to a disk's thread.
struct Append {
    index: i32,
    /// A part of the request's buffer.
    records: BytesMut,
    acks: Acks,
    guard: Option<VerificationGuard>,
    /// Whether the batch would overtake a rejected one.
    is_early: bool,
}

/// Runs the writes and returns their outcomes in order. Leaves the frame's buffer empty.
pub(super) async fn all(
    state: &BrokerState,
    request: &Request,
    writes: &[Write],
    frame: &mut Frame,
) -> Vec<Outcome> {
    let acks = if request.acks == -1 { Acks::All } else { Acks::Leader };
    let (capacity, len) = (frame.bytes.capacity(), frame.bytes.len());
    let (mut appends, mut first_batches) = (Vec::with_capacity(writes.len()), Vec::new());
    for (at, write) in writes.iter().enumerate() {
        frame.bytes.advance(write.records.start.saturating_sub(len - frame.bytes.len()));
        let records = frame.bytes.split_to(write.records.len());
        let mut is_early = false;
        if let Some(replicas) = state.replicas()
            && write.log().is_none_or(|it| it.log_end_offset().get() == 0)
            && let Ok(batch) = BatchHeader::parse(&records, Position::new(0))
        {
            is_early = replicas.rejections.precedes(key(request, write), batch);
            first_batches.push((at, *batch));
        }
        let Write { index, guard, .. } = *write;
        let append = Append { index, records, acks, guard, is_early };
        appends.push(write.target.clone().map(|local| (local, append)).map_err(Failure::from));
    }
    let mut outcomes = by_disk(state, appends, |_| Lane::Append, one).await;
    // Every part has been dropped, so this regains the buffer without allocating.
    frame.bytes.clear();
    frame.bytes.reserve(capacity);
    for (at, batch) in first_batches {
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
    outcomes
}

fn key<'a>(request: &'a Request, write: &Write) -> (TopicRef<'a>, i32) {
    (request.topics[write.topic].as_ref(), write.index)
}

fn one(local: Local, mut append: Append) -> Outcome {
    let Append { index, acks, guard, .. } = append;
    let partition = match &local {
        Local::Sole(..) => {
            let log = local.log();
            let appended = append_sole(log, &mut append.records)?;
            let response = accepted(index, &appended, log);
            return Ok((response, None, Unsynced::of(local, appended.last_offset)?));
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
            Ok((response, commit, Unsynced::of(local, appended.last_offset)?))
        }
        Err(ReplicationError::Append(error)) => Err(Failure::of_append(&error, &partition.log)),
        Err(other) => Err(ApiError::from(other).into()),
    }
}
