//! Applies one fault at a time, observes its effect, heals it and waits for full recovery.

use std::thread;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use serde_json::json;
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind, Node, Programs, TEST_PROPERTIES};
use xtask_rig::wait::eventually;

use super::links::{Links, Outage};
use super::plan::{Action, Fault, Scope};
use super::{read_errors, tail};
use crate::cluster::controller::set_min_isr;
use crate::cluster::{MIXED, image};

const TOPIC: &str = "faults";
const TRANSACTIONAL_TOPIC: &str = "transactional";
const CONTROLLERS: [i32; 3] = [CONTROLLER, CONTROLLER + 1, CONTROLLER + 2];
/// Every order of the brokers, so that each fails over to both others.
const REPLICAS: [[i32; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
/// Records per second and partition.
const RATE: u32 = 25;
/// A rate at which a connection has several requests in flight even between faults.
const PIPELINED_RATE: u32 = 200;

/// Detects failures within two seconds.
const PROPERTIES: &str = "broker.session.timeout.ms=1500
replica.lag.time.max.ms=1200
replica.fetch.wait.max.ms=200
replica.high.watermark.checkpoint.interval.ms=1000
controller.quorum.fetch.timeout.ms=1500
controller.quorum.election.timeout.ms=500
controller.quorum.election.backoff.max.ms=300
controller.quorum.request.timeout.ms=1000
initial.broker.registration.timeout.ms=300000
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
";

/// The brokers and their load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// A Java broker and two of ours.
    Mixed,
    /// The same brokers, with a transactional producer on a second topic.
    Transactions,
    /// Three of ours, which pipeline produce requests.
    Native,
}

impl Setup {
    const fn topics(self) -> &'static [&'static str] {
        match self {
            Self::Transactions => &[TOPIC, TRANSACTIONAL_TOPIC],
            Self::Mixed | Self::Native => &[TOPIC],
        }
    }
}

/// Three controllers and three brokers, connected through proxies and under load.
pub(super) struct Campaign {
    cluster: Cluster,
    setup: Setup,
    links: Links,
    rng: Rng,
}

