//! Keeps the Produce requests for a stalled disk in their sockets.
//!
//! There is one rule. While half of the request memory is in use, a large request is read only
//! after the appends and syncs that are already pending on its disks.

use std::time::Duration;

use alluvium_log_manager::tasks::{Disk, Lane};
use tokio::time::{Instant, sleep};

use super::{Budget, Disconnect, Reservation};

/// The longest time between two checks of a stalled disk.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The age of a write from which its disk is not expected to release memory soon.
const STALLED: Duration = Duration::from_millis(200);

/// The disks of a connection's last Produce request, which predict those of its next one.
#[derive(Debug, Default)]
pub(crate) struct UsedDisks(Vec<Disk>);

impl UsedDisks {
    /// Returns whether the disks have changed.
    pub(crate) fn replace<'a>(&mut self, disks: impl Iterator<Item = &'a Disk> + Clone) -> bool {
        let has = |list: &[Disk], disk: &Disk| list.iter().any(|it| it.id() == disk.id());
        let is_same = disks.clone().all(|disk| has(&self.0, disk))
            && self.0.iter().all(|old| disks.clone().any(|it| it.id() == old.id()));
        if !is_same {
            self.0.clear();
            for disk in disks {
                if !has(&self.0, disk) {
                    self.0.push(disk.clone());
                }
            }
        }
        !is_same
    }

    /// Returns the disks that the next request may use. A first request may use any, and wrong
    /// predictions must not take the last of the memory.
    pub(crate) fn predict<'a>(&'a self, budget: &'a Budget) -> &'a [Disk] {
        if self.0.is_empty() || budget.is_nearly_used() { &budget.disks } else { &self.0 }
    }
}

/// Reserves all `bytes` of a request for `disks`, although memory is short.
///
/// Reserving the rest at once lets each such request finish. Requests that each held a part could
/// wait for one another.
pub(super) async fn reserve(
    budget: &Budget,
    (share, bytes): (&mut Reservation, usize),
    disks: impl Fn() -> Vec<Disk>,
    stall: Duration,
) -> Result<(), Disconnect> {
    let arrived = Instant::now();
    let stalled = || async {
        while oldest_write(&budget.disks).is_none_or(|age| age < STALLED.min(stall / 2)) {
            sleep(MAX_POLL_INTERVAL).await;
        }
    };
    loop {
        let waited = arrived.elapsed();
        if oldest_write(&disks()).is_none_or(|age| age <= waited) {
            tokio::select! {
                biased;
                () = share.grow_to(bytes) => return Ok(()),
                // That disk keeps its memory, so leave the queue to the requests that fit.
                () = stalled() => {}
                () = sleep(stall) => return Err(Disconnect::MemoryTimeout),
            }
        }
        sleep(waited.min(MAX_POLL_INTERVAL)).await;
    }
}

/// Returns the age of the oldest unfinished append or sync on `disks`.
fn oldest_write(disks: &[Disk]) -> Option<Duration> {
    let lanes = |disk: &Disk| [Lane::Append, Lane::Commit].map(|it| disk.oldest_pending_in(it));
    disks.iter().flat_map(lanes).flatten().max()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::poll_immediate;
    use tokio::time::timeout;

    use super::*;

    const STALL: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn a_request_waits_only_for_its_own_disks_and_a_stall_never_times_out() {
        let disks = [0, 1].map(|it| Disk::nth(u64::MAX, it));
        let budget = Budget::new(100_000).for_disks(disks.to_vec());
        let (release, held) = std::sync::mpsc::channel::<()>();
        disks[0].spawn(Lane::Commit, move || _ = held.recv());
        sleep(STALL).await;
        let [mut stalled, mut healthy, mut last] = [(); 3].map(|()| budget.share());
        let mut stalled = pin!(reserve(&budget, (&mut stalled, 30_000), || disks.to_vec(), STALL));
        assert!(poll_immediate(&mut stalled).await.is_none());
        reserve(&budget, (&mut healthy, 70_000), || disks[1..].to_vec(), STALL).await.unwrap();
        let mut last = pin!(reserve(&budget, (&mut last, 80_000), || disks[1..].to_vec(), STALL));
        timeout(STALL * 3, &mut last).await.unwrap_err();
        let mut small = budget.share();
        let fits = reserve(&budget, (&mut small, 25_000), Vec::new, STALL);
        assert!(poll_immediate(fits).await.is_some_and(|it| it.is_ok()));
        drop(small);

        drop(release);
        assert!(matches!(last.await, Err(Disconnect::MemoryTimeout)));
        stalled.await.unwrap();
    }
}
