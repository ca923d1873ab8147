//! The controller and the fetchers of three replicas. All topics share one leader and one ISR.

use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::Isolation;
use alluvium_log_manager::tasks::{Clock, ManualClock};
use alluvium_replication::{
    Acks, Appended, Broker, Cluster, FetchOutcome, FetchResponse, LeaderEpoch, LeaderRequest,
    ManagedLog, Partition, PartitionState, ReplicaConfig, ReplicationError,
};
use anyhow::{Context, Result, bail, ensure};

use super::{HostKind, Node};
use crate::report::{Event, Report};
use crate::topic::Topic;

const NODE_IDS: [i32; 3] = [0, 1, 2];
const BROKER_EPOCH: i64 = 1;
const FETCH_BYTES: u32 = 2048;

/// Far more fetches than copying a whole log needs.
const MAX_FETCHES: usize = 1000;

type Replica = Partition<ManagedLog>;

pub struct Replication {
    clock: Arc<ManualClock>,
    state: PartitionState,
    leader: usize,
    /// Each node's replicas, by topic. A stopped node has none.
    replicas: [Vec<Replica>; 3],
}

impl Replication {
    pub fn new(nodes: &[Node], clock: &Arc<ManualClock>) -> Result<Self> {
        let state = PartitionState::new(&NODE_IDS);
        let clock = Arc::clone(clock);
        let mut replication = Self { clock, state, leader: 0, replicas: Default::default() };
        nodes.iter().enumerate().try_for_each(|(index, node)| replication.attach(index, node))?;
        Ok(replication)
    }

    pub fn leader(&self) -> usize {
        self.leader
    }

    /// Creates the partitions of a node that has started or has replaced a log.
    pub fn attach(&mut self, index: usize, node: &Node) -> Result<()> {
        let view = Arc::new(View { node_id: NODE_IDS[index], clock: Arc::clone(&self.clock) });
        self.replicas[index].drain(..).for_each(|it| it.stop());
        for topic in HostKind::Replicas.topics() {
            let log = node.log(topic).context("the node is stopped")?.clone();
            let log = ManagedLog::new(node.manager()?.clone(), topic.partition(), log);
            self.replicas[index].push(Partition::new(log, view.clone()));
        }
        self.publish_new_epoch()
    }

    /// Takes a node out of the ISR. If it leads, another node than `corrupt` takes over.
    pub fn remove(&mut self, index: usize, corrupt: Option<usize>) -> Result<()> {
        self.replicas[index].drain(..).for_each(|it| it.stop());
        self.state.isr.retain(|id| *id != NODE_IDS[index]);
        if index == self.leader {
            ensure!(self.elect(corrupt)?, "no replica can lead");
            return Ok(());
        }
        self.publish()
    }

    /// Elects the next in-sync node other than `corrupt`. Returns whether there is one.
    pub fn elect(&mut self, corrupt: Option<usize>) -> Result<bool> {
        let can_lead = |it: &usize| Some(*it) != corrupt && self.state.isr.contains(&NODE_IDS[*it]);
        let Some(next) = self.followers().find(can_lead) else { return Ok(false) };
        self.leader = next;
        self.publish_new_epoch().map(|()| true)
    }

    pub fn append(
        &self,
        topic: &Topic,
        batch: &mut [u8],
        request: impl FnOnce(LeaderEpoch) -> LeaderRequest,
    ) -> Result<Appended> {
        let leader = self.replicas[self.leader][topic.index].leader(None)?;
        Ok(leader.append(batch, Acks::All, request)?.0)
    }

    /// Lets every running follower catch up, and admits it to the ISR.
    pub fn replicate(&mut self, report: &mut Report) -> Result<()> {
        // The first follower learns the high watermark only after the second has fetched.
        for index in self.followers().chain(self.followers().take(1)) {
            let leaders = &self.replicas[self.leader];
            for (leader, follower) in leaders.iter().zip(&self.replicas[index]) {
                catch_up(leader, follower, NODE_IDS[index], report)?;
            }
        }
        for index in self.followers() {
            let id = NODE_IDS[index];
            if !self.replicas[index].is_empty() && !self.state.isr.contains(&id) {
                let proposes = |leader: &Replica| {
                    leader.isr_proposal().is_some_and(|it| it.isr.contains(&(id, BROKER_EPOCH)))
                };
                ensure!(self.replicas[self.leader].iter().all(proposes), "node {id} cannot rejoin");
                self.state.isr.push(id);
                self.publish()?;
            }
        }
        Ok(())
    }

    fn followers(&self) -> impl Iterator<Item = usize> + use<> {
        [1, 2].map(|step| (self.leader + step) % NODE_IDS.len()).into_iter()
    }

    fn publish_new_epoch(&mut self) -> Result<()> {
        self.state.leader = Some(NODE_IDS[self.leader]);
        self.state.leader_epoch = LeaderEpoch::new(self.state.leader_epoch.get() + 1);
        self.publish()
    }

    fn publish(&mut self) -> Result<()> {
        self.state.partition_epoch += 1;
        for replica in self.replicas.iter().flatten() {
            replica.apply(&self.state, ReplicaConfig::default().min_in_sync_replicas(2))?;
        }
        Ok(())
    }
}

/// Fetches until the leader has seen the follower at its log end offset.
fn catch_up(leader: &Replica, follower: &Replica, id: i32, report: &mut Report) -> Result<()> {
    let leader = leader.leader(None)?;
    let log = leader.log();
    for _ in 0..MAX_FETCHES {
        let (_, position) = follower.next_fetch().context("a replica does not follow")?;
        let mut batches = Vec::new();
        let mut is_done = false;
        let fetch = leader.follower_fetch(id, BROKER_EPOCH, &position);
        let response = match fetch.map(|it| it.diverging_epoch) {
            Ok(Some(end)) => FetchResponse::Diverging(end),
            Ok(None) => {
                let offset = position.fetch_offset;
                is_done = offset == log.log_end_offset();
                if !is_done {
                    batches = log
                        .read_bytes(offset, FETCH_BYTES, Isolation::LogEnd, true)?
                        .records
                        .into();
                }
                FetchResponse::Records {
                    batches: &batches,
                    high_watermark: log.high_watermark(),
                    log_start_offset: log.log_start_offset(),
                }
            }
            Err(ReplicationError::OffsetOutOfRange(_)) => FetchResponse::Offsets {
                earliest: log.log_start_offset(),
                latest: log.log_end_offset(),
            },
            Err(error) => return Err(error.into()),
        };
        let outcome = follower.handle_fetch_response(&position, response);
        if outcome.with_context(|| format!("node {id}, {}", log.name()))? == FetchOutcome::Truncated
        {
            report.count(Event::Truncation);
        }
        if is_done {
            return Ok(());
        }
    }
    bail!("node {id} cannot catch up with {}", log.name())
}

/// A node's view of the cluster.
#[derive(Debug)]
struct View {
    node_id: i32,
    clock: Arc<ManualClock>,
}

impl Cluster for View {
    fn node_id(&self) -> i32 {
        self.node_id
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.clock.monotonic_ms().unsigned_abs())
    }

    fn broker(&self, _node_id: i32) -> Option<Broker> {
        Some(Broker::new(BROKER_EPOCH))
    }
}
