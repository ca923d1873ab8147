//! The group coordinator for Kafka's classic protocol.
//!
//! Each partition of `__consumer_offsets` has a [`Shard`], a state machine without I/O or a clock.
//! The [`Coordinator`] runs the shards' timers and passes their records to an [`OffsetsLog`].

mod coordinator;
mod limits;
mod load;
mod membership;
mod partition;
mod records;
mod shard;
#[cfg(test)]
mod tests;

use std::time::Instant;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;

pub(crate) use coordinator::Coordinator;
pub(crate) use membership::{Caller, Join};
pub(crate) use partition::OffsetsLog;
pub(crate) use records::{Commit, PartitionKey, partition_for};
pub(crate) use shard::Shard;

/// The longest string that Kafka's record format can store.
pub(crate) const MAX_STRING_BYTES: usize = 0x7fff;

/// A result whose error is sent to the client.
pub(crate) type Outcome<T = ()> = Result<T, ResponseError>;
/// A response that may have to wait for other members or for a write.
pub(crate) type Deferred<T = ()> = oneshot::Receiver<Outcome<T>>;
type Responder<T = ()> = oneshot::Sender<Outcome<T>>;

/// The current time. Timeouts use `instant`; stored timestamps and offset expiry use `unix_ms`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    instant: Instant,
    pub(crate) unix_ms: i64,
}

/// Copies a string into a protocol string.
pub(crate) fn text(string: &str) -> StrBytes {
    StrBytes::from_string(string.to_owned())
}

/// Completes a waiting request, if there is one and its client is still connected.
fn respond<T>(responder: Option<Responder<T>>, outcome: Outcome<T>) {
    if let Some(responder) = responder {
        responder.send(outcome).ok();
    }
}

fn ready<T>(response: T) -> Deferred<T> {
    let (responder, deferred) = oneshot::channel();
    respond(Some(responder), Ok(response));
    deferred
}
