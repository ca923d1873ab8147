//! A cluster member's copy of the metadata log, which gives the tools its topic configs.

use std::path::Path;

use alluvium_log_manager::node::Node;
use alluvium_segment::files::{CLUSTER_MARKER, METADATA_LOG};
use anyhow::{Result, ensure};
use fs_err as fs;
use xtask_rig::cluster::{Cluster, Kind, Programs};
use xtask_rig::kafka::{Client, Seen};
use xtask_rig::wait::eventually;

use super::edit;
use crate::compat::cli;
use crate::compat::format3::copy_out;
use crate::compat::store_workload::with_extension;
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::NOW;
use crate::conformance::Alluvium;

const MEMBER: &str = "member";
const BROKER: i32 = 1;
/// Each topic, and its config key and value. The name says which file of the copy creates it.
const TOPICS: [[&str; 3]; 2] =
    [["in-snapshot", "retention.ms", "-1"], ["in-segment", "cleanup.policy", "compact"]];
/// The number of metadata bytes after which the controller writes a snapshot.
const SNAPSHOT_BYTES: usize = 16_384;

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    tally.check("member, verify", cli::verify(alluvium, &work.join(MEMBER)));
    tally.check("member, topic configs", check_configs(&work.join(MEMBER), true));
    let without_log = |dir: &Path| Ok(fs::remove_dir_all(dir.join(METADATA_LOG))?);
    tally.check("member, without the copy", check_unknown(work, without_log));
    let stale = |dir: &Path| edit(&dir.join(CLUSTER_MARKER), "metadata.copy.offset", None);
    tally.check("member, stale copy", check_unknown(work, stale));
}

/// Checks that the topic configs are unknown after a change to the directory.
fn check_unknown(work: &Path, change: fn(&Path) -> Result<()>) -> Result<()> {
    let copy = copy_out(work, MEMBER)?;
    change(&copy)?;
    check_configs(&copy, false)
}

fn check_configs(dir: &Path, is_known: bool) -> Result<()> {
    let node = Node::options().open(dir)?;
    for [topic, key, value] in TOPICS {
        let config = node.config(&node.partition(&dir.join(format!("{topic}-0")))?);
        let found = config.config().value(key).filter(|_| config.unknown().is_none());
        let expected = is_known.then_some(value);
        ensure!(found.as_deref() == expected, "{topic} has {key}={found:?}, expected {expected:?}");
    }
    Ok(())
}

/// Runs the broker under Kafka's controller, and shuts it down.
pub(super) fn write(work: &Path, broker: &Path) -> Result<()> {
    let (programs, dir) = (Programs::ready(Some(broker))?, work.join(MEMBER));
    let properties = format!("metadata.log.max.record.bytes.between.snapshots={SNAPSHOT_BYTES}");
    let mut cluster = Cluster::new(&programs, "compat", 1, &[Kind::Alluvium], &properties)?;
    cluster.node(BROKER).log_dirs = vec![dir.clone()];
    cluster.start_all()?;
    let snapshots = || with_extension(&dir.join(METADATA_LOG), "checkpoint");

    create(&mut cluster, TOPICS[0])?;
    let (old, topic) = (snapshots()?, TOPICS[0][0]);
    // The leading zeros make the controller write a snapshot.
    cluster.driver.run(&format!("configure {topic} delete.retention.ms={:0SNAPSHOT_BYTES$}", 1))?;
    let new = eventually("a newer snapshot", || {
        let new = snapshots()?;
        ensure!(new.len() == 1 && new != old, "the copy has {new:?}");
        Ok(new)
    })?;
    create(&mut cluster, TOPICS[1])?;
    cluster.node(BROKER).stop()?;
    ensure!(snapshots()? == new, "a later snapshot has replaced {new:?}");
    Ok(())
}

/// Creates a topic with five records.
fn create(cluster: &mut Cluster, [topic, key, value]: [&str; 3]) -> Result<()> {
    cluster.create(topic, &[&[BROKER]], &format!("{key}={value}"))?;
    let mut client = Client::start(&cluster.programs.kafka, &cluster.bootstrap())?;
    client.run(&["open", "producer"])?;
    let records: Vec<Seen> = (0..5).map(|number| Seen::sample(number, NOW)).collect();
    client.send("producer", topic, &records).map(drop)
}