impl Campaign {
    pub(super) fn start(programs: &Programs, name: &str, setup: Setup, seed: u64) -> Result<Self> {
        let properties = format!("{TEST_PROPERTIES}{PROPERTIES}");
        let (brokers, rate) = match setup {
            Setup::Native => ([Kind::Alluvium; 3], PIPELINED_RATE),
            Setup::Mixed | Setup::Transactions => (MIXED, RATE),
        };
        let mut cluster = Cluster::new(programs, name, CONTROLLERS.len(), &brokers, &properties)?;
        println!("The brokers are {brokers:?}. Output and data are in {}.", cluster.dir.display());
        let links = Links::default();
        let controllers = CONTROLLERS.map(|id| (id, cluster.node(id).port.number()));
        for node in cluster.nodes.values_mut().filter(|node| node.kind != Kind::Controller) {
            node.advertised_internal_port =
                links.proxy(None, node.id, node.internal_port.number())?;
            let mut voters = Vec::new();
            for (id, port) in controllers {
                voters.push(format!("{id}@127.0.0.1:{}", links.proxy(Some(node.id), id, port)?));
            }
            node.properties = format!("controller.quorum.voters={}", voters.join(","));
        }
        cluster.start_all()?;
        let replicas = REPLICAS.each_ref().map(|it| &it[..]);
        for topic in setup.topics() {
            let configs = "min.insync.replicas=2 segment.bytes=1048576 segment.ms=60000";
            cluster.create(topic, &replicas, configs)?;
        }
        if setup == Setup::Transactions {
            cluster.driver.run(&format!("start-transactions {TRANSACTIONAL_TOPIC}"))?;
        }
        cluster.driver.run(&format!("expect-stalls {TOPIC}"))?;
        cluster.driver.start_load(TOPIC, rate)?;
        Ok(Self { cluster, setup, links, rng: Rng::with_seed(seed) })
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Result<()> {
        self.place_leaders(fault).context("before the fault")?;
        self.apply(fault)?;
        match fault.duration {
            Some(duration) => thread::sleep(duration),
            None => self.await_failover(fault).context("during the fault")?,
        }
        self.heal().context("after the fault")?;
        image::compare(&mut self.cluster).map(drop)
    }

    /// Checks all records and replicas, and returns the record count.
    pub(super) fn verify(&mut self) -> Result<i64> {
        self.cluster.driver.await_progress(TOPIC)?;
        let records = self.cluster.driver.verify_load(TOPIC)?;
        if self.setup == Setup::Transactions {
            let count = self.cluster.driver.number("stop-transactions")?;
            self.cluster.driver.run(&format!("committed {TRANSACTIONAL_TOPIC}"))?;
            println!("{count} transactions; a consumer reads exactly the committed ones");
        }
        self.cluster.await_all_in_sync()?;
        self.setup.topics().iter().try_for_each(|topic| self.cluster.compare_replicas(topic))?;
        for node in self.cluster.nodes.values() {
            let output = std::fs::read_to_string(&node.log)?;
            ensure!(!output.contains("panicked at"), "{} reports a panic", node.log.display());
        }
        Ok(records)
    }

    fn place_leaders(&mut self, fault: Fault) -> Result<()> {
        let mut replicas = REPLICAS;
        for order in replicas.iter_mut().filter(|it| !fault.leads && it[0] == fault.broker) {
            order.rotate_left(1);
        }
        let replicas = replicas.each_ref().map(|it| &it[..]);
        for topic in self.setup.topics() {
            // A deposed controller may still reject the request.
            eventually("the placement of leaders", || self.cluster.reassign(topic, &replicas))?;
        }
        if self.setup == Setup::Transactions {
            self.cluster.driver.run("await-transactions")?;
        }
        self.cluster.driver.await_progress(TOPIC)
    }

    fn apply(&mut self, fault: Fault) -> Result<()> {
        match fault.action {
            Action::Kill => self.cluster.node(fault.broker).kill()?,
            Action::Pause => self.cluster.node(fault.broker).pause()?,
            Action::LoseTail => self.lose_tails(fault.broker)?,
            Action::Isolate => self.break_links(fault, &[&fault.peers[..], &CONTROLLERS].concat()),
            Action::BreakPeerLink => self.break_links(fault, &fault.peers[..1]),
            Action::BreakControllerLinks => self.break_links(fault, &CONTROLLERS),
            Action::KillController => self.active_controller()?.kill()?,
            Action::PauseController => self.active_controller()?.pause()?,
            Action::KillDuringFailover => {
                self.active_controller()?.pause()?;
                self.cluster.node(fault.broker).kill()?;
            }
            Action::KillTwo => self.kill_two(fault)?,
            Action::Reconfigure(scope) => {
                self.kill_two(fault)?;
                self.reconfigure(fault, scope)?;
            }
            Action::ReplaceDisk => {
                let node = self.cluster.node(fault.broker);
                node.kill()?;
                workspace::empty_dir(&node.log_dirs[0])?;
            }
            Action::FailReads => {
                let led = (0..).zip(REPLICAS).filter(|it| it.1[0] == fault.broker);
                let led: Vec<_> = led.map(|it| it.0).collect();
                read_errors::inject(&mut self.cluster, fault.broker, TOPIC, &led)?;
            }
        }
        Ok(())
    }

    /// Both brokers keep their page cache, so every acknowledged record survives on disk.
    fn kill_two(&mut self, fault: Fault) -> Result<()> {
        [fault.broker, fault.peers[0]].iter().try_for_each(|id| self.cluster.node(*id).kill())
    }

    /// Changes `min.insync.replicas` while one broker is up, which clears the ELR.
    ///
    /// The topic's value is 1 until that broker has acknowledged records alone. No other fault hits
    /// the broker before its followers have those records.
    fn reconfigure(&mut self, fault: Fault, scope: Scope) -> Result<()> {
        self.await_shrink(fault)?;
        for topic in self.cluster.topics(fault.peers[1])? {
            // A slow survivor can have left an ISR before the kills. Without its ELR, such a
            // partition would need an unclean election.
            if self.cluster.partitions(fault.peers[1], &topic)?.iter().any(|it| it.leader < 0) {
                println!("         skipped the config change: {topic} has an offline partition");
                return Ok(());
            }
        }
        if scope == Scope::Cluster {
            // The topics override the value.
            return [2, 1].iter().try_for_each(|count| self.set_min_isr(None, *count));
        }
        self.set_min_isr(Some(TOPIC), 1)?;
        self.cluster.driver.await_progress(TOPIC)?;
        self.set_min_isr(Some(TOPIC), 2)
    }

    fn set_min_isr(&mut self, topic: Option<&str>, count: usize) -> Result<()> {
        eventually("the config change", || {
            let controller = self.active_controller()?.id;
            set_min_isr(&mut self.cluster, controller, topic, count)
        })
    }

    fn lose_tails(&mut self, broker: i32) -> Result<()> {
        let (node, mut lost) = (self.cluster.node(broker), 0);
        node.kill()?;
        for topic in self.setup.topics() {
            for partition in (0..).take(REPLICAS.len()) {
                let dir = node.partition_dir(topic, partition).context("a replica is missing")?;
                lost += tail::lose(&dir, &mut self.rng)?;
            }
        }
        ensure!(lost > 0, "broker {broker} had no unflushed bytes");
        Ok(())
    }

    fn break_links(&self, fault: Fault, peers: &[i32]) {
        let (node, breakage) = (fault.broker, fault.breakage);
        self.links.set(Some(Outage { node, peers: peers.to_vec(), breakage }));
    }

    /// Waits until a running controller reports that it leads the quorum.
    fn active_controller(&mut self) -> Result<&mut Node> {
        let topic =
            json!({"topicName": "__cluster_metadata", "partitions": [{"partitionIndex": 0}]});
        let request = json!({"topics": [topic]});
        for node in self.cluster.nodes.values_mut().filter(|node| node.is_up()) {
            node.wait_ready()?;
        }
        let mut leads = |id: &i32| {
            self.cluster.node(*id).is_up()
                && self
                    .cluster
                    .call(*id, "DescribeQuorum", 0, &request)
                    .is_ok_and(|it| it["topics"][0]["partitions"][0]["leaderId"] == *id)
        };
        let id = eventually("an active controller", || {
            CONTROLLERS.into_iter().find(&mut leads).context("the quorum has no leader")
        })?;
        Ok(self.cluster.node(id))
    }

    /// Waits until the cluster has reacted to the fault, and serves every partition if two brokers
    /// remain.
    fn await_failover(&mut self, fault: Fault) -> Result<()> {
        if matches!(fault.action, Action::KillController | Action::PauseController) {
            self.active_controller()?;
        } else {
            self.await_shrink(fault)?;
        }
        if fault.action.hits_peer() { Ok(()) } else { self.cluster.driver.await_progress(TOPIC) }
    }

    fn await_shrink(&mut self, fault: Fault) -> Result<()> {
        let Fault { action, broker, peers: [peer, witness], .. } = fault;
        let has_failed = |id: &i32| *id == broker || (*id == peer && action.hits_peer());
        eventually("the ISR to shrink", || {
            let mut partitions = self.cluster.partitions(witness, TOPIC)?;
            partitions.retain(|it| action != Action::BreakPeerLink || it.leader == peer);
            partitions.retain(|it| it.isr.iter().any(has_failed));
            ensure!(partitions.is_empty(), "broker {witness} reports {partitions:?}");
            Ok(())
        })
    }

    fn heal(&mut self) -> Result<()> {
        self.links.set(None);
        for node in self.cluster.nodes.values_mut().filter(|node| node.pid().is_ok()) {
            node.check_alive()?;
            node.resume()?;
        }
        // A controller starts in the background, so the next faults may meet a quorum of two.
        for id in CONTROLLERS {
            if !self.cluster.node(id).is_up() {
                self.cluster.spawn(id)?;
            }
        }
        self.cluster.start_all()?;
        self.cluster.await_all_in_sync()
    }
}
