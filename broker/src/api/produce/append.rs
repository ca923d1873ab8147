//! Appends the records of Produce requests on the threads of their disks.

use std::sync::Arc;

use alluvium_log_manager::Durability;
use alluvium_log_manager::LeaderRequest;
use alluvium_log_manager::tasks::{Disk, Lane};
use alluvium_record_format::{BatchHeader, Position};
use alluvium_recovery::VerificationGuard;
use alluvium_replication::{Acks, ReplicationError};
use bytes::{Buf, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;

use super::pending::PendingProduce;
use super::plan::{PlannedProduce, Write};
use super::sync::{Attempt, PendingSync};
use super::{Failure, accepted, append_sole, verify};
use crate::api::lookup::Local;
use crate::blocking::by_disk;
use crate::error::ApiError;
use crate::net::Frame;
use crate::replicas::Commit;
use crate::state::BrokerState;

/// A partition's response, and the replication and the sync that it must wait for.
pub(super) type Outcome =
    Result<(PartitionProduceResponse, Option<Commit>, Option<PendingSync>), Failure>;

/// The part of a [`Write`] that moves to a disk's thread.
struct Append {
    local: Local,
    index: i32,
    /// A part of the request's buffer.
    records: BytesMut,
    acks: Acks,
    guard: Option<VerificationGuard>,
    /// Whether the batch would overtake a rejected one.
    is_early: bool,
}

/// Appends the requests in order, with one job for each disk. Each job can start its syncs.
pub(crate) async fn append_all(
    state: &BrokerState,
    mut plans: Vec<PlannedProduce>,
    starts_syncs: bool,
) -> impl Iterator<Item = PendingProduce> {
    let mut appends = Vec::with_capacity(plans.iter().map(|it| it.writes.len()).sum());
    for plan in &mut plans {
        verify::transaction(state, plan).await;
        for append in split(state, plan) {
            appends.push(append.map_err(|error| Err(error.into())));
        }
    }
    let usage = Arc::clone(&state.usage);
    let durability = state.settings.acks_durability;
    let work = move |appends: Vec<Append>| {
        let mut outcomes: Vec<_> = appends.into_iter().map(|it| one(it, durability)).collect();
        // An earlier start would compete with the appends for descriptors.
        let syncs = outcomes.iter_mut().flatten().filter_map(|it| it.2.as_mut());
        let syncs: Vec<_> = syncs.filter(|_| starts_syncs).collect();
        // The syncs of several logs must run concurrently.
        let is_one_log = syncs.iter().all(|it| it.key() == syncs[0].key());
        for sync in syncs {
            sync.start(&usage, if is_one_log { Attempt::FirstInPlace } else { Attempt::First });
        }
        outcomes
    };
    let mut outcomes = by_disk(appends, Some(&state.usage), work).await.into_iter();
    plans.into_iter().map(move |plan| PendingProduce::new(state, plan, &mut outcomes))
}

/// Moves the records out of the frame.
fn split(
    state: &BrokerState,
    PlannedProduce { request, frame: Frame { bytes, .. }, writes, .. }: &mut PlannedProduce,
) -> impl Iterator<Item = Result<(Disk, Lane, Append), ApiError>> {
    let acks = if request.acks == -1 { Acks::All } else { Acks::Leader };
    let len = bytes.len();
    writes.iter_mut().map(move |write| {
        bytes.advance(write.records.start.saturating_sub(len - bytes.len()));
        let records = bytes.split_to(write.records.len());
        let mut is_early = false;
        if let Some(replicas) = state.replicas().filter(|_| write.can_be_first())
            && let Ok(batch) = BatchHeader::parse(&records, Position::new(0))
        {
            let partition = (request.topics[write.topic].as_ref(), write.index);
            is_early = replicas.rejections.precedes(partition, batch);
            write.first_batch = Some(Box::new(*batch));
        }
        let local = write.target.clone()?;
        let Write { index, guard, .. } = *write;
        let disk = local.log().disk().clone();
        Ok((disk, Lane::Append, Append { local, index, records, acks, guard, is_early }))
    })
}

fn one(append: Append, durability: Durability) -> Outcome {
    let Append { local, index, mut records, acks, guard, is_early } = append;
    let partition = match &local {
        Local::Sole(..) => {
            let log = local.log();
            let appended = append_sole(log, &mut records)?;
            let response = accepted(index, &appended, log);
            let sync = PendingSync::of(local, appended.last_offset, acks.needs_sync(1, durability));
            return Ok((response, None, sync?));
        }
        Local::Replica(partition) => partition,
    };
    if is_early {
        partition.leader(-1).map_err(ApiError::from)?;
        let message = "an earlier batch was rejected, and must be sent again first";
        return Err(ApiError::new(ResponseError::OutOfOrderSequenceNumber, message).into());
    }
    let request = |epoch| {
        let request = LeaderRequest::new(epoch).ignore_partial_batch();
        guard.map_or(request, |guard| request.verification_guard(guard))
    };
    match partition.append_unsynced(&mut records, acks, request) {
        Ok((appended, commit)) => {
            let response = accepted(index, &appended, &partition.log);
            let commit = (acks == Acks::All).then_some(commit);
            // The wait for the commit would sync too, but one log after another.
            let needs_sync = commit.as_ref().is_some_and(|it| it.needs_sync);
            Ok((response, commit, PendingSync::of(local, appended.last_offset, needs_sync)?))
        }
        Err(ReplicationError::Append(error)) => Err(Failure::of_append(&error, &partition.log)),
        Err(other) => Err(ApiError::from(other).into()),
    }
}
