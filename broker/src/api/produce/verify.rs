//! Confirms a transaction with its coordinator before its first append to a partition.
//!
//! A transaction is identified by producer ID and epoch. The next transaction's first batch can
//! arrive before the previous one's marker, and must not be taken for a part of it.

use std::sync::Arc;

use alluvium_log_manager::tasks::Lane;
use alluvium_record_format::{BatchHeader, Position, Sequence};
use alluvium_recovery::{VerificationGuard, VerificationRequest};
use kafka_protocol::ResponseError;

use super::plan::PlannedProduce;
use crate::api::lookup::{Local, by_disk};
use crate::error::ApiError;
use crate::net::Frame;
use crate::replicas::{Partition, Transaction};
use crate::state::BrokerState;

/// Gives each write that starts a transaction a verification guard or an error.
pub(super) async fn transaction(state: &BrokerState, plan: &mut PlannedProduce) {
    let Some(replicas) = state.replicas() else { return };
    let PlannedProduce { header, request, frame: Frame { bytes: frame, .. }, writes, .. } = plan;
    let mut transaction = None;
    let (mut positions, mut requests) = (Vec::new(), Vec::new());
    for (at, write) in writes.iter_mut().enumerate() {
        let batch = BatchHeader::parse(&frame[write.records.clone()], Position::new(0));
        let (Ok(local), Ok(batch)) = (&write.target, batch) else { continue };
        let Some(producer_id) =
            batch.producer_id().filter(|_| batch.attributes().is_transactional())
        else {
            continue;
        };
        let Some(id) = &request.transactional_id else {
            let message = "transactional records require a transactional ID";
            write.target =
                Err(ApiError::new(ResponseError::TransactionalIdAuthorizationFailed, message));
            continue;
        };
        let producer = (producer_id, batch.producer_epoch());
        let transaction = transaction.get_or_insert(Transaction {
            id,
            producer,
            produce_version: header.version,
        });
        if let Some(request) = verification(state, transaction, batch).transpose() {
            positions.push(at);
            requests.push(request.map(|it| (local.clone(), it)));
        }
    }
    let started = by_disk(state, requests, |_| Lane::Append, |local, it| start(local, &it)).await;
    let mut unconfirmed = Vec::new();
    for (at, started) in positions.into_iter().zip(started) {
        match started {
            Ok((partition, guard)) => unconfirmed.extend(guard.map(|it| (at, partition, it))),
            Err(error) => writes[at].target = Err(error),
        }
    }
    let Some(transaction) = transaction.filter(|_| !unconfirmed.is_empty()) else { return };
    let names: Vec<_> = unconfirmed.iter().map(|(_, partition, _)| &partition.name).collect();
    let results = match replicas.limits.admit_frame(frame.len()) {
        Some(_share) => Box::pin(transaction.confirm(replicas, &names)).await,
        None => vec![Err(Transaction::retry_later("too many requests are waiting")); names.len()],
    };
    for ((at, _, guard), result) in unconfirmed.into_iter().zip(results) {
        match result {
            Ok(()) => writes[at].guard = Some(guard),
            Err(error) => writes[at].target = Err(error),
        }
    }
}

/// Returns the request that verifies a batch, unless verification is disabled.
fn verification(
    state: &BrokerState,
    transaction: &Transaction<'_>,
    batch: &BatchHeader,
) -> Result<Option<VerificationRequest>, ApiError> {
    let (id, epoch) = transaction.producer;
    if (batch.producer_id(), batch.producer_epoch()) != (Some(id), epoch) {
        let message = "a request must not contain the transactions of several producers";
        return Err(ApiError::new(ResponseError::InvalidProducerIdMapping, message));
    }
    let mut request =
        VerificationRequest::new(id, epoch, batch.base_sequence().unwrap_or(Sequence::new(0)));
    if transaction.is_version_2() {
        request = request.with_epoch_bump();
    } else if !state.settings.logs.transaction_verification() {
        return Ok(None);
    }
    Ok(Some(request))
}

/// Returns the replica, and a guard if the coordinator must confirm the batch. Blocks on the disk.
fn start(
    local: Local,
    request: &VerificationRequest,
) -> Result<(Arc<Partition>, Option<VerificationGuard>), ApiError> {
    let partition = local.into_replica()?;
    let guard = partition.leader(-1)?.log().start_verification(request);
    Ok((partition, guard.map_err(|error| ApiError::from(&error))?))
}
