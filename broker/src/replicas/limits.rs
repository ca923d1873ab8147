//! Limits on the state that outlives a request's frame.
//!
//! A waiting request releases its share of the request memory budget, because the follower fetch
//! that it waits for needs the same budget. These quotas bound what it keeps instead.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Partitions in all consumer sessions, in all follower sessions, and in all wide waiting requests.
const MAX_PARTITIONS: usize = 500_000;
/// Partition count up to which a request may wait without a share of the quota.
const NARROW: usize = 256;

/// The broker's quotas.
#[derive(Debug)]
pub(crate) struct Limits {
    pub(crate) consumers: SessionLimits,
    /// Separate, so that consumers cannot force replication to use full fetches.
    pub(crate) followers: SessionLimits,
    /// Bytes of the requests that must keep their frame while they wait.
    frames: Quota,
    max_frames: usize,
    waiting: Quota,
}

/// The quotas of one class of fetch sessions.
#[derive(Debug)]
pub(crate) struct SessionLimits {
    pub(crate) sessions: Quota,
    pub(crate) partitions: Quota,
}

/// A counted resource that is refused, not awaited, when it runs out.
#[derive(Debug)]
pub(crate) struct Quota(Arc<Semaphore>);

/// A share of a quota, released on drop.
#[derive(Debug, Default)]
pub(crate) struct Share(Option<OwnedSemaphorePermit>);

impl Limits {
    pub(super) fn new(sessions: usize, budget_bytes: usize) -> Self {
        let class = || SessionLimits {
            sessions: Quota::new(sessions),
            partitions: Quota::new(MAX_PARTITIONS),
        };
        Self {
            consumers: class(),
            followers: class(),
            frames: Quota::new(budget_bytes / 2),
            max_frames: budget_bytes / 2,
            waiting: Quota::new(MAX_PARTITIONS),
        }
    }

    /// Allows a request to keep its frame while it waits for a coordinator or earlier requests.
    /// A frame larger than the quota waits alone.
    pub(crate) fn admit_frame(&self, frame_bytes: usize) -> Option<Share> {
        self.frames.take(frame_bytes.min(self.max_frames))
    }

    /// Allows a request with this many partitions to wait. After `None`, it must respond at once.
    pub(crate) fn admit_wait(&self, partitions: usize) -> Option<Share> {
        self.waiting.take(if partitions <= NARROW { 0 } else { partitions })
    }
}

impl Quota {
    fn new(size: usize) -> Self {
        Self(Arc::new(Semaphore::new(size.min(Semaphore::MAX_PERMITS))))
    }

    /// Takes `count` units if they are available.
    fn take(&self, count: usize) -> Option<Share> {
        let mut share = Share::default();
        self.grow(&mut share, count).then_some(share)
    }

    /// Grows a share of this quota to at least `count` units. Returns whether it succeeded.
    pub(crate) fn grow(&self, share: &mut Share, count: usize) -> bool {
        let held = share.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if count <= held {
            return true;
        }
        let missing = u32::try_from(count - held).unwrap_or(u32::MAX);
        let Ok(more) = Arc::clone(&self.0).try_acquire_many_owned(missing) else { return false };
        match &mut share.0 {
            Some(permit) => permit.merge(more),
            None => share.0 = Some(more),
        }
        true
    }
}
