//! Moves leaderships, partitions and disks between Kafka and Alluvium under load.

use anyhow::{Result, ensure};
use xtask_rig::cluster::{Cluster, Kind};
use xtask_rig::wait::eventually;

use super::coordinators::{await_internal_topics, consume};
use super::{Check, RATE, ROTATED, SPREAD, metadata_copy, write};

pub(super) const REPLICATION: &[Check] = &[
    ("replicas are byte-identical with either implementation leading", identical),
    ("a partition moves from Kafka to Alluvium and back under load", there_and_back),
];

pub(super) const DISKS: &[Check] = &[
    ("each implementation starts on the other's disk with the same node ID", swap_disks),
    ("each continues the other's metadata log, also after a kill", metadata_copy::hand_over),
];

fn identical(cluster: &mut Cluster) -> Result<()> {
    let topics = [
        ("plain", "segment.ms=300"),
        ("rewritten", "compression.type=lz4 message.timestamp.type=LogAppendTime"),
    ];
    for (topic, configs) in topics {
        cluster.create(topic, SPREAD, &format!("min.insync.replicas=2 {configs}"))?;
        cluster.driver.start_load(topic, RATE)?;
        cluster.driver.await_progress(topic)?;
        cluster.reassign(topic, ROTATED)?;
        write(cluster, topic)?;
        cluster.compare_replicas(topic)?;
    }
    Ok(())
}

/// Moves a partition with one replica over all three brokers under load.
pub(super) fn there_and_back(cluster: &mut Cluster) -> Result<()> {
    let topic = "moved";
    cluster.create(topic, &[&[1]], "")?;
    cluster.driver.start_load(topic, 10 * RATE)?;
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        cluster.driver.await_progress(topic)?;
        cluster.reassign(topic, &[&[to]])?;
        eventually("the deletion of the old replica", || {
            ensure!(cluster.node(from).partition_dir(topic, 0).is_none(), "broker {from} has it");
            Ok(())
        })?;
    }
    write(cluster, topic).map(drop)
}

/// The partitions with one replica show that the data comes from the disk and not from a leader.
fn swap_disks(cluster: &mut Cluster) -> Result<()> {
    let topic = "swapped";
    await_internal_topics(cluster, 1)?;
    cluster.create(topic, &[&[1], &[2], &[1], &[2]], "")?;
    cluster.reassign(topic, &[&[1], &[2], &[1, 2, 3], &[2, 3, 1]])?;
    let before = write(cluster, topic)?;
    consume(cluster, "classic", topic, before)?;
    cluster.driver.start_load(topic, RATE / 10)?;
    for (id, kind) in [(2, Kind::Java), (1, Kind::Alluvium)] {
        cluster.node(id).stop()?;
        cluster.node(id).kind = kind;
        cluster.start(&[id])?;
        cluster.elect_preferred(topic)?;
        cluster.driver.await_progress(topic)?;
    }
    let total = cluster.driver.verify_load(topic)?;
    cluster.compare_replicas(topic)?;
    // The new Java broker takes over the coordinators, with the committed offsets.
    await_internal_topics(cluster, 2)?;
    consume(cluster, "classic", topic, total - before)
}
