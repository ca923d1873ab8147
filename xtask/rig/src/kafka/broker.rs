//! Runs a single-node Kafka broker on free ports.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::Kafka;

/// The time limit for startup and for shutdown.
const TIMEOUT: Duration = Duration::from_mins(5);

/// A short-lived JVM starts faster with only the C1 compiler and the serial collector.
pub const JVM_OPTIONS: [&str; 4] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=info",
];

/// The options of `kafka-server-start.sh` and `kafka-run-class.sh`.
pub const SHIPPED_OPTIONS: [&str; 7] = [
    "-Xmx1G",
    "-Xms1G",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=info",
];

/// An arbitrary ID that stays the same across restarts.
const CLUSTER_ID: &str = "QWxsdXZpdW1PcmFjbGUwMA";

/// A running broker; killed when dropped.
#[derive(Debug)]
pub struct Broker {
    child: Child,
    port: u16,
    log: PathBuf,
}

impl Broker {
    /// Starts a broker on `data`, formatting it if necessary, and waits until it is ready.
    ///
    /// Output goes to `log`. The property lines in `extra` override the defaults.
    pub fn start(kafka: &Kafka, data: &Path, log: &Path, extra: &str) -> Result<Self> {
        let lines = format!("{SHORT_DELAYS}{extra}");
        let mut broker = Prepared::new(kafka, data, log, &lines)?.spawn(kafka, &JVM_OPTIONS)?;
        broker.wait_until_it_serves()?;
        Ok(broker)
    }

    /// Formats `data` and spawns a broker with Kafka's default config and JVM options. Returns
    /// immediately, with the spawn time.
    pub fn spawn_as_shipped(kafka: &Kafka, data: &Path, log: &Path) -> Result<(Self, Instant)> {
        let prepared = Prepared::new(kafka, data, log, "")?;
        let began = Instant::now();
        Ok((prepared.spawn(kafka, &SHIPPED_OPTIONS)?, began))
    }

    /// Returns the bootstrap address.
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the client port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Performs a controlled shutdown.
    pub fn stop(mut self) -> Result<()> {
        let id = i32::try_from(self.child.id()).context("process ID out of range")?;
        let pid = Pid::from_raw(id).context("process ID is 0")?;
        kill_process(pid, Signal::TERM).context("cannot stop the broker")?;
        let start = Instant::now();
        while self.child.try_wait().context("cannot wait for the broker")?.is_none() {
            ensure!(start.elapsed() < TIMEOUT, "shutdown timed out; see {}", self.log.display());
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(mut self) -> Result<()> {
        self.child.kill().context("cannot kill the broker")?;
        self.child.wait().context("cannot wait for the broker")?;
        Ok(())
    }

    fn wait_until_it_serves(&mut self) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            if let Some(status) = self.child.try_wait().context("cannot wait for the broker")? {
                bail!("the broker exited ({status}); see {}", self.log.display());
            }
            let text = fs::read_to_string(&self.log).unwrap_or_default();
            if text.contains("Kafka Server started") {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(100));
        }
        bail!("broker startup timed out; see {}", self.log.display())
    }
}

/// A configured broker that has not been started.
struct Prepared {
    properties: PathBuf,
    log: PathBuf,
    port: u16,
}

impl Prepared {
    /// Writes the properties, and formats `data` if it is new.
    fn new(kafka: &Kafka, data: &Path, log: &Path, extra: &str) -> Result<Self> {
        let [port, controller] = free_ports()?;
        let properties = log.with_extension("properties");
        let text = properties_text(data, port, controller, extra);
        fs::write(&properties, text)
            .with_context(|| format!("cannot write {}", properties.display()))?;
        if !data.join("meta.properties").exists() {
            let mut format = kafka.java_with(&JVM_OPTIONS, "kafka.tools.StorageTool");
            format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(&properties);
            let out = format.output().context("cannot start Kafka's storage tool")?;
            ensure!(out.status.success(), "cannot format {}: {out:?}", data.display());
        }
        Ok(Self { properties, log: log.to_owned(), port })
    }

    fn spawn(self, kafka: &Kafka, options: &[&str]) -> Result<Broker> {
        let Self { properties, log, port } = self;
        let file = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let errors = file.try_clone().context("cannot share the broker's log")?;
        let mut java = kafka.java_with(options, "kafka.Kafka");
        java.arg(&properties).stdout(Stdio::from(file)).stderr(Stdio::from(errors));
        let child = java.spawn().context("cannot start a broker")?;
        Ok(Broker { child, port, log })
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Returns a port that is currently free.
pub fn free_port() -> Result<u16> {
    free_ports().map(|[port, _]| port)
}

fn free_ports() -> Result<[u16; 2]> {
    let bind = || TcpListener::bind("127.0.0.1:0").context("no free port");
    let (first, second) = (bind()?, bind()?);
    let port = |listener: &TcpListener| listener.local_addr().map(|at| at.port());
    Ok([port(&first).context("no port")?, port(&second).context("no port")?])
}

fn properties_text(data: &Path, port: u16, controller: u16, extra: &str) -> String {
    let data = data.display();
    format!(
        "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
log.dirs={data}
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
{extra}
"
    )
}

/// Short delays and small indexes for tests.
const SHORT_DELAYS: &str = "group.initial.rebalance.delay.ms=0
log.index.size.max.bytes=4096
log.retention.ms=-1
log.initial.task.delay.ms=500
log.cleaner.backoff.ms=500
log.retention.check.interval.ms=1000
log.flush.offset.checkpoint.interval.ms=1000
log.flush.start.offset.checkpoint.interval.ms=1000
";
