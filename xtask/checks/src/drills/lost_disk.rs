//! The drills of the runbook for a lost disk, whose steps depend on the cluster's state.

use anyhow::{Context, Result, ensure};

use super::site::Site;
use super::{BROKER, Destination};

const TOPIC: &str = "outage";

pub(super) fn while_others_run(site: &mut Site, destination: Destination) -> Result<()> {
    site.back_up_under_load(&[BROKER])?;
    if site.brokers().len() > 1 {
        // The backup has these keys, and no tombstone remains to delete them again. This precedes
        // the loss, because a member holds its tombstones while a replica is outside the ISR.
        site.load.run(&["purge"])?;
    }
    site.destroy(BROKER)?;
    if destination == Destination::Started {
        site.start_once(&[BROKER])?;
    }
    if site.brokers().len() > 1 {
        site.cluster.await_partitions("epochs", "the fencing", |it| it.leader < 0)?;
    }
    site.follow("Restore the rest", &[BROKER])?;
    site.check()?;
    site.cluster.compare_replicas("replicated")
}

/// Stops all brokers after a backup and more writes, and loses each one's disks in turn.
pub(super) fn after_an_outage(site: &mut Site) -> Result<()> {
    // Each survivor precedes the other in some partition's replicas.
    site.cluster.create(TOPIC, &[&[1, 2, 3], &[3, 2, 1]], "min.insync.replicas=1")?;
    for (lost, shorter, longer) in [(1, 2, 3), (2, 3, 1), (3, 1, 2)] {
        write(site)?;
        if lost == BROKER {
            site.back_up_under_load(&[lost])?;
        } else {
            site.follow("Back up", &[lost])?;
        }
        write(site)?;
        site.cluster.node(shorter).stop()?;
        let acknowledged = write(site)?;
        site.cluster.node(longer).stop()?;
        site.destroy(lost)?;

        site.cluster.start(&[shorter, longer])?;
        site.cluster.await_partitions(TOPIC, "the fencing", |it| it.leader < 0)?;
        elect(site, [shorter, longer]).with_context(|| format!("without broker {lost}"))?;
        site.follow("Restore the rest", &[lost])?;
        let served = site.cluster.driver.run(&format!("verify {TOPIC}"))?;
        ensure!(served == acknowledged, "{served} of {acknowledged} records are served");
        site.cluster.compare_replicas(TOPIC)?;
        if lost == BROKER {
            site.check()?;
        }
    }
    site.cluster.reset_clients()?;
    site.cluster.driver.run(&format!("delete {TOPIC}")).map(drop)
}

/// Writes to every partition, and returns the number of acknowledged records.
fn write(site: &mut Site) -> Result<String> {
    site.cluster.driver.run(&format!("load {TOPIC} 200"))?;
    site.cluster.driver.run(&format!("progress {TOPIC}"))?;
    site.cluster.driver.run(&format!("verify {TOPIC}"))
}

/// Elects the better of two survivors by the guide's steps.
fn elect(site: &mut Site, survivors: [i32; 2]) -> Result<()> {
    let listed = site.ask("Find the partitions without a leader", survivors[0])?;
    ensure!(listed.contains(TOPIC), "the list lacks {TOPIC}: {listed}");
    let mut ranks = Vec::new();
    for id in survivors {
        let dir = site.cluster.node(id).partition_dir(TOPIC, 0).context("no replica")?;
        site.variables.insert("PARTITION", dir.display().to_string());
        let epochs = site.ask("Compare the survivors", id)?;
        let row = epochs.lines().last().unwrap_or_default().split_whitespace();
        let row: Vec<i64> = row.map(str::parse).collect::<Result<_, _>>()?;
        ranks.push((row.first().copied(), row.last().copied(), id));
    }
    site.variables.remove("PARTITION");
    let worse = ranks.iter().min().context("no survivor")?.2;
    site.cluster.node(worse).stop()?;
    // The command fails for the unreplicated partitions, so the leaders show its success.
    let elected = site.ask("Elect a survivor", worse);
    site.cluster
        .await_partitions(TOPIC, "the election", |it| it.leader >= 0)
        .with_context(|| format!("after {elected:?}"))?;
    site.cluster.start(&[worse])?;
    if worse == BROKER {
        site.cluster.await_in_sync("epochs")?;
    }
    Ok(())
}
