//! Assigns the partitions of one leader to fetchers.
//!
//! In-sync replicas and those that catch up have separate fetchers, because old records can wait
//! for the leader's disk. Each kind shares one fetcher until a disk delays it. That fetcher is then
//! split by the log directories of the broker that caused the delay.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use alluvium_record_format::{LeaderEpoch, Uuid};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::replicas::{Partition, Replicas};

/// How long a fetcher may spend between two requests.
const PATIENCE: Duration = Duration::from_millis(150);
/// How long a response may take after the long poll. It includes the transfer of the records.
const LEADER_PATIENCE: Duration = Duration::from_secs(1);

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

    fn delays(&self) -> impl Iterator<Item = Side> {
        let deadlines = self.0.iter().filter_map(|(_, it)| *it.0.lock());
        deadlines.filter(|(_, due)| *due <= Instant::now()).map(|(side, _)| side)
    }
}

/// The broker whose disks can delay a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Follower,
    Leader,
}

/// The side that a fetcher waits for, and the time from which that is a delay.
#[derive(Clone, Default)]
pub(super) struct Activity(Arc<Mutex<Option<(Side, Instant)>>>);

impl Activity {
    /// Runs a wait that no disk can prolong.
    pub(super) async fn idle<T>(&self, wait: impl Future<Output = T>) -> T {
        self.during(None, wait).await
    }

    /// Waits for the response to a fetch that long-polls for up to `max_wait`.
    pub(super) async fn fetching<T>(&self, max_wait: Duration, wait: impl Future<Output = T>) -> T {
        self.during(Some((Side::Leader, Instant::now() + max_wait + LEADER_PATIENCE)), wait).await
    }

    async fn during<T>(&self, due: Option<(Side, Instant)>, wait: impl Future<Output = T>) -> T {
        *self.0.lock() = due;
        let output = wait.await;
        *self.0.lock() = Some((Side::Follower, Instant::now() + PATIENCE));
        output
    }
}

/// The log directories of a fetcher's partitions. `None` stands for all of a side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Group {
    local_disk: Option<(u64, usize)>,
    leader_dir: Option<Uuid>,
}

struct Router {
    replicas: Arc<Replicas>,
    leader: i32,
    /// The sides that have delayed a fetcher.
    split: Vec<Side>,
    fetchers: HashMap<Group, Fetchers>,
    /// Each partition by its address. It stays in its group until that is split, so that no two
    /// fetchers have it.
    members: HashMap<usize, (Weak<Partition>, Group)>,
}

impl Router {
    fn route(&mut self, partition: &Arc<Partition>) {
        if self.members.len() == self.members.capacity() {
            self.members.retain(|_, it| it.0.strong_count() > 0);
        }
        let address = Arc::as_ptr(partition).addr();
        let known = self.members.get(&address).map(|it| it.1);
        let group = known.unwrap_or_else(|| self.group_of(partition, &self.split));
        self.members.entry(address).or_insert_with(|| (Arc::downgrade(partition), group));
        let start = || Fetchers::start(&self.replicas, self.leader);
        self.fetchers.entry(group).or_insert_with(start).update(partition);
    }

    fn group_of(&self, partition: &Partition, split: &[Side]) -> Group {
        let leader_dir = || {
            let (image, (topic_id, index)) = (self.replicas.cluster.image(), partition.key());
            let assigned = image.topic_by_id(topic_id)?.partition(index)?;
            let at = assigned.replicas.iter().position(|it| *it == self.leader)?;
            assigned.directories.get(at).copied()
        };
        Group {
            local_disk: split.contains(&Side::Follower).then(|| partition.log.disk().id()),
            leader_dir: split.contains(&Side::Leader).then(leader_dir).flatten(),
        }
    }

    /// Replaces a group's fetchers, unless its partitions share one log directory on `side`.
    fn split(&mut self, group: Group, side: Side) {
        let members = self.members.values().filter(|it| it.1 == group);
        let mut partitions: Vec<_> = members.filter_map(|it| it.0.upgrade()).collect();
        partitions.retain(|it| it.followed().is_some_and(|(leader, _)| leader == self.leader));
        let dirs: HashSet<_> = partitions.iter().map(|it| self.group_of(it, &[side])).collect();
        if dirs.len() < 2 {
            return;
        }
        if !self.split.contains(&side) {
            let leader = self.leader;
            tracing::info!(leader, ?side, "a disk is slow; using one fetcher per log directory");
            self.split.push(side);
        }
        self.fetchers.remove(&group);
        self.members.retain(|_, it| it.1 != group);
        for partition in &partitions {
            self.route(partition);
        }
    }
}

/// Replicates from `leader`. `updates` delivers the partitions that it gained or lost.
pub(in crate::replicas) async fn run(
    replicas: Arc<Replicas>,
    leader: i32,
    mut updates: UnboundedReceiver<Arc<Partition>>,
) {
    let (fetchers, members) = Default::default();
    let mut router = Router { replicas, leader, split: Vec::new(), fetchers, members };
    let mut checks = interval(PATIENCE / 3);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            partition = updates.recv() => match partition {
                Some(partition) => router.route(&partition),
                None => return,
            },
            _ = checks.tick() => {
                let groups = router.fetchers.iter();
                let delays = groups.flat_map(|(group, it)| it.delays().map(|side| (*group, side)));
                for (group, side) in delays.collect::<Vec<_>>() {
                    router.split(group, side);
                }
            }
        }
    }
}
