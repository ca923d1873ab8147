//! `InitProducerId`: allocates IDs for idempotent producers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use super::codes;
use crate::store::ProducerIds;

pub(super) fn handle(ids: &ProducerIds, request: &InitProducerIdRequest) -> InitProducerIdResponse {
    let refused = |error: ResponseError| {
        InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1)
    };
    if request.transactional_id.is_some() {
        return refused(ResponseError::UnsupportedVersion);
    }
    match ids.allocate() {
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
