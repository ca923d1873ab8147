//! Admin requests and their effect on Alluvium's replicas.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use xtask::workspace;
use xtask_rig::cluster::Cluster;
use xtask_rig::wait::eventually;

use super::{Check, Probe, SPREAD, write};

pub(super) const CHECKS: &[Check] = &[
    ("admin requests and their errors are forwarded", forwarding),
    ("topic and cluster-wide config changes apply without a restart", live_config),
    ("a deleted topic leaves the disks, and its successor starts empty", recreation),
    ("DeleteRecords moves the log start offset of every replica", delete_records),
];

const TOPIC_ALREADY_EXISTS: i16 = 36;

fn forwarding(cluster: &mut Cluster) -> Result<()> {
    let name = "forwarded";
    let topic = json!({
        "name": name, "numPartitions": 1, "replicationFactor": 1, "assignments": [], "configs": []
    });
    for code in [0, TOPIC_ALREADY_EXISTS] {
        forward(cluster, ("CreateTopics", 7), json!({"topics": [topic]}), "/topics/0", code)?;
    }
    let moves = json!([{"partitionIndex": 0, "replicas": [3, 1]}]);
    let (api, at) = (("AlterPartitionReassignments", 0), "/responses/0/partitions/0");
    forward(cluster, api, json!({"topics": [{"name": name, "partitions": moves}]}), at, 0)?;
    cluster.await_partitions(name, "the reassignment", |it| it.replicas == [3, 1])?;
    forward(cluster, ("ListPartitionReassignments", 0), json!({"topics": null}), "", 0)?;
    let growth = json!({"topics": [{"name": name, "count": 4, "assignments": null}]});
    forward(cluster, ("CreatePartitions", 3), growth, "/results/0", 0)?;
    eventually("the new partitions", || {
        let count = cluster.await_in_sync(name)?.len();
        ensure!(count == 4, "the topic has {count}");
        Ok(())
    })?;
    let configs = json!([{"name": "max.message.bytes", "configOperation": 0, "value": "1000"}]);
    let change =
        json!({"resources": [{"resourceType": 2, "resourceName": name, "configs": configs}]});
    forward(cluster, ("IncrementalAlterConfigs", 1), change, "/responses/0", 0)?;
    cluster.elect_preferred(name)?;
    Probe::new(3, name).until(cluster, "MESSAGE_TOO_LARGE")?;
    forward(cluster, ("DeleteTopics", 5), json!({"topicNames": [name]}), "/responses/0", 0)?;
    Probe::new(3, name).until(cluster, "UNKNOWN_TOPIC_OR_PARTITION")
}

/// Sends a request to broker 2 and checks the error code in the object at the JSON pointer `at`.
fn forward(
    cluster: &mut Cluster,
    (api, version): (&str, i16),
    mut request: Value,
    at: &str,
    code: i16,
) -> Result<()> {
    request["timeoutMs"] = 30_000.into();
    request["validateOnly"] = false.into();
    let response = cluster.call(2, api, version, &request)?;
    let is_expected = response.pointer(at).is_some_and(|it| it["errorCode"] == code);
    ensure!(is_expected, "{api} returned {response} instead of error code {code}");
    Ok(())
}

fn live_config(cluster: &mut Cluster) -> Result<()> {
    cluster.create("tuned", &[&[2, 3, 1]], "")?;
    let probe = Probe { bytes: 200_000, ..Probe::new(2, "tuned") };
    probe.until(cluster, "NONE")?;
    for (change, expected) in [
        ("* message.max.bytes=100000", "MESSAGE_TOO_LARGE"),
        ("tuned max.message.bytes=300000", "NONE"),
        ("tuned max.message.bytes=", "MESSAGE_TOO_LARGE"),
        ("* message.max.bytes=", "NONE"),
    ] {
        cluster.driver.run(&format!("configure {change}"))?;
        probe.until(cluster, expected)?;
    }
    cluster.driver.run("configure tuned retention.ms=1")?;
    eventually("retention", || {
        ensure!(cluster.driver.number("offset tuned start")? > 0, "the log starts at offset 0");
        Ok(())
    })
}

fn recreation(cluster: &mut Cluster) -> Result<()> {
    let topic = "recreated";
    for _ in 0..2 {
        cluster.create(topic, SPREAD, "")?;
        // A new load fails unless its first record gets offset 0.
        write(cluster, topic)?;
        cluster.compare_replicas(topic)?;
        cluster.driver.run("reset")?;
        cluster.driver.run(&format!("delete {topic}"))?;
        Probe::new(1, topic).until(cluster, "UNKNOWN_TOPIC_OR_PARTITION")?;
        for id in [2, 3] {
            eventually("the deletion", || {
                let mut dirs = workspace::entries(&cluster.node(id).log_dirs[0])?;
                dirs.retain(|it| workspace::name(it).starts_with(topic));
                ensure!(dirs.is_empty(), "{dirs:?} remain");
                Ok(())
            })?;
        }
    }
    Ok(())
}

fn delete_records(cluster: &mut Cluster) -> Result<()> {
    let topic = "trimmed";
    cluster.create(topic, &[&[1, 2]], "")?;
    (0..10).try_for_each(|_| Probe::new(1, topic).until(cluster, "NONE"))?;
    // Each new leader learned the offset as a follower. Brokers 3 and 1 join with empty logs.
    for (offset, replicas) in (1..).zip([[2, 1], [3, 2], [1, 3]]) {
        let low = cluster.driver.number(&format!("delete-records {topic} {offset}"))?;
        ensure!(low == offset, "the low watermark is {low} instead of {offset}");
        cluster.reassign(topic, &[&replicas])?;
        let start = cluster.driver.number(&format!("offset {topic} start"))?;
        ensure!(start == offset, "broker {} starts at {start} instead of {offset}", replicas[0]);
    }
    Ok(())
}
