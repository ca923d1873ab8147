//! Leader epoch fencing.

use alluvium_log_manager::Log;
use kafka_protocol::ResponseError;

use super::codes::ApiError;
use crate::store::leader_epoch;

/// Checks the client's leader epoch against the log's. A negative epoch skips the check.
pub(super) fn check(log: &Log, known: i32) -> Result<(), ApiError> {
    let ours = leader_epoch(log).get();
    match known {
        ..0 => Ok(()),
        _ if known == ours => Ok(()),
        _ if known < ours => Err(ResponseError::FencedLeaderEpoch.into()),
        _ => Err(ResponseError::UnknownLeaderEpoch.into()),
    }
}
