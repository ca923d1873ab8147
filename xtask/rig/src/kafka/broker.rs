//! Runs a single-node Kafka broker on free ports.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::Kafka;
use crate::broker::{Broker, free_ports};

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

impl Kafka {
    /// Starts a broker on `data`, formatting it if necessary, and waits until it is ready.
    ///
    /// Output goes to `log`. The property lines in `extra` override the defaults.
    pub fn start_broker(&self, data: &Path, log: &Path, extra: &str) -> Result<Broker> {
        let options = self.short_lived_options("info");
        self.spawn(data, log, &format!("{SHORT_DELAYS}{extra}"), &options)?.0.ready()
    }

    /// Formats `data` and spawns a broker with `settings`, and otherwise Kafka's default config and
    /// JVM options. Returns immediately, with the spawn time.
    ///
    /// The kernel sizes the socket buffers, as for our broker. Kafka's default limits its fetches.
    pub fn spawn_as_shipped(
        &self,
        data: &Path,
        log: &Path,
        settings: &[&str],
    ) -> Result<(Broker, Instant)> {
        let buffers = ["socket.send.buffer.bytes=-1", "socket.receive.buffer.bytes=-1"];
        self.spawn(data, log, &[&buffers, settings].concat().join("\n"), &SHIPPED_OPTIONS)
    }

    pub(super) fn spawn(
        &self,
        data: &Path,
        log: &Path,
        extra: &str,
        options: &[impl AsRef<OsStr>],
    ) -> Result<(Broker, Instant)> {
        let ([port, controller], properties) = (free_ports()?, log.with_extension("properties"));
        fs::write(&properties, properties_text(data, port, controller, extra))?;
        if !data.join("meta.properties").exists() {
            let mut format = self.java("kafka.tools.StorageTool");
            format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(&properties);
            let out = format.output().context("cannot start Kafka's storage tool")?;
            ensure!(out.status.success(), "cannot format {}: {out:?}", data.display());
        }
        let (mut java, began) = (self.java_with(options, "kafka.Kafka"), Instant::now());
        java.arg(&properties);
        Ok((Broker::spawn_command(java, log, port)?, began))
    }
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
