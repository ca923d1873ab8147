//! Brokers that stall, shut down, join late or lose a log directory.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind};
use xtask_rig::wait::eventually;

use super::{Check, Probe, RATE, SPREAD, write};

pub(super) const CHECKS: &[Check] = &[
    ("a stalled follower triggers min.insync.replicas and shows in the metrics", stalled_follower),
    ("a slow follower reports its lag and skips deleted records", slow_follower),
    ("controlled shutdown moves leaders first, and the broker catches up later", shutdown),
    ("a new broker joins from a metadata snapshot", join_from_snapshot),
    ("a failed log directory takes only its own replicas offline", failed_directory),
];

/// Makes the controller write snapshots early.
pub(super) const CONTROLLER_PROPERTIES: &str =
    "metadata.log.max.record.bytes.between.snapshots=8192";

const UNDER_REPLICATED: &str = "replication_under_replicated_partitions";
const UNDER_MIN_ISR: &str = "replication_under_min_isr_partitions";
const SHRINKS: &str = "replication_isr_shrinks_total";
const EXPANDS: &str = "replication_isr_expands_total";
const LAG: &str = "replication_follower_max_lag";

fn stalled_follower(cluster: &mut Cluster) -> Result<()> {
    let (topic, leader) = ("guarded", 4);
    // The leader must notice the stall before the controller fences the follower.
    cluster.add(leader, Kind::Alluvium)?.properties.push_str("replica.lag.time.max.ms=1000");
    cluster.start(&[leader])?;
    cluster.create(topic, &[&[leader, 3]], "min.insync.replicas=2")?;
    let probe = Probe::new(leader, topic);
    probe.until(cluster, "NONE")?;
    let committed = cluster.driver.number("offset guarded end")?;
    cluster.node(3).pause()?;
    Probe { acks: 1, ..probe }.expect(cluster, "NONE")?;
    cluster.await_partitions(topic, "the ISR shrink", |it| it.isr == [leader])?;
    probe.until(cluster, "NOT_ENOUGH_REPLICAS")?;
    let end = high_watermark(cluster, leader, topic)?;
    ensure!(end == committed, "the high watermark moved from {committed} to {end} below min ISR");
    for name in [UNDER_REPLICATED, UNDER_MIN_ISR, SHRINKS] {
        await_metric(cluster, leader, name, |it| it > 0.0)?;
    }
    cluster.node(3).resume()?;
    probe.until(cluster, "NONE")?;
    await_metric(cluster, leader, EXPANDS, |it| it > 0.0)?;
    for name in [UNDER_REPLICATED, UNDER_MIN_ISR] {
        await_metric(cluster, leader, name, |it| it == 0.0)?;
    }
    cluster.compare_replicas(topic)?;
    cluster.node(leader).stop()
}

fn slow_follower(cluster: &mut Cluster) -> Result<()> {
    let (topic, id) = ("backlog", 7);
    // Each fetch waits for half a second and returns one batch.
    let slow = "replica.fetch.max.bytes=1\nreplica.fetch.min.bytes=100000";
    cluster.add(id, Kind::Alluvium)?.properties.push_str(slow);
    cluster.start(&[id])?;
    cluster.create(topic, &[&[1]], "")?;
    (0..200).try_for_each(|_| Probe::new(1, topic).until(cluster, "NONE"))?;
    cluster.driver.run(&format!("reassign {topic} [[1,{id}]]"))?;
    await_metric(cluster, id, LAG, |it| (1.0..=200.0).contains(&it))?;
    cluster.driver.run(&format!("delete-records {topic} 199"))?;
    cluster.await_in_sync(topic)?;
    await_metric(cluster, id, LAG, |it| it == 0.0)?;
    cluster.node(id).stop()
}

fn high_watermark(cluster: &mut Cluster, broker: i32, topic: &str) -> Result<i64> {
    let request = serde_json::json!({
        "replicaId": -1,
        "topics": [{"name": topic, "partitions": [{"partitionIndex": 0, "timestamp": -1}]}]
    });
    let response = cluster.call(broker, "ListOffsets", 1, &request)?;
    response["topics"][0]["partitions"][0]["offset"].as_i64().context("no offset in the response")
}

/// Waits until the sum of a metric's samples meets a condition.
fn await_metric(cluster: &Cluster, id: i32, name: &str, condition: fn(f64) -> bool) -> Result<()> {
    eventually(name, || {
        let mut socket = TcpStream::connect(cluster.nodes[&id].metrics_port.to_string())?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let mut page = String::new();
        socket.read_to_string(&mut page)?;
        let samples = page.lines().filter(|it| it.split([' ', '{']).next() == Some(name));
        let values = samples.filter_map(|it| it.rsplit(' ').next()?.parse::<f64>().ok());
        let sum = values.reduce(|a, b| a + b).context("the metric is not exported")?;
        ensure!(condition(sum), "its value is {sum}");
        Ok(())
    })
}

