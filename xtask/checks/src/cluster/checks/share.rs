//! Java's share consumer reports that Alluvium cannot serve it.

use anyhow::{Result, ensure};
use xtask_rig::cluster::Cluster;

use super::Check;

pub(super) const MIXED: &[Check] =
    &[("a share consumer fails on a partition that Alluvium leads", |it| fails(it, "code 35"))];

pub(super) const NATIVE: &[Check] =
    &[("a share consumer fails without a Java broker", |it| fails(it, "UnsupportedVersion"))];

fn fails(cluster: &mut Cluster, reason: &str) -> Result<()> {
    cluster.create("shared", &[&[2]], "")?;
    let found = cluster.driver.run("share shared")?;
    ensure!(found.contains(reason), "the consumer got {found}");
    Ok(())
}
