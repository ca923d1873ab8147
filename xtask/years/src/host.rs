//! The three ways to run a log, behind one interface.

mod node;
mod replication;

use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::record_format::LeaderEpoch;
use alluvium_log_manager::tasks::{Clock, ManualClock};
use alluvium_log_manager::{LeaderRequest, Log, Offset, Timestamp};
use anyhow::{Context, Result};

pub use self::node::{Node, Shutdown};
use self::replication::Replication;
use crate::report::Report;
use crate::topic::{JITTERED, TOPICS, Topic};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum HostKind {
    /// Logs with `retain_in_background` and `clean_log`.
    Standalone,
    /// A `LogManager` with two log directories, and a `LogCleaner`.
    Manager,
    /// Three such managers, with a `Partition` for each log.
    Replicas,
}

impl HostKind {
    pub const ALL: [Self; 3] = [Self::Standalone, Self::Manager, Self::Replicas];

    /// Returns whether the program calls `clean_log` during a move, while the cleaner is paused.
    pub fn cleans_moving_logs(self, seed: u64) -> bool {
        self != Self::Replicas || seed.is_multiple_of(2)
    }

    /// Returns the topics. Every host rolls by the same code, so one suffices for the jitter.
    pub fn topics(self) -> &'static [&'static Topic] {
        if self == Self::Standalone { &TOPICS } else { &TOPICS[..JITTERED.index] }
    }
}

pub struct Host {
    pub kind: HostKind,
    pub clock: Arc<ManualClock>,
    // Declared first, so that the partitions are dropped before their logs.
    replication: Option<Replication>,
    pub nodes: Vec<Node>,
}

impl Host {
    pub fn new(kind: HostKind, root: &Path, seed: u64) -> Result<Self> {
        let clock = Arc::new(ManualClock::new(Timestamp::new(1_700_000_000_000)));
        let is_replicated = kind == HostKind::Replicas;
        let cleans_moving_logs = kind.cleans_moving_logs(seed);
        let mut nodes = Vec::new();
        for id in 0..if is_replicated { 3 } else { 1 } {
            let mut node = Node::new(kind, root.join(id.to_string()), &clock, cleans_moving_logs);
            node.start()?;
            nodes.push(node);
        }
        let replication = is_replicated.then(|| Replication::new(&nodes, &clock)).transpose()?;
        Ok(Self { kind, clock, replication, nodes })
    }

    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Returns the node that accepts appends.
    pub fn leader(&self) -> usize {
        self.replication.as_ref().map_or(0, Replication::leader)
    }

    pub fn leader_log(&self, topic: &Topic) -> Result<&Log> {
        self.nodes[self.leader()].log(topic).context("the leader is stopped")
    }

    /// Appends a batch to the leader, and returns its first offset. [`Self::commit`] commits it.
    pub fn append(
        &self,
        topic: &Topic,
        batch: &mut [u8],
        request: impl FnOnce(LeaderRequest) -> LeaderRequest,
    ) -> Result<Offset> {
        let request = |epoch| request(LeaderRequest::new(epoch));
        let appended = match &self.replication {
            Some(replication) => replication.append(topic, batch, request)?,
            None => {
                self.leader_log(topic)?.append_as_leader(batch, request(LeaderEpoch::new(0)))?
            }
        };
        appended.first_offset.context("nothing was appended")
    }

    /// Raises the high watermark of every running node to the leader's log end offset.
    pub fn commit(&mut self, report: &mut Report) -> Result<()> {
        if let Some(replication) = &mut self.replication {
            return replication.replicate(report);
        }
        for topic in self.kind.topics() {
            self.leader_log(topic)?.advance_high_watermark()?;
        }
        Ok(())
    }

    /// Elects another in-sync node than the leader and `corrupt`. Returns whether there is one.
    pub fn change_leader(&mut self, corrupt: Option<usize>) -> Result<bool> {
        self.replication.as_mut().map_or(Ok(false), |it| it.elect(corrupt))
    }

    /// Stops a node. If it leads, another node than `corrupt` takes over.
    pub fn stop(&mut self, node: usize, how: Shutdown, corrupt: Option<usize>) -> Result<()> {
        if let Some(replication) = &mut self.replication {
            replication.remove(node, corrupt)?;
        }
        self.nodes[node].stop(how)
    }

    /// Starts a node. It runs its periodic work once before it catches up.
    pub fn start(&mut self, node: usize, report: &mut Report) -> Result<()> {
        self.nodes[node].start()?;
        if let Some(replication) = &mut self.replication {
            replication.attach(node, &self.nodes[node])?;
        }
        self.nodes[node].compact(report)?;
        self.commit(report)
    }

    /// Completes a node's move.
    pub fn finish_move(&mut self, node: usize, report: &mut Report) -> Result<()> {
        self.nodes[node].finish_move()?;
        if let Some(replication) = &mut self.replication {
            replication.attach(node, &self.nodes[node])?;
        }
        self.commit(report)
    }
}