fn shutdown(cluster: &mut Cluster) -> Result<()> {
    let (topic, stale) = ("handed-over", "replaced");
    cluster.create(stale, &[&[3, 2]], "")?;
    Probe::new(3, stale).until(cluster, "NONE")?;
    cluster.create(topic, SPREAD, "min.insync.replicas=2")?;
    cluster.driver.start_load(topic, RATE)?;
    cluster.driver.await_progress(topic)?;
    cluster.node(2).stop()?;
    // The controller grants a shutdown only after the other brokers have seen the new leaders.
    for partition in cluster.partitions(1, topic)? {
        ensure!(!partition.isr.contains(&2), "broker 2 exited while in {partition:?}");
    }
    let marker = cluster.node(2).log_dirs[0].join(".kafka_cleanshutdown");
    ensure!(marker.is_file(), "no clean-shutdown marker");
    cluster.driver.await_progress(topic)?;
    // Broker 2 misses this, and returns with the previous topic's log under the same name.
    cluster.driver.run(&format!("delete {stale}"))?;
    cluster.driver.run(&format!("create {stale} [[3,2]]"))?;
    cluster.start(&[2])?;
    for topic in [topic, stale] {
        cluster.elect_preferred(topic)?;
        write(cluster, topic)?;
        cluster.compare_replicas(topic)?;
    }
    Ok(())
}

/// Once a snapshot exists, the controller answers a fetch at offset 0 with it.
fn join_from_snapshot(cluster: &mut Cluster) -> Result<()> {
    let (topic, id) = ("snapshotted", 5);
    cluster.create(topic, &[&[1, 2]], "max.message.bytes=100000")?;
    cluster.reassign(topic, &[&[2, 1]])?;
    write(cluster, topic)?;
    let dir = cluster.node(CONTROLLER).log_dirs[0].join("__cluster_metadata-0");
    let mut filler = 0;
    eventually("a snapshot with the topic", || {
        filler += 1;
        cluster.driver.run(&format!("configure {topic} delete.retention.ms={filler:04000}"))?;
        let mut files = workspace::entries(&dir)?;
        files.retain(|it| it.extension().is_some_and(|it| it == "checkpoint"));
        let latest = fs::read(files.last().context("no snapshot")?)?;
        ensure!(String::from_utf8_lossy(&latest).contains(topic), "the latest is older");
        Ok(())
    })?;
    cluster.add(id, Kind::Alluvium)?;
    cluster.start(&[id])?;
    cluster.reassign(topic, &[&[id, 1]])?;
    write(cluster, topic)?;
    Probe { bytes: 200_000, ..Probe::new(id, topic) }.expect(cluster, "MESSAGE_TOO_LARGE")?;
    cluster.compare_replicas(topic)?;
    cluster.node(id).stop()
}

fn failed_directory(cluster: &mut Cluster) -> Result<()> {
    let (topic, id, failing) = ("two-disks", 6, cluster.dir.join("data-6-failing"));
    cluster.add(id, Kind::Alluvium)?.log_dirs.push(failing.clone());
    cluster.start(&[id])?;
    cluster.create(topic, &[&[id, 1, 2][..]; 4], "min.insync.replicas=2 segment.ms=200")?;
    write(cluster, topic)?;
    let lost: Vec<_> = (0..4).filter(|it| failing.join(format!("{topic}-{it}")).is_dir()).collect();
    ensure!(matches!(lost.len(), 1..4), "the second directory has the partitions {lost:?}");
    // These replicas are at their leader's log end when the directory fails.
    cluster.create("idle", &[&[2, id][..]; 2], "")?;
    write(cluster, "idle")?;
    let is_idle_lost = [0, 1].map(|it| failing.join(format!("idle-{it}")).is_dir());
    ensure!(is_idle_lost.contains(&true), "the second directory has no idle partition");
    // With a file in place of the directory, the next segment roll fails, even for root.
    eventually("the removal of the directory", || Ok(fs::remove_dir_all(&failing)?))?;
    fs::write(&failing, "")?;
    cluster.driver.start_load(topic, RATE)?;
    cluster.await_partitions(topic, "the failover", |it| {
        it.leader >= 0 && it.isr.contains(&id) != lost.contains(&it.index)
    })?;
    write(cluster, topic)?;
    for (partition, is_lost) in cluster.partitions(2, "idle")?.iter().zip(is_idle_lost) {
        ensure!(!is_lost || partition.isr == [2], "an offline replica is in sync: {partition:?}");
    }
    // The operator replaces the disk with an empty one.
    cluster.node(id).kill()?;
    fs::remove_file(&failing)?;
    cluster.start(&[id])?;
    cluster.compare_replicas("idle")?;
    cluster.compare_replicas(topic)?;
    cluster.node(id).stop()
}
