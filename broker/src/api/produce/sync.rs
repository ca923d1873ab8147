//! The syncs that `flush.messages` requires, or `acks=all` without an in-sync follower.
//!
//! A log's syncs queue on its disk and run one at a time, so none holds a thread while it waits.
//! Each covers every earlier append, and those that it has covered then end without I/O.

use std::sync::Arc;

use alluvium_log_manager::LogError;
use alluvium_log_manager::tasks::{DiskCall, Lane};
use alluvium_record_format::Offset;
use alluvium_segment::platform::Shortage;
use kafka_protocol::ResponseError;

use super::Failure;
use crate::api::lookup::Local;
use crate::blocking::Usage;
use crate::error::ApiError;

/// The sync that must precede an append's response. It also advances the high watermark.
#[derive(Debug)]
pub(super) struct PendingSync {
    pub(super) local: Local,
    last: Offset,
    pub(super) call: Option<SyncCall>,
}

/// Resolves to `None` if concurrent syncs have used up the descriptors.
type SyncCall = DiskCall<Option<Result<(), ApiError>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    /// The first attempt, which the calling thread runs itself if the disk has no other sync.
    FirstInPlace,
    /// A shortage is an error.
    Last,
}

impl PendingSync {
    /// Returns `None`, and advances the high watermark, if the record at `last` needs no sync.
    ///
    /// In that order, only a later append can still hold the record back, and its sync covers both.
    pub(super) fn of(
        local: Local,
        last: Option<Offset>,
        acks_need_sync: bool,
    ) -> Result<Option<Self>, ApiError> {
        let log = local.log();
        let safe_end = if acks_need_sync {
            log.durable_offset()
        } else {
            log.serving().acknowledgeable_offset()
        };
        if let Some(last) = last.filter(|it| *it >= safe_end) {
            return Ok(Some(Self { local, last, call: None }));
        }
        // A replica's append has advanced it, unless a sync was pending then.
        let is_advanced =
            matches!(local, Local::Replica(_)) && log.serving().append_lane() == Lane::Append;
        if is_advanced { Ok(None) } else { finish(&local, Ok(())).map(|()| None) }
    }

    /// Queues the sync, unless it has started.
    pub(super) fn start(&mut self, usage: &Arc<Usage>, attempt: Attempt) -> &mut SyncCall {
        let (disk, key) = (self.local.log().disk(), self.key());
        self.call.get_or_insert_with(|| {
            let (local, last, usage) = (self.local.clone(), self.last, Arc::clone(usage));
            let sync = move || match local.log().commit_through(last) {
                Err(error) if attempt != Attempt::Last && Shortage::of(&error).is_some() => None,
                synced => Some(finish(&local, synced.map(drop))),
            };
            let sync = move || usage.busy(sync);
            match attempt {
                Attempt::FirstInPlace => disk.run_in_order_or_block(Lane::Commit, key, sync),
                Attempt::First | Attempt::Last => disk.run_in_order(Lane::Commit, key, sync),
            }
        })
    }

    /// Identifies the log.
    pub(super) fn key(&self) -> usize {
        Arc::as_ptr(self.local.log().dir()).addr()
    }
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
            .and_then(|()| {
                log.hosting().raise_high_watermark(log.serving().acknowledgeable_offset()).map(drop)
            })
            .map_err(|error| Failure::of_append(&error.into(), log).api_error),
    }
}
