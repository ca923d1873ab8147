//! Runs the suite of `cargo xtask clients` at replication factor 3, with transactions.

use std::time::Instant;

use anyhow::{Result, ensure};
use xtask_rig::cluster::Cluster;
use xtask_rig::tally::Tally;

use super::coordinators::await_internal_topics;
use crate::clients::{Target, run_suite};

const PREFIX: &str = "suite-";

/// Bootstraps from an Alluvium broker. The controller spreads the leaders over all three.
pub(super) fn run(cluster: &mut Cluster, tally: &mut Tally) -> Result<()> {
    await_internal_topics(cluster, 1)?;
    let (bootstrap, start) = (&cluster.node(2).port.to_string(), Instant::now());
    let target =
        Target { bootstrap, prefix: PREFIX, replication_factor: 3, transactions: true, env: &[] };
    let before = tally.passed();
    run_suite(&cluster.programs.kafka, target, tally)?;
    let (seconds, passed) = (start.elapsed().as_secs_f64(), tally.passed() - before);
    println!("   {seconds:>5.1} s  clients: {passed} cases passed");
    Ok(())
}

/// Compares the replicas of the codec matrix, which has every client's batches in every codec.
pub(super) fn compare(cluster: &mut Cluster) -> Result<()> {
    let mut names = cluster.topics(2)?;
    names.retain(|it| it.starts_with(PREFIX) && it.contains("by-"));
    ensure!(!names.is_empty(), "the codec matrix left no topics");
    names.iter().try_for_each(|it| cluster.compare_replicas(it))
}
