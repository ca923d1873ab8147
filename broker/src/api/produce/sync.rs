//! Runs the syncs that `flush.messages` requires: once for each log, and all concurrently.

use std::collections::BTreeMap;
use std::sync::Arc;

use alluvium_log_manager::{Lane, LogError, Shortage};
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
    /// Returns `None`, and advances the high watermark, if the record at `last` needs no sync.
    ///
    /// In that order, only a later append can still hold the record back, and its sync covers both.
    pub(super) fn of(local: Local, last: Option<Offset>) -> Result<Option<Self>, ApiError> {
        let log = local.log();
        if let Some(last) = last.filter(|it| *it >= log.acknowledgeable_offset()) {
            return Ok(Some(Self { local, last }));
        }
        // A replica's append has advanced it, unless a sync was pending then.
        let is_advanced = matches!(local, Local::Replica(_)) && log.append_lane() == Lane::Append;
        if is_advanced { Ok(None) } else { finish(&local, Ok(())).map(|()| None) }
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
    let mut errors = BTreeMap::new();
    if latest.len() > 1 {
        let start = |it: &Unsynced| {
            let (disk, local, last) = (it.local.log().disk(), it.local.clone(), it.last);
            let sync = move || match local.log().commit_through(last) {
                // Concurrent syncs need more descriptors, so this one runs again below.
                Err(error) if Shortage::of(&error).is_some() => None,
                synced => Some(finish(&local, synced.map(drop))),
            };
            let usage = Arc::clone(&state.usage);
            disk.run(Lane::Commit, move || usage.busy(sync))
        };
        let calls: Vec<_> = latest.iter().map(|(key, it)| (*key, start(it))).collect();
        for (key, call) in calls {
            let Some(result) = call.await else { continue };
            latest.remove(&key);
            errors.extend(result.err().map(|it| (key, it)));
        }
    }
    let rest = latest.values().map(|it| Ok((it.local.clone(), it.last))).collect();
    let sync = |local: Local, last| finish(&local, local.log().commit_through(last).map(drop));
    let results = by_disk(state, rest, |_| Lane::Commit, sync).await;
    errors.extend(latest.into_keys().zip(results).filter_map(|(key, it)| Some((key, it.err()?))));
    errors
}

fn finish(local: &Local, synced: Result<(), LogError>) -> Result<(), ApiError> {
    let log = local.log();
    match (local, synced) {
        // The replica has become a follower, and truncated the records.
        (_, Err(LogError::OffsetOutOfRange { .. })) => {
            Err(ResponseError::NotLeaderOrFollower.into())
        }
        (Local::Replica(partition), synced) => Ok(partition.finish_sync(synced)?),
        (Local::Sole(..), synced) => synced
            .and_then(|()| log.increment_high_watermark(log.acknowledgeable_offset()).map(drop))
            .map_err(|error| Failure::of_append(&error.into(), log).api_error),
    }
}
