//! Changes of `min.insync.replicas` during an outage. The controller then clears the eligible
//! leader replicas (ELR), which increments the partition epoch without a `PartitionChangeRecord`.

use anyhow::{Context, Result, ensure};
use xtask_rig::cluster::{CONTROLLER, Cluster};

use super::{Check, write};
use crate::cluster::controller::set_min_isr;
use crate::cluster::image;

pub(super) const CHECKS: &[Check] = &[
    ("followers rejoin after a topic's min.insync.replicas was lowered", topic_config),
    ("followers rejoin after the cluster's min.insync.replicas was lowered", cluster_default),
];

fn topic_config(cluster: &mut Cluster) -> Result<()> {
    lower_during_outage(cluster, "lowered", Some("lowered"))
}

fn cluster_default(cluster: &mut Cluster) -> Result<()> {
    let result = lower_during_outage(cluster, "lowered-default", None);
    result.and(set_min_isr(cluster, CONTROLLER, None, 1))
}

fn lower_during_outage(cluster: &mut Cluster, topic: &str, scope: Option<&str>) -> Result<()> {
    cluster.create(topic, &[&[1, 2, 3]], "")?;
    set_min_isr(cluster, CONTROLLER, scope, 2)?;
    write(cluster, topic)?;
    [2, 3].iter().try_for_each(|id| cluster.node(*id).stop())?;
    expect_elr(cluster, topic, &[3])?;
    set_min_isr(cluster, CONTROLLER, scope, 1)?;
    expect_elr(cluster, topic, &[])?;
    write(cluster, topic)?;
    cluster.start(&[2, 3])?;
    cluster.await_in_sync(topic)?;
    set_min_isr(cluster, CONTROLLER, scope, 2)?;
    write(cluster, topic)?;
    cluster.compare_replicas(topic)
}

fn expect_elr(cluster: &Cluster, topic: &str, expected: &[i32]) -> Result<()> {
    let image = image::read(cluster)?;
    let found = image.topic(topic).and_then(|it| it.partition(0)).context("no such partition")?;
    ensure!(found.isr == [1] && found.elr == expected, "expected the ELR {expected:?}: {found:?}");
    Ok(())
}
