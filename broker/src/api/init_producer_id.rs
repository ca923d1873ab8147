//! `InitProducerId`: allocates IDs for idempotent producers.

use std::sync::Arc;

use alluvium_log_manager::tasks::Disk;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use super::codes;
use crate::store::ProducerIds;

pub(super) async fn handle(
    ids: &Arc<ProducerIds>,
    disk: &Disk,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refused = |error: ResponseError| {
        InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1)
    };
    if request.transactional_id.is_some() {
        return refused(ResponseError::UnsupportedVersion);
    }
    match ids.allocate(disk).await {
        Ok(id) => InitProducerIdResponse::default()
            .with_error_code(codes::NONE)
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(0),
        Err(error) => {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "producer ID allocation failed"
            );
            refused(ResponseError::KafkaStorageError)
        }
    }
}
