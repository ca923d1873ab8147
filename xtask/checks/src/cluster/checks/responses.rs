//! Requests that an Alluvium broker must answer as the Java broker does.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask_rig::cluster::Cluster;
use xtask_rig::wait::eventually;

use super::{Check, Probe};
use crate::cluster::image::same_json;

pub(super) const CHECKS: &[Check] = &[
    ("a consumer is directed to the in-sync follower in its rack", preferred_read_replica),
    ("DescribeTopicPartitions has the same pages and eligible leader replicas", describe),
];

const JAVA: i32 = 1;
const ALLUVIUM: i32 = 2;
/// The broker that both checks stop.
const FOLLOWER: i32 = 3;

/// Returns the properties that give a broker its own rack, and enable fetching from followers.
pub(super) fn rack_properties(id: i32) -> String {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    format!("broker.rack=rack-{id}\nreplica.selector.class={selector}\n")
}

fn preferred_read_replica(cluster: &mut Cluster) -> Result<()> {
    for leader in [JAVA, ALLUVIUM] {
        let topic = &format!("racks-{leader}");
        cluster.create(topic, &[&[leader, FOLLOWER]], "")?;
        (0..3).try_for_each(|_| Probe::new(leader, topic).until(cluster, "NONE"))?;
        eventually("the follower's records", || {
            let found = fetch(cluster, FOLLOWER, leader, Some(FOLLOWER), 2)?;
            ensure!(found["hasRecords"] == true, "broker {FOLLOWER} answered {found}");
            Ok(())
        })?;
    }
    compare_fetches(cluster, FOLLOWER)?;
    cluster.node(FOLLOWER).stop()?;
    compare_fetches(cluster, -1)
}

/// Compares the leaders' responses. A consumer in the follower's rack must get `preferred`.
fn compare_fetches(cluster: &mut Cluster, preferred: i32) -> Result<()> {
    let found = fetch(cluster, JAVA, JAVA, Some(FOLLOWER), 0)?;
    ensure!(found["preferredReadReplica"] == preferred, "the Java broker answered {found}");
    // The consumer's rack, first with Java leading and then with Alluvium leading.
    let racks = [
        ("the follower's rack", [Some(FOLLOWER); 2]),
        ("the leader's rack", [Some(JAVA), Some(ALLUVIUM)]),
        ("a rack without a replica", [Some(ALLUVIUM), Some(JAVA)]),
        ("no rack", [None; 2]),
    ];
    for (name, [at_java, at_alluvium]) in racks {
        // The log end offset is 3.
        for offset in [0, 3, 4] {
            let kafkas = fetch(cluster, JAVA, JAVA, at_java, offset)?;
            let ours = fetch(cluster, ALLUVIUM, ALLUVIUM, at_alluvium, offset)?;
            same_json("", &ours, &kafkas).with_context(|| format!("{name}, offset {offset}"))?;
        }
    }
    Ok(())
}

/// Fetches the topic of `leader` from `broker`, as a consumer in the rack of the broker `rack`.
fn fetch(
    cluster: &mut Cluster,
    broker: i32,
    leader: i32,
    rack: Option<i32>,
    offset: i64,
) -> Result<Value> {
    let rack = rack.map(|id| format!("rack-{id}")).unwrap_or_default();
    let found = cluster.fetch(broker, (&format!("racks-{leader}"), 0), offset, &rack)?;
    Ok(json!({
        "errorCode": found["errorCode"],
        "preferredReadReplica": found["preferredReadReplica"],
        "highWatermark": found["highWatermark"],
        "logStartOffset": found["logStartOffset"],
        "hasRecords": found["recordsSizeInBytes"].as_i64().is_some_and(|it| it > 0),
    }))
}

fn describe(cluster: &mut Cluster) -> Result<()> {
    let (pairs, single) = ("described-pairs", "described-single");
    cluster.create(pairs, &[&[1, 3], &[3, 2], &[2, 1]], "min.insync.replicas=2")?;
    cluster.create(single, &[&[3], &[2]], "")?;
    cluster.node(FOLLOWER).stop()?;
    eventually("the eligible leader replicas", || {
        let topics = &page(cluster, &[pairs, single], 10, &Value::Null, JAVA)?["topics"];
        let [elr, last_known] = [(0, "eligibleLeaderReplicas"), (1, "lastKnownElr")]
            .map(|(topic, field)| &topics[topic]["partitions"][0][field]);
        ensure!(*elr == json!([3]) && *last_known == json!([3]), "Java reports {topics}");
        Ok(())
    })?;
    let named = [single, "described-missing", pairs];
    // An empty list selects all topics.
    for (topics, limit) in [(&named[..], 1), (&named, 2), (&named, 3), (&[], 7), (&[], 2_000)] {
        let mut cursor = Value::Null;
        loop {
            cursor = same_page(cluster, topics, limit, &cursor)?["nextCursor"].take();
            if cursor.is_null() {
                break;
            }
        }
    }
    // These cursors are past the last partition, negative, and in a topic that is not requested.
    for (topic, index) in [(pairs, 9), (pairs, -1), ("other", 0)] {
        same_page(cluster, &named, 10, &json!({"topicName": topic, "partitionIndex": index}))?;
    }
    Ok(())
}

/// Waits until both brokers return the same page, and returns it.
fn same_page(cluster: &mut Cluster, topics: &[&str], limit: i32, cursor: &Value) -> Result<Value> {
    eventually(&format!("the same {limit} partitions of {topics:?} from {cursor}"), || {
        let kafkas = page(cluster, topics, limit, cursor, JAVA)?;
        same_json("", &page(cluster, topics, limit, cursor, ALLUVIUM)?, &kafkas).map(|()| kafkas)
    })
}

fn page(
    cluster: &mut Cluster,
    topics: &[&str],
    limit: i32,
    cursor: &Value,
    broker: i32,
) -> Result<Value> {
    let topics: Vec<_> = topics.iter().map(|name| json!({"name": name})).collect();
    let request = json!({"topics": topics, "responsePartitionLimit": limit, "cursor": cursor});
    cluster.call(broker, "DescribeTopicPartitions", 0, &request)
}
