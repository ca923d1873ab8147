//! Restarts of a dynamic quorum of three controllers.

use anyhow::Result;
use xtask_rig::cluster::{CONTROLLER, Cluster};

use super::{Check, RATE, SPREAD, check_processes};

pub(super) const CHECKS: &[Check] =
    &[("the brokers outlast restarts of each controller, and of all at once", restarts)];

fn restarts(cluster: &mut Cluster) -> Result<()> {
    let (topic, all) = ("restarts", [CONTROLLER, CONTROLLER + 1, CONTROLLER + 2]);
    cluster.create(topic, SPREAD, "")?;
    cluster.driver.run(&format!("expect-stalls {topic}"))?;
    cluster.driver.start_load(topic, RATE)?;
    for (round, ids) in all.chunks(1).chain([&all[..]]).enumerate() {
        ids.iter().try_for_each(|id| cluster.node(*id).kill())?;
        cluster.start(ids)?;
        check_processes(cluster)?;
        cluster.create(&format!("round-{round}"), SPREAD, "")?;
        cluster.driver.await_progress(topic)?;
    }
    cluster.driver.verify_load(topic)?;
    cluster.compare_replicas(topic)
}
