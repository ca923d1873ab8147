//! Keeps the Produce requests for a stalled disk from taking all request memory.
//!
//! A request takes a share of its first partition's disk before its records are read, so a backlog
//! stays in the sockets. Its other disks are known only once it is in memory.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::{Disk, Lane, Log};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::Disconnect;

/// The wait after which a request checks whether the disk is the cause.
const PATIENCE: Duration = Duration::from_millis(200);
/// The age of an unfinished append from which its disk is behind.
pub(super) const BEHIND: Duration = Duration::from_millis(20);

/// The limit on the request bytes for one disk.
#[derive(Debug)]
pub(super) struct Backlog {
    pub(super) disk: Disk,
    pub(super) max_bytes: u32,
    bytes: Arc<Semaphore>,
}

/// A request's part of a [`Backlog`], released on drop.
#[derive(Debug)]
pub(crate) struct DiskShare {
    disk: Disk,
    _bytes: OwnedSemaphorePermit,
}

impl Backlog {
    pub(super) fn new(disk: Disk, max_bytes: usize) -> Self {
        let bytes = Arc::new(Semaphore::new(max_bytes));
        Self { disk, max_bytes: u32::try_from(max_bytes).unwrap_or(u32::MAX), bytes }
    }

    /// Waits for room for a request. One that exceeds the limit is admitted alone.
    ///
    /// Returns `None` if the disk keeps up. Slow senders then hold the room, and must not block it.
    pub(super) async fn admit(&self, bytes: u32) -> Option<DiskShare> {
        let mut room = pin!(Arc::clone(&self.bytes).acquire_many_owned(bytes.min(self.max_bytes)));
        loop {
            match timeout(PATIENCE, &mut room).await {
                Ok(room) => return Some(DiskShare { disk: self.disk.clone(), _bytes: room.ok()? }),
                Err(_elapsed) if !self.is_behind() => return None,
                Err(_elapsed) => {}
            }
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        let age = |lane| self.disk.oldest_pending_in(lane).unwrap_or_default();
        age(Lane::Append).max(age(Lane::Commit)) >= BEHIND
    }
}

impl DiskShare {
    pub(crate) fn is_of(&self, disk: &Disk) -> bool {
        self.disk.id() == disk.id()
    }
}

/// Fails if a request for several disks would join the queue of a stalled one.
///
/// An error response would let the connection's next request overtake this one.
pub(crate) async fn check_disks(mut logs: Vec<&Log>) -> Result<(), Disconnect> {
    let first = logs.first().map(|it| it.disk().id());
    logs.retain(|it| Some(it.disk().id()) != first);
    logs.sort_by_key(|it| it.disk().id());
    logs.dedup_by_key(|it| it.disk().id());
    for log in logs {
        let (disk, lane) = (log.disk(), Lane::Append);
        let is_stalled = disk.oldest_pending_in(lane) > Some(PATIENCE);
        if is_stalled || timeout(PATIENCE, disk.run(lane, || ())).await.is_err() {
            return Err(Disconnect::Backlog { partition: log.name().to_owned() });
        }
    }
    Ok(())
}
