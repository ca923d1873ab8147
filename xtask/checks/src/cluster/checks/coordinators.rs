//! Groups and transactions, with the coordinators on a Java broker and without one.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use xtask::workspace;
use xtask_rig::cluster::Cluster;
use xtask_rig::wait::eventually;

use super::{Check, ROTATED, SPREAD, write};

pub(super) const ON_JAVA: &[Check] = &[
    ("the Java broker leads the internal topics, which keep their replicas", internal_topics),
    ("a reassignment of an internal topic off the Java broker is cancelled", cancelled_move),
    ("a classic group shares partitions and resumes", |it| group(it, "classic")),
    ("a KIP-848 group shares partitions and resumes", |it| group(it, "consumer")),
    ("rapid commits and aborts expose only committed records", rapid_transactions),
    ("a batch that overtakes the previous marker is not committed by it", late_marker),
    ("groups and transactions resume when the only Java broker returns", java_returns),
];

pub(super) const NATIVE: &[Check] = &[
    ("a classic group shares partitions and resumes", |it| group(it, "classic")),
    ("members and committed offsets survive SIGKILL of the coordinator", failover),
];

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";

/// With two replicas on three brokers, a partition starts without one on the Java broker.
pub(super) const PROPERTIES: &str = "transaction.state.log.replication.factor=2\n";

/// Each `FindCoordinator` key type, its internal topic and that topic's replication factor.
const INTERNAL: [(i8, &str, usize); 2] = [(0, OFFSETS, 3), (1, TRANSACTIONS, 2)];

/// Has the Java broker create the internal topics, and waits until it leads all their
/// partitions as the preferred replica, with Alluvium brokers as in-sync followers.
pub(super) fn await_internal_topics(cluster: &mut Cluster, java: i32) -> Result<()> {
    for (key_type, topic, factor) in INTERNAL {
        coordinator(cluster, java, key_type, "any")?;
        cluster.await_partitions(topic, "the move", |it| {
            it.leader == java
                && it.replicas[0] == java
                && it.replicas.len() == factor
                && it.is_in_sync()
        })?;
    }
    Ok(())
}

/// Runs the group named after `topic` to the end of that topic, and checks its record count.
pub(super) fn consume(
    cluster: &mut Cluster,
    protocol: &str,
    topic: &str,
    count: i64,
) -> Result<()> {
    cluster.driver.run(&format!("join {topic} {protocol} {topic}"))?;
    drain(cluster, topic, count)?;
    cluster.driver.run(&format!("leave {topic}")).map(drop)
}

fn internal_topics(cluster: &mut Cluster) -> Result<()> {
    await_internal_topics(cluster, 1)?;
    let output = cluster.node(2).output() + &cluster.node(3).output();
    for (key_type, topic, _) in INTERNAL {
        let is_logged = output.lines().any(|it| it.contains(topic) && it.contains("moving"));
        ensure!(is_logged, "no broker logged the move of {topic}");
        let found = coordinator(cluster, 2, key_type, "any")?;
        ensure!(found == 1, "broker 2 names broker {found} as the coordinator for {topic}");
    }
    // The brokers warn about every image in which the factor is below the configured one.
    let warning = output.lines().find(|it| it.contains("the replication factor of"));
    ensure!(warning.is_none(), "the replication factor was lowered: {warning:?}");
    Ok(())
}

fn cancelled_move(cluster: &mut Cluster) -> Result<()> {
    await_internal_topics(cluster, 1)?;
    cluster.reassign(TRANSACTIONS, &[&[1, 2][..]; 3])?;
    // The pause keeps the reassignment from completing first.
    cluster.node(3).pause()?;
    let partition = json!({"partitionIndex": 0, "replicas": [2, 3]});
    let topic = json!({"name": TRANSACTIONS, "partitions": [partition]});
    let request = json!({"timeoutMs": 60_000, "topics": [topic]});
    let response = cluster.call(1, "AlterPartitionReassignments", 0, &request)?;
    eventually("the cancellation", || {
        ensure!(cluster.node(2).output().contains("cancelling"), "broker 1 answered {response}");
        Ok(())
    })?;
    cluster.node(3).resume()?;
    await_internal_topics(cluster, 1)
}

fn group(cluster: &mut Cluster, protocol: &str) -> Result<()> {
    let topic = &format!("group-{protocol}");
    cluster.create(topic, SPREAD, "")?;
    let first = write(cluster, topic)?;
    consume(cluster, protocol, topic, first)?;
    let total = write(cluster, topic)?;
    consume(cluster, protocol, topic, total - first)
}

