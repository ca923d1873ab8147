//! Runs the syncs that `flush.messages` requires: once for each log, and all concurrently.

use std::collections::BTreeMap;
use std::sync::Arc;

use alluvium_log_manager::{Lane, LogError};
use alluvium_record_format::Offset;
use kafka_protocol::ResponseError;

use super::Failure;
use crate::api::lookup::{Local, by_disk};
use crate::error::ApiError;
use crate::state::BrokerState;

/// An append that must be synced before its response.
#[derive(Debug)]
pub(super) struct Unsynced {
    pub(super) local: Local,
    last: Offset,
}

impl Unsynced {
    /// Returns `None` if the record at `last` needs no sync, and none has held it back.
    pub(super) fn of(local: Local, last: Option<Offset>) -> Option<Self> {
        let (log, last) = (local.log(), last?);
        // Another producer's sync can have ended since the append.
        let is_held = last >= log.acknowledgeable_offset()
            || (log.high_watermark()..log.durable_offset()).contains(&last);
        is_held.then_some(Self { local, last })
    }

    /// Identifies the log.
    pub(super) fn key(&self) -> usize {
        Arc::as_ptr(self.local.log().dir()).addr()
    }
}

/// Syncs the appends and advances the high watermarks. Returns the errors by [`Unsynced::key`].
pub(super) async fn all(state: &BrokerState, appends: Vec<&Unsynced>) -> BTreeMap<usize, ApiError> {
    let mut latest = BTreeMap::new();
    for append in appends {
        // A duplicate can have a lower offset than the append before it.
        let known = latest.entry(append.key()).or_insert(append);
        *known = std::cmp::max_by_key(*known, append, |it| it.last);
    }
    let commits: Vec<_> =
        latest.values().map(|it| it.local.log().commit_through_async(it.last)).collect();
    let (mut keys, mut results) = (Vec::new(), Vec::new());
    for ((key, Unsynced { local, last }), commit) in latest.into_iter().zip(commits) {
        let synced = commit.await;
        // Another producer of the same sync may have advanced it.
        if synced.is_err() || local.log().high_watermark() <= *last {
            keys.push(key);
            results.push(Ok((local.clone(), synced)));
        }
    }
    let results = by_disk(state, results, |_| Lane::Append, finish).await;
    keys.into_iter().zip(results).filter_map(|(key, it)| Some((key, it.err()?))).collect()
}

fn finish(local: Local, synced: Result<Offset, LogError>) -> Result<(), ApiError> {
    match (local, synced) {
        // The replica has become a follower, and truncated the records.
        (_, Err(LogError::OffsetOutOfRange { .. })) => {
            Err(ResponseError::NotLeaderOrFollower.into())
        }
        (Local::Replica(partition), synced) => Ok(partition.finish_sync(synced.map(drop))?),
        (Local::Sole(_, log), synced) => synced
            .and_then(|durable| log.increment_high_watermark(durable).map(drop))
            .map_err(|error| Failure::of_append(&error.into(), &log).api_error),
    }
}
