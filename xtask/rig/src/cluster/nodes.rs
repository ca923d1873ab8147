//! A cluster of KRaft controllers and brokers of either implementation on loopback.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::workspace;

use super::driver::Driver;
use super::node::{Kind, Node};
use super::security::Security;
use crate::broker::Broker;
use crate::kafka::{Kafka, SHIPPED_OPTIONS};

/// The node ID of the first controller. Further controllers follow it.
pub const CONTROLLER: i32 = 101;

/// Short delays and small internal topics. Leaders change only on request or after a failure.
pub const TEST_PROPERTIES: &str = "broker.heartbeat.interval.ms=250
broker.session.timeout.ms=4000
replica.fetch.backoff.ms=100
auto.leader.rebalance.enable=false
default.replication.factor=3
group.initial.rebalance.delay.ms=0
group.consumer.heartbeat.interval.ms=200
group.consumer.min.heartbeat.interval.ms=200
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
log.cleaner.dedupe.buffer.size=4194304
log.initial.task.delay.ms=500
log.retention.check.interval.ms=1000
log.segment.delete.delay.ms=500
";

/// The programs that a cluster runs.
#[derive(Clone, Debug)]
pub struct Programs {
    pub kafka: Kafka,
    /// The Kafka of the nodes, if it is not that of the clients.
    pub servers: Option<Kafka>,
    /// The `alluvium-broker` executable.
    pub broker: PathBuf,
    /// Whether Java brokers get the JVM options that Kafka ships with.
    pub is_measured: bool,
}

impl Programs {
    /// Fetches Kafka's jars and compiles the driver. Builds the broker unless one is given.
    pub fn ready(broker: Option<&Path>) -> Result<Self> {
        let broker = broker.map_or_else(Broker::build, |it| Ok(path::absolute(it)?))?;
        ensure!(broker.is_file(), "the broker executable {} does not exist", broker.display());
        Ok(Self { kafka: Kafka::ready()?, servers: None, broker, is_measured: false })
    }

    fn servers(&self) -> &Kafka {
        self.servers.as_ref().unwrap_or(&self.kafka)
    }

    fn command(&self, node: &Node, config: &Path) -> Command {
        if node.kind == Kind::Alluvium {
            let mut broker = Command::new(&self.broker);
            broker.args(["--metrics", &node.metrics_port.to_string()]);
            broker.arg("--config").arg(config);
            return broker;
        }
        let class_path = [&[self.servers().class_path().to_owned()], &node.class_path[..]].concat();
        let mut java = Command::new("java");
        if self.is_measured && node.kind == Kind::Java {
            java.args(SHIPPED_OPTIONS);
        } else {
            java.args(self.servers().short_lived_options("info"));
        }
        java.arg("-Dorg.slf4j.simpleLogger.showDateTime=true");
        java.arg("-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS");
        java.args(["-cp", &class_path.join(":"), "kafka.Kafka"]).arg(config);
        java
    }
}

/// The nodes and their clients. Dropping the cluster kills all processes and keeps the files.
#[derive(Debug)]
pub struct Cluster {
    pub driver: Driver,
    pub programs: Programs,
    /// The directory of the nodes' properties, output and data.
    pub dir: PathBuf,
    pub nodes: BTreeMap<i32, Node>,
    /// Whether the controllers form a dynamic quorum (KIP-853).
    pub is_dynamic: bool,
    pub(super) security: Option<Security>,
    properties: String,
    _lock: File,
}

impl Cluster {
    /// Defines a cluster in the emptied directory `target/xtask/cluster/NAME`, and starts no node.
    ///
    /// The brokers have the IDs 1, 2 and so on. `properties` apply to all nodes. A single
    /// controller forms a dynamic quorum, and several form a static one. Without a controller, an
    /// Alluvium broker runs standalone.
    pub fn new(
        programs: &Programs,
        name: &str,
        controllers: usize,
        brokers: &[Kind],
        properties: &str,
    ) -> Result<Self> {
        let dir = path::absolute(workspace::scratch().join("cluster").join(name))?;
        fs::create_dir_all(&dir)?;
        let lock = File::create(dir.with_extension("lock"))?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .with_context(|| format!("another cluster is running in {}", dir.display()))?;
        workspace::empty_dir(&dir)?;
        let is_dynamic = controllers == 1;
        let controllers = (CONTROLLER..).zip(vec![Kind::Controller; controllers]);
        let kinds = controllers.chain((1..).zip(brokers.iter().copied()));
        let nodes = kinds.map(|(id, kind)| Ok((id, Node::new(id, kind, &dir)?)));
        let nodes = nodes.collect::<Result<BTreeMap<_, _>>>()?;
        let driver = Driver::start(&programs.kafka, &bootstrap(&nodes))?;
        let (programs, properties) = (programs.clone(), properties.to_owned());
        Ok(Self {
            driver,
            programs,
            dir,
            nodes,
            is_dynamic,
            security: None,
            properties,
            _lock: lock,
        })
    }

