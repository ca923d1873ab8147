//! Assigns the partitions of one leader to fetchers.
//!
//! In-sync replicas and those that catch up have separate fetchers, because old records can wait
//! for the leader's disk. Each kind shares one fetcher until a local disk delays it. From then on,
//! each disk has its own.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use alluvium_record_format::LeaderEpoch;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, interval};

use crate::replicas::{Partition, Replicas};

/// How long the shared fetcher may spend between two requests.
const PATIENCE: Duration = Duration::from_millis(150);

/// What the partitions of one fetcher have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replicas) struct Source {
    pub(in crate::replicas) leader: i32,
    is_in_sync: bool,
}

impl Source {
    /// Returns a follower's source, and its leader's epoch.
    pub(in crate::replicas) fn of(partition: &Partition) -> Option<(Self, LeaderEpoch)> {
        let (leader, epoch) = partition.followed()?;
        Some((Self { leader, is_in_sync: partition.is_in_sync.load(Ordering::Relaxed) }, epoch))
    }

    pub(super) fn serves(self, partition: &Partition) -> bool {
        Self::of(partition).is_some_and(|(source, _)| source == self)
    }
}

/// The fetcher of the in-sync replicas, and that of the others. Dropping it ends both.
struct Fetchers([(UnboundedSender<Arc<Partition>>, Activity); 2]);

impl Fetchers {
    fn start(replicas: &Arc<Replicas>, leader: i32) -> Self {
        Self([true, false].map(|is_in_sync| {
            let (sender, updates) = unbounded_channel();
            let activity = Activity::default();
            let source = Source { leader, is_in_sync };
            replicas.spawn(super::replicate(
                Arc::clone(replicas),
                source,
                activity.clone(),
                updates,
            ));
            (sender, activity)
        }))
    }

    /// Tells both fetchers, because the partition may be moving from one to the other.
    fn update(&self, partition: &Arc<Partition>) {
        for (sender, _) in &self.0 {
            sender.send(Arc::clone(partition)).ok();
        }
    }

    fn is_delayed(&self) -> bool {
        self.0.iter().any(|(_, it)| it.0.lock().is_some_and(|since| since.elapsed() >= PATIENCE))
    }
}

/// The time since which a fetcher has been busy with its logs.
#[derive(Clone, Default)]
pub(super) struct Activity(Arc<Mutex<Option<Instant>>>);

impl Activity {
    /// Runs a wait that no local disk can prolong.
    pub(super) async fn idle<T>(&self, wait: impl Future<Output = T>) -> T {
        *self.0.lock() = None;
        let output = wait.await;
        *self.0.lock() = Some(Instant::now());
        output
    }
}

/// Replicates from `leader`. `updates` delivers the partitions that it gained or lost.
pub(in crate::replicas) async fn run(
    replicas: Arc<Replicas>,
    leader: i32,
    mut updates: UnboundedReceiver<Arc<Partition>>,
) {
    let mut known = HashMap::<_, Weak<Partition>>::new();
    let (shared, mut checks) = (Fetchers::start(&replicas, leader), interval(PATIENCE / 3));
    let can_split = replicas.manager.disks().len() > 1;
    while !can_split || !shared.is_delayed() {
        tokio::select! {
            Some(partition) = updates.recv() => {
                if known.len() == known.capacity() {
                    known.retain(|_, it| it.strong_count() > 0);
                }
                known.insert(partition.key(), Arc::downgrade(&partition));
                shared.update(&partition);
            }
            _ = checks.tick(), if can_split => {}
            else => return,
        }
    }
    drop(shared);
    tracing::info!(leader, "a disk is slow; using one fetcher per log directory");
    let mut fetchers = HashMap::new();
    let mut route = |partition: Arc<Partition>| {
        let fetcher = fetchers.entry(partition.log.disk().id());
        fetcher.or_insert_with(|| Fetchers::start(&replicas, leader)).update(&partition);
    };
    known.into_values().filter_map(|it| it.upgrade()).for_each(&mut route);
    while let Some(partition) = updates.recv().await {
        route(partition);
    }
}
