//! Assigns the partitions of one leader to fetchers.
//!
//! They share one fetcher until a local disk delays it. From then on, each disk has its own.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, interval};

use crate::replicas::{Partition, Replicas};

/// How long the shared fetcher may spend between two requests.
const PATIENCE: Duration = Duration::from_millis(150);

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
    let start = |activity| {
        let (sender, updates) = unbounded_channel();
        replicas.spawn(super::replicate(Arc::clone(&replicas), leader, activity, updates));
        sender
    };
    let (activity, mut known) = (Activity::default(), HashMap::<_, Weak<Partition>>::new());
    let (shared, mut checks) = (start(activity.clone()), interval(PATIENCE / 3));
    let can_split = replicas.manager.disks().len() > 1;
    while !can_split || activity.0.lock().is_none_or(|since| since.elapsed() < PATIENCE) {
        tokio::select! {
            Some(partition) = updates.recv() => {
                if known.len() == known.capacity() {
                    known.retain(|_, it| it.strong_count() > 0);
                }
                known.insert(partition.key(), Arc::downgrade(&partition));
                shared.send(partition).ok();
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
        fetcher.or_insert_with(|| start(Activity::default())).send(partition).ok();
    };
    known.into_values().filter_map(|it| it.upgrade()).for_each(&mut route);
    while let Some(partition) = updates.recv().await {
        route(partition);
    }
}
