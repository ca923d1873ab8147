//! `FindCoordinator`: always fails, because groups and transactions are unsupported.
//!
//! The API is still advertised, because clients assume that a broker without it predates LZ4.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerId, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

pub(super) fn handle() -> FindCoordinatorResponse {
    FindCoordinatorResponse::default()
        .with_error_code(ResponseError::CoordinatorNotAvailable.code())
        .with_error_message(Some(StrBytes::from_static_str("coordinators are not supported")))
        .with_node_id(BrokerId(-1))
        .with_host(StrBytes::from_static_str(""))
        .with_port(-1)
}
