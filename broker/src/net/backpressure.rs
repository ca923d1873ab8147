//! Keeps the Produce requests for a stalled disk in their sockets.
//!
//! There is one rule. While half of the request memory is in use, a large request is read only
//! after the appends and syncs that are already pending on its disks.

use std::pin::pin;
use std::time::Duration;

use alluvium_log_manager::{Disk, Lane};
use tokio::time::{Instant, sleep, timeout};

use super::{Budget, Disconnect, Reservation};

/// The longest time between two checks of a stalled disk.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The disks of a connection's last Produce request, which predict those of its next one.
#[derive(Debug, Default)]
pub(crate) struct UsedDisks(Vec<Disk>);

impl UsedDisks {
    pub(crate) fn replace<'a>(&mut self, disks: impl Iterator<Item = &'a Disk>) {
        self.0.clear();
        for disk in disks {
            if self.0.iter().all(|it| it.id() != disk.id()) {
                self.0.push(disk.clone());
            }
        }
    }

    /// Returns the disks that the next request may use. A first request may use any.
    pub(crate) fn predict<'a>(&'a self, budget: &'a Budget) -> &'a [Disk] {
        if self.0.is_empty() { &budget.disks } else { &self.0 }
    }
}

/// Reserves all `bytes` of a request for `disks`, although memory is short.
///
/// Reserving the rest at once lets each such request finish. Requests that each held a part could
/// wait for one another.
pub(super) async fn reserve(
    budget: &Budget,
    (share, bytes): (&mut Reservation, usize),
    disks: &[Disk],
    stall: Duration,
) -> Result<(), Disconnect> {
    let arrived = Instant::now();
    loop {
        let waited = arrived.elapsed();
        if oldest_write(disks).is_none_or(|age| age <= waited) {
            break;
        }
        sleep(waited.min(MAX_POLL_INTERVAL)).await;
    }
    let mut reserved = pin!(share.grow_to(bytes));
    while timeout(stall, &mut reserved).await.is_err() {
        // The requests of a stalled disk release their memory when it resumes.
        if oldest_write(&budget.disks).is_none_or(|age| age < stall / 2) {
            return Err(Disconnect::MemoryTimeout);
        }
    }
    Ok(())
}

/// Returns the age of the oldest unfinished append or sync on `disks`.
fn oldest_write(disks: &[Disk]) -> Option<Duration> {
    let lanes = |disk: &Disk| [Lane::Append, Lane::Commit].map(|it| disk.oldest_pending_in(it));
    disks.iter().flat_map(lanes).flatten().max()
}

#[cfg(test)]
mod tests {
    use futures_util::future::poll_immediate;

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
        let mut stalled = pin!(reserve(&budget, (&mut stalled, 30_000), &disks, STALL));
        assert!(poll_immediate(&mut stalled).await.is_none());
        reserve(&budget, (&mut healthy, 70_000), &disks[1..], STALL).await.unwrap();
        let mut last = pin!(reserve(&budget, (&mut last, 80_000), &disks[1..], STALL));
        timeout(STALL * 3, &mut last).await.unwrap_err();

        drop(release);
        assert!(matches!(last.await, Err(Disconnect::MemoryTimeout)));
        stalled.await.unwrap();
    }
}
