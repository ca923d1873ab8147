//! One script of requests, which Kafka and both modes of the broker must answer alike.

use alluvium_record_format::{
    BatchBuilder, BatchSettings, Offset, ProducerEpoch, ProducerId, Sequence, SimpleRecord,
    Timestamp, crc32c,
};
use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use xtask_rig::broker::Broker;
use xtask_rig::cluster::Cluster;
use xtask_rig::wait::eventually;

use super::Check;
use crate::cluster::image::same_json;

pub(super) const CHECKS: &[Check] =
    &[("Kafka, cluster mode and standalone mode give the same responses", compare)];

/// Stands for the topic, whose name differs by broker.
const TOPIC: &str = "TOPIC";
const TIME: i64 = 1_700_000_000_000;

/// An API, its version and a request body.
type Step = (&'static str, i16, Value);

fn compare(cluster: &mut Cluster) -> Result<()> {
    let (data, log) = (cluster.dir.join("standalone"), cluster.dir.join("standalone.log"));
    let standalone = Broker::start(&cluster.programs.broker, &data, &log, &["node.id=7"])?;
    let [java, member] = [1, 2].map(|id| cluster.node(id).port.number());
    let kafkas = run(cluster, java, 1)?;
    let mut differences = Vec::new();
    for (mode, port, node) in [("cluster", member, 2), ("standalone", standalone.port(), 7)] {
        for ((step, ours), (_, kafkas)) in run(cluster, port, node)?.iter().zip(&kafkas) {
            let difference = same_json("", ours, kafkas).err();
            differences.extend(difference.map(|it| format!("{mode} mode, {step}: {it:#}")));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    standalone.stop()
}

/// Runs the script on a new topic whose only replicas are on `node`. Returns each request with its
/// normalized response.
fn run(cluster: &mut Cluster, port: u16, node: i32) -> Result<Vec<(String, Value)>> {
    let topic = format!("wire-{node}");
    let mut call = |(api, version, body): &Step| -> Result<Value> {
        let body = body.to_string().replace(TOPIC, &topic);
        let response = cluster.driver.run(&format!("call {api} {port} {version} {body}"))?;
        let mut response = serde_json::from_str(&response.replace(&topic, TOPIC))?;
        normalize(&mut response, node);
        Ok(response)
    };
    let mut results = Vec::new();
    for (steps, settled) in [(creation(node), 0), (requests(), 3)] {
        for step in &steps {
            results.push((format!("{} v{} {}", step.0, step.1, step.2), call(step)?));
        }
        eventually("the topic's creation or deletion", || {
            let found = call(&list_offsets(7, 1, -1))?["topics"][0]["partitions"][0].take();
            ensure!(found["errorCode"] == settled, "broker {node} answered {found}");
            Ok(())
        })?;
    }
    Ok(results)
}

/// Removes what differs between brokers. Of an error message, only its presence counts.
fn normalize(value: &mut Value, node: i32) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| normalize(item, node)),
        Value::Object(fields) => {
            let is_failure = fields.get("errorCode").is_some_and(|code| code != 0);
            for key in ["topicId", "brokers", "clusterId", "controllerId", "configs"] {
                fields.remove(key);
            }
            for (key, field) in fields {
                match key.as_str() {
                    "errorMessage" if is_failure => *field = Value::Null,
                    "batchIndexErrorMessage" => *field = field.is_null().into(),
                    "leaderId" if *field == node => *field = "own".into(),
                    "replicaNodes" | "isrNodes" if *field == json!([node]) => *field = "own".into(),
                    _ => normalize(field, node),
                }
            }
        }
        _ => {}
    }
}