fn rapid_transactions(cluster: &mut Cluster) -> Result<()> {
    cluster.create("rapid", SPREAD, "min.insync.replicas=2")?;
    // After the rotation, each broker serves the transaction index that it built as a follower.
    for replicas in [SPREAD, ROTATED] {
        cluster.reassign("rapid", replicas)?;
        cluster.driver.run("transactions rapid 30")?;
        cluster.driver.run("committed rapid")?;
    }
    cluster.compare_replicas("rapid")
}

fn late_marker(cluster: &mut Cluster) -> Result<()> {
    // The Java broker runs first, which shows that the expectation is Kafka's behaviour.
    for leader in [1, 2] {
        let (topic, port) = (format!("late-{leader}"), cluster.node(leader).port.number());
        cluster.create(&topic, &[&[leader, 3]], "")?;
        cluster.driver.run(&format!("late-marker {topic} {port}"))?;
        cluster.driver.run(&format!("committed {topic}"))?;
    }
    Ok(())
}

/// Alluvium leads the internal topics during the outage, and must hand the leadership back.
fn java_returns(cluster: &mut Cluster) -> Result<()> {
    let (topic, transactional) = ("outage", "outage-transactions");
    await_internal_topics(cluster, 1)?;
    cluster.create(topic, SPREAD, "min.insync.replicas=2")?;
    cluster.create(transactional, SPREAD, "min.insync.replicas=2")?;
    let first = write(cluster, topic)?;
    consume(cluster, "classic", topic, first)?;
    cluster.driver.run(&format!("transactions {transactional} 4"))?;
    cluster.node(1).kill()?;
    for (_, internal, factor) in INTERNAL {
        cluster.await_partitions(internal, "the failover", |it| {
            it.leader > 1 && it.replicas.len() == factor
        })?;
    }
    // The committed offsets and the transaction state must return from Alluvium's replicas.
    for dir in workspace::entries(&cluster.node(1).log_dirs[0])? {
        if INTERNAL.iter().any(|it| workspace::name(&dir).starts_with(it.1)) {
            fs_err::remove_dir_all(dir)?;
        }
    }
    cluster.start(&[1])?;
    await_internal_topics(cluster, 1)?;
    let total = write(cluster, topic)?;
    consume(cluster, "classic", topic, total - first)?;
    cluster.driver.run(&format!("transactions {transactional} 4"))?;
    cluster.driver.run(&format!("committed {transactional}")).map(drop)
}

/// One group is empty during the failover, so no member can repeat a commit that was lost.
fn failover(cluster: &mut Cluster) -> Result<()> {
    let topic = "failover";
    cluster.create(topic, SPREAD, "min.insync.replicas=2")?;
    let first = write(cluster, topic)?;
    consume(cluster, "classic", topic, first)?;
    let victim = coordinator(cluster, 1, 0, topic)?;
    let mut names = (0..9).map(|it| format!("active-{it}"));
    let active = names.find(|it| coordinator(cluster, 1, 0, it).is_ok_and(|id| id == victim));
    let active = active.context("no other group has the same coordinator")?;
    cluster.driver.run(&format!("join {active} classic {topic}"))?;
    drain(cluster, &active, first)?;
    cluster.node(victim).kill()?;
    let second = write(cluster, topic)?;
    drain(cluster, &active, second)?;
    consume(cluster, "classic", topic, second - first)?;
    // The returning coordinator must load the commits that it missed.
    cluster.start(&[victim])?;
    cluster.elect_preferred(OFFSETS)?;
    let third = write(cluster, topic)?;
    drain(cluster, &active, third)?;
    consume(cluster, "classic", topic, third - second)?;
    cluster.compare_replicas(topic)
}

fn drain(cluster: &mut Cluster, group: &str, expected: i64) -> Result<()> {
    let found = cluster.driver.number(&format!("drain {group}"))?;
    ensure!(found == expected, "group {group} consumed {found} records instead of {expected}");
    Ok(())
}

fn coordinator(cluster: &mut Cluster, broker: i32, key_type: i8, key: &str) -> Result<i32> {
    eventually("a coordinator", || {
        let request = json!({"key": key, "keyType": key_type});
        let mut response = cluster.call(broker, "FindCoordinator", 2, &request)?;
        ensure!(response["errorCode"] == 0, "broker {broker} answered {response}");
        Ok(serde_json::from_value(response["nodeId"].take())?)
    })
}
