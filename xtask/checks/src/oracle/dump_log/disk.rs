//! Has Kafka write a disk with groups, transactions, a tiered topic and KRaft snapshots.

use std::path::Path;

use anyhow::Result;
use xtask::workspace;
use xtask_rig::kafka::{Client, Kafka, Seen};

use crate::oracle::layouts::TIERED;
use crate::oracle::scenarios::DAY_ONE;

/// Frequent snapshots, no idle records and fast share group assignment.
const PROPERTIES: &str = "metadata.log.max.record.bytes.between.snapshots=2500
metadata.max.idle.interval.ms=0
share.coordinator.state.topic.num.partitions=1
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
broker.session.timeout.ms=60000
log.index.interval.bytes=500
";

/// Creates `work/data` and returns the broker's view of the groups.
pub(super) fn make(kafka: &Kafka, work: &Path) -> Result<Vec<u8>> {
    let properties = format!("{PROPERTIES}{TIERED}rsm.config.dir={}/remote", work.display());
    let broker = kafka.start_broker(&work.join("data"), &work.join("broker.log"), &properties)?;
    let mut client = Client::start(kafka, &broker.bootstrap())?;
    let records = |batch: i64| [0, 1, 2, 3, 4].map(|at| Seen::sample(5 * batch + at, DAY_ONE));
    let tiered =
        ["remote.storage.enable=true", "internal.segment.bytes=1024", "local.retention.bytes=1"];
    client.create("archive", tiered)?;
    client.run(&["create", "orders", "retention.bytes=1000000"])?;
    client.run(&["create", "payments", "segment.ms=3000000000000"])?;
    client.run(&["await", "payments", "end", "0"])?;
    client.run(&["open", "plain", "linger.ms=20000"])?;
    let config = ["linger.ms=20000", "transactional.id=checkout", "transaction.timeout.ms=900000"];
    client.run(&[&["open", "checkout"], &config[..]].concat())?;
    for (batch, outcome) in (0..).zip([Some("commit"), Some("abort"), None]) {
        client.send("plain", "archive", &records(batch))?;
        client.send("plain", "orders", &records(batch))?;
        client.run(&["begin", "checkout"])?;
        client.send("checkout", "payments", &records(batch))?;
        if let Some(outcome) = outcome {
            client.run(&["end", "checkout", outcome])?;
        }
    }
    let groups =
        workspace::output(kafka.java("harness.Groups").args([&broker.bootstrap(), "orders"]))?;
    client.run(&["await", "archive", "local-start", "10"])?;
    drop(client);
    broker.stop()?;
    Ok(groups)
}