    /// Defines another broker without starting it.
    pub fn add(&mut self, id: i32, kind: Kind) -> Result<&mut Node> {
        ensure!(!self.nodes.contains_key(&id), "node {id} already exists");
        Ok(self.nodes.entry(id).or_insert(Node::new(id, kind, &self.dir)?))
    }

    /// Closes the driver's loads, groups and sessions.
    pub fn reset_clients(&mut self) -> Result<()> {
        self.security.iter_mut().for_each(|it| it.sessions.clear());
        self.driver.run("reset").map(drop)
    }

    /// Returns a node that has been defined.
    pub fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("node {id} is not defined"))
    }

    /// Returns the addresses of all brokers, separated by commas.
    pub fn bootstrap(&self) -> String {
        bootstrap(&self.nodes)
    }

    /// Returns the IDs of the brokers that are running and not paused.
    pub fn live_brokers(&self) -> Vec<i32> {
        let live = self.nodes.values().filter(|it| it.is_up() && it.kind != Kind::Controller);
        live.map(|it| it.id).collect()
    }

    /// Starts all nodes that are not running, and waits until they are ready.
    pub fn start_all(&mut self) -> Result<()> {
        let down = self.nodes.values().rev().filter(|it| it.pid().is_err());
        let (controllers, brokers): (Vec<_>, Vec<_>) =
            down.map(|it| it.id).partition(|id| *id >= CONTROLLER);
        self.start(&controllers)?;
        self.start(&brokers)
    }

    /// Starts nodes concurrently and waits until they are ready.
    pub fn start(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| self.spawn(*id))?;
        ids.iter().try_for_each(|id| self.node(*id).wait_ready())
    }

    /// Starts a node without waiting. It runs at most as long as the calling thread.
    pub fn spawn(&mut self, id: i32) -> Result<()> {
        let controllers: Vec<_> = self.nodes.range(CONTROLLER..).map(|(_, it)| it).collect();
        let list = |entry: fn(&Node) -> String| {
            controllers.iter().copied().map(entry).collect::<Vec<_>>().join(",")
        };
        let quorum = if self.is_dynamic {
            format!("bootstrap.servers={}", list(|it| it.port.to_string()))
        } else {
            format!("voters={}", list(|it| format!("{}@{}", it.id, it.port)))
        };
        let node = &self.nodes[&id];
        // A standalone broker refuses the role of a member.
        let is_member = node.kind != Kind::Controller && !controllers.is_empty();
        let role = if is_member { "process.roles=broker" } else { "" };
        let shared = format!("{role}\ncontroller.quorum.{quorum}\n{}", self.properties);
        let config = node.configure(&shared)?;
        if node.kind != Kind::Alluvium && !node.log_dirs[0].join("meta.properties").exists() {
            let voters = list(|it| format!("{0}@{1}:controller{0:011}A", it.id, it.port));
            let flag = match controllers.len() {
                _ if node.kind != Kind::Controller || !self.is_dynamic => "--ignore-formatted",
                1 => "--standalone",
                _ => &format!("--initial-controllers={voters}"),
            };
            if let Some(kafka) = &self.programs.servers {
                let mut tool = kafka.java("kafka.tools.StorageTool");
                tool.args(["format", "--cluster-id", &self.driver.run("cluster-id")?, flag]);
                workspace::output(tool.arg("--config").arg(&config))?;
            } else {
                self.driver.run_words(&["format", &config.to_string_lossy(), flag])?;
            }
        }
        let mut command = self.programs.command(node, &config);
        if node.kind == Kind::Alluvium && !controllers.is_empty() {
            command.arg("--cluster");
        }
        self.node(id).spawn(&command)
    }
}

fn bootstrap(nodes: &BTreeMap<i32, Node>) -> String {
    let brokers = nodes.range(..CONTROLLER).map(|(_, it)| it.port.to_string());
    brokers.collect::<Vec<_>>().join(",")
}