fn creation(node: i32) -> Vec<Step> {
    let assignments = [0, 1].map(|index| json!({"partitionIndex": index, "brokerIds": [node]}));
    let create = |version, name: &str, configs: Value| {
        let topic = json!({"name": name, "numPartitions": -1, "replicationFactor": -1,
            "assignments": assignments, "configs": configs});
        let body = json!({"topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
        ("CreateTopics", version, body)
    };
    let forever = json!([{"name": "retention.ms", "value": "-1"}]);
    vec![
        create(3, TOPIC, forever),
        create(7, TOPIC, json!([])),
        create(7, "wire/", json!([])),
        create(7, "wire-invalid", json!([{"name": "retention.ms", "value": "long"}])),
    ]
}

fn requests() -> Vec<Step> {
    let mut steps = appends();
    for (id, epoch) in [(0, -1), (-1, -1), (12_345, -1), (12_345, 1), (0, 1)] {
        steps.push(fetch((id, epoch), 0, 0, -1));
    }
    for (partition, offset, epoch) in [(0, 2, 0), (0, 99, -1), (0, 0, 9), (9, 0, -1)] {
        steps.push(fetch((0, -1), partition, offset, epoch));
    }
    for (version, partition, time) in [(1, 0, -1), (7, 0, -2), (7, 0, -3), (7, 0, TIME), (7, 9, -1)]
    {
        steps.push(list_offsets(version, partition, time));
    }
    let named = json!([{"name": TOPIC}, {"name": "wire-unknown"}, {"name": "wire/"}]);
    for limit in [1, 2, 9] {
        let body = json!({"topics": named, "responsePartitionLimit": limit, "cursor": null});
        steps.push(("DescribeTopicPartitions", 0, body));
    }
    for topic in [TOPIC, "wire-unknown"] {
        let body = json!({"topics": [{"name": topic}], "allowAutoTopicCreation": false});
        steps.push(("Metadata", 7, body));
    }
    steps.extend(administration());
    steps
}

fn appends() -> Vec<Step> {
    let produce = |partition: i32, acks: i16, batch: &[u8]| {
        let data = json!([{"index": partition, "records": BASE64_STANDARD.encode(batch)}]);
        let topics = json!([{"name": TOPIC, "partitionData": data}]);
        let body = json!({"transactionalId": null, "acks": acks, "timeoutMs": 30_000, "topicData": topics});
        ("Produce", 9, body)
    };
    let mut corrupt = batch(None, TIME);
    corrupt[17] ^= 1;
    let mut steps = vec![produce(9, -1, &batch(None, TIME)), produce(0, 2, &batch(None, TIME))];
    for time in [TIME, TIME + 1, -2, i64::MIN + 9, i64::MAX] {
        steps.push(produce(0, -1, &batch(None, time)));
    }
    steps.push(produce(0, -1, &corrupt));
    // Any first sequence, a duplicate, a gap and the next one.
    steps.extend([100, 100, 102, 101].map(|it| produce(1, -1, &batch(Some(it), TIME))));
    steps
}

/// Returns a batch of one record, with a timestamp that the builder may refuse.
fn batch(sequence: Option<i32>, time: i64) -> Vec<u8> {
    let mut settings = BatchSettings::new(Offset::new(0));
    if let Some(sequence) = sequence.map(Sequence::new) {
        settings = settings.producer(ProducerId::new(5), ProducerEpoch::new(0), Some(sequence));
    }
    let mut builder = BatchBuilder::new(settings);
    let record = SimpleRecord::new().value(b"value").timestamp(Timestamp::new(TIME));
    builder.append(&record).expect("the record is valid");
    let mut bytes = builder.finish().expect("the batch is valid").to_vec();
    bytes[27..43].copy_from_slice(&[time.to_be_bytes(); 2].concat());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn fetch((id, epoch): (i32, i32), partition: i32, offset: i64, leader_epoch: i32) -> Step {
    let partitions = json!([{"partition": partition, "currentLeaderEpoch": leader_epoch,
        "fetchOffset": offset, "logStartOffset": -1, "partitionMaxBytes": 10_000}]);
    let body = json!({"replicaId": -1, "maxWaitMs": 0, "minBytes": 1, "maxBytes": 10_000,
        "isolationLevel": 0, "sessionId": id, "sessionEpoch": epoch, "rackId": "",
        "topics": [{"topic": TOPIC, "partitions": partitions}], "forgottenTopicsData": []});
    ("Fetch", 11, body)
}

fn list_offsets(version: i16, partition: i32, time: i64) -> Step {
    let wanted =
        json!([{"partitionIndex": partition, "currentLeaderEpoch": -1, "timestamp": time}]);
    let topics = json!([{"name": TOPIC, "partitions": wanted}]);
    ("ListOffsets", version, json!({"replicaId": -1, "isolationLevel": 0, "topics": topics}))
}

fn administration() -> Vec<Step> {
    let mut steps = Vec::new();
    for (topic, value) in [
        (TOPIC, json!("-1")),
        (TOPIC, json!("long")),
        (TOPIC, Value::Null),
        ("wire-unknown", json!("-1")),
    ] {
        let configs = json!([{"name": "retention.ms", "configOperation": 0, "value": value}]);
        let resources = json!([{"resourceType": 2, "resourceName": topic, "configs": configs}]);
        let body = json!({"resources": resources, "validateOnly": false});
        steps.extend([("AlterConfigs", 2, body.clone()), ("IncrementalAlterConfigs", 1, body)]);
    }
    for offset in [1, 99] {
        let partitions = json!([{"partitionIndex": 0, "offset": offset}]);
        let topics = json!([{"name": TOPIC, "partitions": partitions}]);
        steps.push(("DeleteRecords", 2, json!({"topics": topics, "timeoutMs": 30_000})));
    }
    steps.push(fetch((0, -1), 0, 0, -1));
    let shrunk = json!([{"name": TOPIC, "count": 1, "assignments": null}]);
    let body = json!({"topics": shrunk, "timeoutMs": 30_000, "validateOnly": false});
    steps.push(("CreatePartitions", 3, body));
    steps.push(("ListConfigResources", 1, json!({"resourceTypes": [3]})));
    for topic in ["wire-unknown", TOPIC] {
        steps.push(("DeleteTopics", 5, json!({"topicNames": [topic], "timeoutMs": 30_000})));
    }
    steps
}
