//! The syncs that `flush.messages` requires.
//!
//! A log's syncs queue on its disk and run one at a time, so none holds a thread while it waits.
//! Each covers every earlier append, and those that it has covered then end without I/O.

use std::future::pending;
use std::sync::Arc;

use alluvium_log_manager::{DiskCall, Lane, LogError, Shortage};
use alluvium_record_format::Offset;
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
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Due,
    Started(DiskCall<Synced>),
    Postponed,
}

pub(super) enum Synced {
    Done(Result<(), ApiError>),
    /// Concurrent syncs have used up the descriptors. Wait again after the request's other syncs.
    Postponed,
}

impl PendingSync {
    /// Returns `None`, and advances the high watermark, if the record at `last` needs no sync.
    ///
    /// In that order, only a later append can still hold the record back, and its sync covers both.
    pub(super) fn of(local: Local, last: Option<Offset>) -> Result<Option<Self>, ApiError> {
        let log = local.log();
        if let Some(last) = last.filter(|it| *it >= log.acknowledgeable_offset()) {
            return Ok(Some(Self { local, last, stage: Stage::Due }));
        }
        // A replica's append has advanced it, unless a sync was pending then.
        let is_advanced = matches!(local, Local::Replica(_)) && log.append_lane() == Lane::Append;
        if is_advanced { Ok(None) } else { finish(&local, Ok(())).map(|()| None) }
    }

    pub(super) const fn is_due(&self) -> bool {
        matches!(self.stage, Stage::Due)
    }

    /// Queues the sync, unless it has started.
    pub(super) fn start(&mut self, usage: &Arc<Usage>) {
        if self.is_due() {
            self.queue(usage, false);
        }
    }

    /// Waits for the sync. Never returns before [`Self::start`]. This method is cancel safe.
    pub(super) async fn wait(&mut self, usage: &Arc<Usage>) -> Synced {
        if matches!(self.stage, Stage::Postponed) {
            self.queue(usage, false);
        }
        let Stage::Started(call) = &mut self.stage else { return pending().await };
        let synced = call.await;
        self.stage = Stage::Postponed;
        synced
    }

    fn queue(&mut self, usage: &Arc<Usage>, may_block: bool) {
        let (local, last, is_first_try) = (self.local.clone(), self.last, self.is_due());
        let sync = move || match local.log().commit_through(last) {
            Err(error) if is_first_try && Shortage::of(&error).is_some() => Synced::Postponed,
            synced => Synced::Done(finish(&local, synced.map(drop))),
        };
        let usage = Arc::clone(usage);
        let (disk, sync) = (self.local.log().disk(), move || usage.busy(sync));
        self.stage = Stage::Started(if may_block {
            disk.run_in_order_or_block(Lane::Commit, self.key(), sync)
        } else {
            disk.run_in_order(Lane::Commit, self.key(), sync)
        });
    }

    /// Identifies the log.
    fn key(&self) -> usize {
        Arc::as_ptr(self.local.log().dir()).addr()
    }
}

/// Starts syncs from a disk's thread. That thread runs them if they are all of one log, because
/// those of several logs must run concurrently.
pub(super) fn start_on_disk(syncs: Vec<&mut PendingSync>, usage: &Arc<Usage>) {
    let is_one_log = syncs.iter().all(|it| it.key() == syncs[0].key());
    for sync in syncs {
        sync.queue(usage, is_one_log);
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
            .and_then(|()| log.increment_high_watermark(log.acknowledgeable_offset()).map(drop))
            .map_err(|error| Failure::of_append(&error.into(), log).api_error),
    }
}
