//! Dispatch of the cluster-mode requests that wait for other brokers.
//!
//! Each handler releases its frame before it waits, so that followers can always send a fetch.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tokio::time::Instant;

use super::{delete_records, fetch, write_txn_markers};
use crate::net::{Disconnect, Frame, Header, Peer, Reply};
use crate::observe;
use crate::replicas::Replicas;
use crate::state::BrokerState;

/// Returns whether [`handle`] serves this API.
pub(crate) const fn handles(key: ApiKey) -> bool {
    matches!(key, ApiKey::DeleteRecords | ApiKey::WriteTxnMarkers)
}

/// Handles a request.
pub(crate) async fn handle(
    state: &BrokerState,
    replicas: &Replicas,
    peer: &Peer<'_>,
    header: &Header,
    frame: Frame,
) -> Result<Reply, Disconnect> {
    observe::requested(header.key);
    match header.key {
        ApiKey::DeleteRecords => {
            delete_records::replicated(state, replicas, peer, header, frame).await
        }
        ApiKey::WriteTxnMarkers => {
            write_txn_markers::handle(state, replicas, peer, header, frame).await
        }
        key => Err(Disconnect::Unsupported { key: key as i16, version: header.version }),
    }
}

/// Returns the deadline for a request's timeout, which is limited like a fetch's wait.
pub(super) fn deadline_after(timeout_ms: i32) -> Instant {
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    Instant::now() + timeout.min(fetch::MAX_WAIT)
}
