//! `drills`: loses Kafka's data in four ways, and follows the runbooks of `docs/guides/backup.md`.

mod site;
pub(crate) mod startup;
mod transfers;

use std::{fs, thread};

use anyhow::{Result, ensure};
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Programs};
use xtask_rig::tally::Tally;

use self::site::Site;
use crate::tiered::report;

/// The broker that has the unreplicated partitions.
const BROKER: i32 = 1;

type Drill = (&'static str, fn(&mut Site) -> Result<()>);

/// The number of brokers, and the drills that run on them in order.
const SITES: [(usize, &[Drill]); 2] = [
    (
        3,
        &[
            ("a lost disk", lost_disk),
            ("deleted topics", deleted_topics),
            ("a new cluster of three", new_cluster_of_three),
        ],
    ),
    (
        1,
        &[
            ("a lost cluster, as it was", same_cluster),
            ("a new cluster", new_cluster),
            ("one user's records", erased_user),
        ],
    ),
];

/// Runs the drills and prints `N passed, M failed`.
pub(crate) fn run() -> Result<()> {
    let alluvium = workspace::build_executable("alluvium")?;
    // No Alluvium broker takes part.
    let programs = Programs::ready(Some(&alluvium))?;
    let plugin = crate::tiered::interop::plugin(&programs.kafka)?;
    let on_site = |(brokers, drills): (usize, &[Drill])| {
        let mut tally = Tally::default();
        match Site::start(&programs, &plugin, brokers) {
            // Each drill needs the cluster that the one before has restored.
            Ok(mut site) => {
                for (name, drill) in drills {
                    let is_intact = tally.passed() == tally.checks();
                    report(&mut tally, "drill", name, || {
                        ensure!(is_intact, "an earlier drill failed");
                        drill(&mut site)
                    });
                }
            }
            Err(error) => tally.check("the cluster starts", Err(error)),
        }
        tally
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| on_site(SITES[0]));
        on_site(SITES[1]).merge(&other.join().expect("no drill panics")).finish()
    })
}

fn lost_disk(site: &mut Site) -> Result<()> {
    site.back_up_under_load(&[BROKER])?;
    site.destroy(BROKER)?;
    site.follow("A lost disk", &[BROKER])?;
    site.check()?;
    site.cluster.compare_replicas("replicated")
}

fn deleted_topics(site: &mut Site) -> Result<()> {
    site.back_up_under_load(&[BROKER])?;
    for topic in site::DELETED.split(',') {
        site.cluster.driver.run(&format!("delete {topic}"))?;
    }
    site.await_deletion()?;
    // A scheduled backup runs before the operator notices.
    site.follow("Back up", &[BROKER])?;
    site.follow("A deleted topic", &[1, 2, 3])?;
    site.check()?;
    site.cluster.compare_replicas("replicated")
}

fn same_cluster(site: &mut Site) -> Result<()> {
    site.back_up_under_load(&[BROKER, CONTROLLER])?;
    [BROKER, CONTROLLER].into_iter().try_for_each(|id| site.destroy(id))?;
    site.follow("As it was", &[CONTROLLER, BROKER])?;
    site.check()
}

fn new_cluster(site: &mut Site) -> Result<()> {
    site.back_up_under_load(&[BROKER])?;
    [BROKER, CONTROLLER].into_iter().try_for_each(|id| site.destroy(id))?;
    site.cluster.start(&[CONTROLLER, BROKER])?;
    let commands = site.follow("Into a new cluster", &[BROKER])?;
    ensure!(commands <= 6, "the runbook has {commands} commands");
    site.check()
}

/// No backup has all partitions, and the first has stale copies of those that moved.
fn new_cluster_of_three(site: &mut Site) -> Result<()> {
    const BROKERS: [i32; 3] = [1, 2, 3];
    // The transfers are dated 1970, so only this default keeps them.
    site.cluster.driver.run("configure * log.retention.ms=-1")?;
    for topic in transfers::TOPICS {
        site.cluster.create(topic, &[&[2]], "max.message.bytes=3000")?;
    }
    site.cluster.reassign("epochs", &[&[BROKER]])?;
    site.follow("Back up", &BROKERS)?;
    site.cluster.reassign("epochs", &[&[3]])?;
    site.cluster.reassign("__consumer_offsets", &[&[2], &[3], &[2]])?;
    transfers::during(site, |site| site.back_up_under_load(&BROKERS))?;
    let all = [CONTROLLER, 1, 2, 3];
    all.into_iter().try_for_each(|id| site.destroy(id))?;
    site.cluster.start(&all)?;
    site.follow("Into a new cluster", &BROKERS)?;
    site.check()?;
    ensure!(transfers::check(site)? > 0, "no transfer was restored");
    site.cluster.compare_replicas("replicated")
}

fn erased_user(site: &mut Site) -> Result<()> {
    // A new cluster needs a new bucket.
    fs::remove_dir_all(site.bucket(BROKER))?;
    site.back_up_under_load(&[BROKER])?;
    site.load.run(&["forget", "epochs", site::USER])?;
    site.follow("Erasing one user's records", &[BROKER])?;
    let mut dirs = workspace::entries(&site.bucket(BROKER))?;
    for log_dir in &site.cluster.node(BROKER).log_dirs {
        dirs.extend(workspace::entries(log_dir)?);
    }
    dirs.retain(|dir| workspace::name(dir).starts_with("epochs-"));
    let mut grep = workspace::command("grep");
    let found = grep.args(["-rlF", site::USER]).args(&dirs).output()?;
    ensure!(found.status.code() == Some(1), "the user is still in {found:?}");
    site.check()
}
