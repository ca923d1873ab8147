//! Hands one broker's metadata log back and forth between Alluvium and Kafka.

use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{MetadataLog, Node, ServerProperties};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::cluster::{Cluster, Kind};
use xtask_rig::wait::eventually;

use super::write;
use crate::cluster::image;

const BROKER: i32 = 3;
const TOPIC: &str = "copied";

pub(super) fn hand_over(cluster: &mut Cluster) -> Result<()> {
    cluster.create(TOPIC, &[&[BROKER]], "")?;
    write(cluster, TOPIC)?;
    let (old, link) = (only_segment(cluster)?, cluster.dir.join("replaced-segment"));
    fs::hard_link(&old, &link)?;
    // These records make the controller write a snapshot.
    for filler in 0..4 {
        cluster.driver.run(&format!("configure {TOPIC} delete.retention.ms={filler:04000}"))?;
    }
    eventually("a newer snapshot", || {
        ensure!(only_segment(cluster)? != old, "the copy still has {}", old.display());
        Ok(())
    })?;
    cluster.node(BROKER).kill()?;
    // A kill can come before the deletion of the segment that the new one overlaps.
    fs::hard_link(&link, &old)?;
    run_as(cluster, Kind::Java)?;
    run_as(cluster, Kind::Alluvium)?;
    let line = format!("\nmetadata.log.dir={}/metadata-{BROKER}", cluster.dir.display());
    cluster.node(BROKER).properties += &line;
    run_as(cluster, Kind::Alluvium)?;
    run_as(cluster, Kind::Java)
}

/// Runs the broker, and checks its records, its metadata log, and the tools on its disk.
fn run_as(cluster: &mut Cluster, kind: Kind) -> Result<()> {
    cluster.node(BROKER).kind = kind;
    cluster.start(&[BROKER])?;
    cluster.await_in_sync(TOPIC)?;
    write(cluster, TOPIC)?;
    await_current(cluster)?;
    cluster.node(BROKER).stop()?;
    if kind == Kind::Java {
        return Ok(());
    }
    let (segment, alluvium) = (only_segment(cluster)?, workspace::build_executable("alluvium")?);
    workspace::output(workspace::command(&alluvium).arg("verify").args(segment.parent()))?;
    let mut doctor = workspace::command(alluvium);
    doctor.args(["doctor", "--json", "--config"]).arg(config(cluster));
    let report = String::from_utf8(doctor.arg(data(cluster)).output()?.stdout)?;
    let verdicts = [r#""will_start":true"#, r#""serves_all":true"#];
    ensure!(verdicts.iter().all(|it| report.contains(it)), "doctor reports {report}");
    Ok(())
}

fn await_current(cluster: &Cluster) -> Result<()> {
    eventually("the controller's image in the copy", || {
        let is_same = *intact_log(&node(cluster)?)?.image() == image::read(cluster)?;
        ensure!(is_same, "the images differ");
        Ok(())
    })
}

fn only_segment(cluster: &Cluster) -> Result<PathBuf> {
    eventually("a copy with one segment", || {
        let mut segments = workspace::segments(intact_log(&node(cluster)?)?.path())?;
        ensure!(segments.len() == 1, "it has {segments:?}");
        Ok(segments.remove(0))
    })
}

fn intact_log(node: &Node) -> Result<&MetadataLog> {
    let log = node.metadata_log().context("the node has no current metadata log")?;
    ensure!(log.problems().is_empty(), "the copy has {:?}", log.problems());
    Ok(log)
}

fn node(cluster: &Cluster) -> Result<Node> {
    let server = ServerProperties::read(&config(cluster))?;
    Ok(Node::options().server_properties(server).open(data(cluster))?)
}

fn config(cluster: &Cluster) -> PathBuf {
    cluster.nodes[&BROKER].log.with_extension("properties")
}

fn data(cluster: &Cluster) -> &Path {
    &cluster.nodes[&BROKER].log_dirs[0]
}
