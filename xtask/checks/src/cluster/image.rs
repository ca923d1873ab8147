//! Compares Alluvium's metadata image with the one that Kafka's classes build from the same log.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::MetadataLog;
use alluvium_metadata::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use serde_json::{Map, Value, json};
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Cluster};

/// Compares the images at the end of the controller's log, and returns Alluvium's.
///
/// Both sides read one copy, because the log keeps growing. Kafka replays every record. Alluvium
/// does so too, and then starts from the latest snapshot, as a restarted broker does.
pub(super) fn compare(cluster: &mut Cluster) -> Result<MetadataImage> {
    let (source, copy) = (longest_log(cluster)?, cluster.dir.join("metadata-copy"));
    // Listed before the segments are copied, so that the copy reaches the snapshot's end offset.
    let mut snapshots = workspace::entries(&source)?;
    snapshots.retain(|it| workspace::has_extension(it, &["checkpoint"]));
    let copy_file = |file: &PathBuf| fs::copy(file, copy.join(workspace::name(file))).map(drop);
    workspace::empty_dir(&copy)?;
    workspace::segments(&source)?.iter().try_for_each(copy_file)?;
    let kafkas = cluster.driver.metadata_image(&copy)?;
    let image = compare_copy(&copy, &kafkas)?;
    // The snapshot at offset 0 only bootstraps the quorum.
    if let [_, .., latest] = &snapshots[..] {
        copy_file(latest)?;
        compare_copy(&copy, &kafkas).with_context(|| format!("from {}", latest.display()))?;
    }
    Ok(image)
}

/// Returns the image at the end of the controller's log.
pub(super) fn read(cluster: &Cluster) -> Result<MetadataImage> {
    Ok(read_log(&longest_log(cluster)?)?.image().clone())
}

/// Fails with the path of the first field in which Alluvium's value differs from Kafka's.
pub(super) fn same_json(path: &str, ours: &Value, kafkas: &Value) -> Result<()> {
    match (ours, kafkas) {
        _ if ours == kafkas => return Ok(()),
        (Value::Object(left), Value::Object(right)) => {
            for key in left.keys().chain(right.keys()) {
                same_json(&format!("{path}/{key}"), &ours[key], &kafkas[key])?;
            }
        }
        (Value::Array(left), Value::Array(right)) if left.iter().any(Value::is_object) => {
            for index in 0..left.len().max(right.len()) {
                same_json(&format!("{path}/{index}"), &ours[index], &kafkas[index])?;
            }
        }
        _ => {}
    }
    bail!("{path} is {ours} in Alluvium and {kafkas} in Kafka")
}

/// Returns the directory of the longest metadata log. A controller that is down has a shorter one.
fn longest_log(cluster: &Cluster) -> Result<PathBuf> {
    let mut logs = Vec::new();
    for (_, node) in cluster.nodes.range(CONTROLLER..) {
        let (dir, mut bytes) = (node.log_dirs[0].join(MetadataLog::DIR_NAME), 0);
        for segment in workspace::segments(&dir)? {
            bytes += fs::metadata(segment)?.len();
        }
        logs.push((bytes, dir));
    }
    Ok(logs.into_iter().max().context("the cluster has no controller")?.1)
}

fn compare_copy(dir: &Path, kafkas: &Value) -> Result<MetadataImage> {
    let log = read_log(dir)?;
    same_json("", &describe(&log), kafkas)
        .with_context(|| format!("the metadata images differ at offset {}", log.end_offset()))?;
    Ok(log.image().clone())
}

fn read_log(dir: &Path) -> Result<MetadataLog> {
    let log = MetadataLog::read(dir);
    let (problems, skipped) = (log.problems(), log.image().skipped_records());
    ensure!(problems.is_empty(), "cannot read the metadata log: {problems:?}");
    ensure!(skipped == 0, "the metadata image skipped {skipped} records of {}", dir.display());
    Ok(log)
}

/// Returns the JSON form of `MetadataImages.java`.
fn describe(log: &MetadataLog) -> Value {
    let image = log.image();
    let topic_configs = image.topics().map(|it| (it.name(), image.topic_configs(it.name())));
    // A config can outlive its broker's registration.
    let broker_configs = (0..=CONTROLLER).map(|id| (id.to_string(), image.broker_configs(id)));
    let broker_configs = broker_configs.chain([(String::new(), image.cluster_configs())]);
    json!({
        "endOffset": log.end_offset().get(),
        "features": object(image.features(), Value::from),
        "topics": object(image.topics().map(|it| (it.name(), it)), topic),
        "brokers": object(image.brokers().map(|it| (it.id, it)), broker),
        "topicConfigs": object(topic_configs.filter(|it| !it.1.is_empty()), |it| json!(it)),
        "brokerConfigs": object(broker_configs.filter(|it| !it.1.is_empty()), |it| json!(it)),
        "hasAcls": image.has_acls(),
        "hasScramCredentials": image.has_scram_credentials(),
        "hasClientQuotas": image.has_client_quotas(),
    })
}

fn topic(topic: &TopicImage) -> Value {
    json!({"id": topic.id().to_string(), "partitions": object(topic.partitions(), partition)})
}

fn partition(partition: &PartitionImage) -> Value {
    json!({
        "replicas": partition.replicas,
        "isr": partition.isr,
        "elr": partition.elr,
        "lastKnownElr": partition.last_known_elr,
        "addingReplicas": partition.adding_replicas,
        "removingReplicas": partition.removing_replicas,
        "directories": partition.directories.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "leader": partition.leader.unwrap_or(-1),
        "leaderEpoch": partition.leader_epoch.get(),
        "partitionEpoch": partition.partition_epoch,
        "isRecovering": partition.is_recovering,
    })
}

fn broker(broker: &BrokerImage) -> Value {
    let endpoints = broker.endpoints.iter().map(|it| (&it.name, it));
    json!({
        "epoch": broker.epoch,
        "incarnationId": broker.incarnation_id.to_string(),
        "endpoints": object(endpoints, |it| json!([it.host, it.port, it.security_protocol])),
        "rack": broker.rack,
        "fenced": broker.fenced,
        "inControlledShutdown": broker.in_controlled_shutdown,
        // Kafka sorts them.
        "logDirs": broker.log_dirs.iter().map(ToString::to_string).collect::<BTreeSet<_>>(),
        "features": broker.features,
    })
}

fn object<K: ToString, V>(
    entries: impl Iterator<Item = (K, V)>,
    describe: impl Fn(V) -> Value,
) -> Map<String, Value> {
    entries.map(|(key, value)| (key.to_string(), describe(value))).collect()
}
