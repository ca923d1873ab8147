//! Records the progress of a follower whose session spans several disks.
//!
//! Advancing a high watermark waits for the log's writer. That happens on each disk's threads, and
//! the responses leave out a late disk, so that the follower stays in the other disks' ISRs.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use alluvium_log_manager::tasks::{Disk, DiskCall, Lane};
use tokio::time::{Instant, timeout_at};

use super::request::Request;
use super::session::{Session, Slot};
use crate::api::lookup::Local;
use crate::replicas::{Client, FetchPartition, Partition};
use crate::state::BrokerState;

/// How long a fetch waits for a disk, if it can serve the disk's partitions later.
const PATIENCE: Duration = Duration::from_millis(100);
/// The same for a fetch that does not long-poll, or that must answer for every partition.
const FULL_PATIENCE: Duration = Duration::from_secs(5);

/// Whether the leader has the position in a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The request's first read records it, or reports the error.
    Due,
    Recorded,
    /// The next request records it.
    Deferred,
}

/// The disks of a follower's session, each with its unfinished call.
#[derive(Debug, Default)]
pub(super) struct Disks(Vec<(Disk, Option<Call>)>);

type Call = DiskCall<Vec<(usize, Progress)>>;
type Positions = Vec<(usize, Arc<Partition>, FetchPartition)>;

/// Records the positions of the queued slots, unless the session has only one disk.
pub(super) async fn record(state: &BrokerState, request: &Request, session: &mut Session) {
    let client = request.client();
    let by_disk = positions(state, client, session);
    if by_disk.len() < 2 {
        return;
    }
    let mut started = Vec::new();
    for ((disk, late), positions) in session.disks.0.iter_mut().zip(by_disk) {
        set(&mut session.slots, positions.iter().map(|it| (it.0, Progress::Deferred)));
        // After a late call, one request is served without another, or a slow disk would starve.
        if late.is_none() && !positions.is_empty() {
            started.push((late, disk.run(Lane::Read, move || prepare(client, positions))));
        }
    }
    let is_final = request.is_full() || request.max_wait_ms <= 0;
    let deadline = Instant::now() + if is_final { FULL_PATIENCE } else { PATIENCE };
    for (late, mut call) in started {
        match timeout_at(deadline, &mut call).await {
            Ok(recorded) => set(&mut session.slots, recorded),
            Err(_elapsed) => *late = Some(call),
        }
    }
    session.disks.reap(&mut Context::from_waker(Waker::noop()));
}

/// Resolves the queued slots, and returns them in the order of the session's disks.
fn positions(state: &BrokerState, client: Client, session: &mut Session) -> Vec<Positions> {
    let disks = &mut session.disks.0;
    let mut by_disk = vec![Positions::new(); disks.len()];
    for &at in &session.queue {
        let Some(slot) = &mut session.slots[at] else { continue };
        slot.progress = Progress::Due;
        slot.resolve(state);
        let Some(Local::Replica(partition)) = &slot.local else { continue };
        slot.watch.get_or_insert_with(|| Arc::clone(partition).watch(&session.changes, at, client));
        let disk = partition.log.disk();
        let index = disks.iter().position(|it| it.0.id() == disk.id()).unwrap_or(disks.len());
        if index == disks.len() {
            disks.push((disk.clone(), None));
            by_disk.push(Positions::new());
        }
        by_disk[index].push((at, Arc::clone(partition), slot.position));
    }
    by_disk
}

fn prepare(client: Client, positions: Positions) -> Vec<(usize, Progress)> {
    let all = positions.into_iter().map(|(at, partition, position)| {
        (
            at,
            partition
                .prepare_fetch(&position, client)
                .map_or(Progress::Due, |()| Progress::Recorded),
        )
    });
    all.collect()
}

fn set(slots: &mut [Option<Slot>], changes: impl IntoIterator<Item = (usize, Progress)>) {
    for (at, progress) in changes {
        if let Some(slot) = &mut slots[at] {
            slot.progress = progress;
        }
    }
}

impl Disks {
    /// Returns whether the disk of a slot has an unfinished call.
    pub(super) fn is_late(&self, slot: &Slot) -> bool {
        let mut late = self.0.iter().filter(|it| it.1.is_some());
        late.any(|(disk, _)| {
            slot.local.as_ref().is_some_and(|it| it.log().disk().id() == disk.id())
        })
    }

    /// Waits until a late call finishes. This method is cancel safe.
    pub(super) async fn caught_up(&mut self) {
        poll_fn(|context| if self.reap(context) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Removes the finished calls, and returns whether there were any.
    fn reap(&mut self, context: &mut Context<'_>) -> bool {
        let calls = self.0.iter_mut().map(|it| &mut it.1);
        calls.filter_map(|it| it.take_if(|it| Pin::new(it).poll(context).is_ready())).count() > 0
    }
}
