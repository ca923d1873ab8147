//! `drills`: loses data in four ways, and follows the runbooks of `docs/guides/backup.md`.

mod lost_disk;
mod site;
pub(crate) mod startup;
mod transfers;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::cluster::Kind::{self, Alluvium, Java};
use xtask_rig::cluster::Programs;
use xtask_rig::tally::Tally;

use self::site::Site;
use crate::tiered::report;

/// The broker that has the unreplicated partitions.
const BROKER: i32 = 1;

/// A name for `--only`, and the drill. `started` means that the nodes ran once on their new disks.
type Drill = (&'static str, fn(&mut Site) -> Result<()>);

const LOST_DISK: &[Drill] = &[
    ("lost-disk/empty", |site| lost_disk::while_others_run(site, Destination::Empty)),
    ("lost-disk/started", |site| lost_disk::while_others_run(site, Destination::Started)),
];
const OUTAGE: &[Drill] = &[("outage", lost_disk::after_an_outage)];
const AS_IT_WAS: &[Drill] = &[
    ("as-it-was/empty", |site| same_cluster(site, Destination::Empty)),
    ("as-it-was/started", |site| same_cluster(site, Destination::Started)),
];
// The other runbooks begin with a running broker.
const DELETED_TOPIC: &[Drill] = &[("deleted-topic", deleted_topics)];
const NEW_CLUSTER: &[Drill] = &[("new-cluster", new_cluster)];
const NEW_CLUSTER_OF_THREE: &[Drill] = &[("new-cluster-of-three", new_cluster_of_three)];
const ERASURE: &[Drill] = &[("erasure", erased_user)];

const ON_THREE: &[&[Drill]] = &[OUTAGE, LOST_DISK, DELETED_TOPIC, NEW_CLUSTER_OF_THREE];
const ON_ONE: &[&[Drill]] = &[AS_IT_WAS, NEW_CLUSTER, ERASURE];

/// A name for `--only`, the number of separate controllers, the brokers, and their drills in order.
type Plan = (&'static str, usize, &'static [Kind], &'static [&'static [Drill]]);

/// The slowest site is first.
const SITES: [Plan; 6] = [
    ("java", 1, &[Java; 3], ON_THREE),
    // Transactions need a Java coordinator.
    ("member", 1, &[Alluvium, Alluvium, Java], ON_THREE),
    ("standalone", 0, &[Alluvium], &[LOST_DISK, DELETED_TOPIC, AS_IT_WAS, NEW_CLUSTER, ERASURE]),
    ("java", 1, &[Java], ON_ONE),
    ("member", 1, &[Alluvium], ON_ONE),
    ("combined", 0, &[Java], &[AS_IT_WAS]),
];

/// A site spends much of its time waiting for sessions to expire.
const CONCURRENT_SITES: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Destination {
    Empty,
    Started,
}

/// Runs the drills that `only` selects, or all, and prints `N passed, M failed`.
pub(crate) fn run(only: Option<&str>) -> Result<()> {
    let names = |only| SITES.iter().flat_map(move |it| select(it, only)).map(|it| it.0);
    for part in only.iter().flat_map(|it| it.split(',')) {
        let known = names(None).collect::<Vec<_>>().join(", ");
        ensure!(names(Some(part)).count() > 0, "unknown drill `{part}`; the drills are {known}");
    }
    workspace::build_executable("alluvium")?;
    let programs = Programs::ready(None)?;
    let plugin = crate::tiered::interop::plugin(&programs.kafka)?;
    let next = AtomicUsize::new(0);
    let work = || {
        let mut tally = Tally::default();
        while let Some(plan) = SITES.get(next.fetch_add(1, Ordering::Relaxed)) {
            // A drill continues with the cluster that the one before has restored. After a failure,
            // that cluster's files stay, and the next drill starts another.
            let mut restored = None;
            for (name, (_, drill)) in select(plan, only) {
                let start = || Site::start(&programs, &plugin, &name, plan.1, plan.2);
                report(&mut tally, "drill", &name, || {
                    let mut site = restored.take().map_or_else(start, Ok)?;
                    drill(&mut site)
                        .with_context(|| format!("in {}", site.cluster.dir.display()))?;
                    restored = Some(site);
                    Ok(())
                });
            }
        }
        tally
    };
    thread::scope(|scope| {
        let workers = [(); CONCURRENT_SITES].map(|()| scope.spawn(work));
        let tallies = workers.map(|it| it.join().expect("no drill panics"));
        tallies.iter().fold(Tally::default(), Tally::merge).finish()
    })
}

/// Returns a site's drills whose full names contain an entry of `only` as whole components.
fn select(plan: &Plan, only: Option<&str>) -> Vec<(String, Drill)> {
    let all = plan.3.concat().into_iter().map(|it| (format!("{}/{}", plan.0, it.0), it));
    let has = |name: &str, part: &str| format!("/{name}/").contains(&format!("/{part}/"));
    all.filter(|it| only.is_none_or(|list| list.split(',').any(|part| has(&it.0, part)))).collect()
}

fn deleted_topics(site: &mut Site) -> Result<()> {
    site.back_up_under_load(&[BROKER])?;
    for topic in site::DELETED.split(',') {
        site.cluster.driver.run(&format!("delete {topic}"))?;
    }
    site.await_deletion()?;
    // A scheduled backup runs before the operator notices.
    site.follow("Back up", &[BROKER])?;
    site.follow("A deleted topic", &site.brokers())?;
    site.check()?;
    site.cluster.compare_replicas("replicated")
}

fn same_cluster(site: &mut Site, destination: Destination) -> Result<()> {
    let mut all = site.nodes();
    site.back_up_under_load(&all)?;
    all.iter().try_for_each(|id| site.destroy(*id))?;
    if destination == Destination::Started {
        site.start_once(&all)?;
    }
    all.reverse();
    site.follow("As it was", &all)?;
    site.check()
}

fn new_cluster(site: &mut Site) -> Result<()> {
    site.back_up_under_load(&[BROKER])?;
    site.replace_cluster()?;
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
    // Alluvium moves these partitions to a Java broker.
    let java = if site.cluster.node(2).kind == Java { 2 } else { 3 };
    site.cluster.reassign("__consumer_offsets", &[&[java], &[3], &[java]])?;
    transfers::during(site, |site| site.back_up_under_load(&BROKERS))?;
    site.replace_cluster()?;
    site.follow("Into a new cluster", &BROKERS)?;
    site.check()?;
    ensure!(transfers::check(site)? > 0, "no transfer was restored");
    site.cluster.compare_replicas("replicated")
}

fn erased_user(site: &mut Site) -> Result<()> {
    // A new cluster needs a new bucket.
    if site.bucket(BROKER).exists() {
        fs::remove_dir_all(site.bucket(BROKER))?;
    }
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
