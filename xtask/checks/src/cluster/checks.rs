//! Selects the checks and runs them on four shared clusters.

mod admin;
mod availability;
mod clients;
mod configs;
mod coordinators;
mod eligible;
mod metadata_copy;
mod movement;
mod quorum;
mod refusals;
mod responses;
mod secured;
mod sequence;
mod share;
mod throttles;
mod wire;

use std::thread;

use anyhow::{Result, ensure};
use xtask::flags;
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::Tally;

use super::{CONTROLLER, Cluster, Kind, MIXED, Programs, TEST_PROPERTIES, image};
use crate::tiered::report;

/// A claim and the function that checks it.
type Check = (&'static str, fn(&mut Cluster) -> Result<()>);

/// A name for `--only` and its checks.
type Part = (&'static str, &'static [Check]);

/// The part that runs the client suite before its checks.
const CLIENTS: &str = "clients";

/// The part that runs a seeded sequence of operations after its checks.
const METADATA: &str = "metadata";

/// The part that runs seeded comparisons before and after its checks, on its own cluster.
const SECURED: &str = "secured";

/// The part that runs only if `--only` names it.
const LONG_THROTTLES: &str = "long-throttles";

/// The parts that run with a Java broker. `disks` is last because it replaces that broker.
const MIXED_PARTS: &[Part] = &[
    ("replication", movement::REPLICATION),
    ("coordinators", coordinators::ON_JAVA),
    ("admin", admin::CHECKS),
    ("configs", configs::CHANGES),
    ("describe", configs::DESCRIPTIONS),
    ("availability", availability::CHECKS),
    ("responses", responses::CHECKS),
    ("wire", wire::CHECKS),
    ("throttles", throttles::SHORT),
    (LONG_THROTTLES, throttles::LONG),
    (CLIENTS, &[("the client suite's topics have byte-identical replicas", clients::compare)]),
    ("share", share::MIXED),
    ("disks", movement::DISKS),
];

/// The parts that run on three Alluvium brokers. `refusals` leaves the cluster unusable.
const NATIVE_PARTS: &[Part] = &[
    ("native", coordinators::NATIVE),
    ("native-share", share::NATIVE),
    (METADATA, eligible::CHECKS),
    ("refusals", refusals::CHECKS),
];

/// The part whose cluster has three controllers.
const QUORUM: &str = "quorum";
const QUORUM_PARTS: &[Part] = &[(QUORUM, quorum::CHECKS)];

const SECURED_PARTS: &[Part] = &[(SECURED, secured::CHECKS)];

/// Three partitions with replication factor 3, each led by another broker.
const SPREAD: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];

/// [`SPREAD`] with every leadership passed to the next broker.
const ROTATED: &[&[i32]] = &[&[2, 3, 1], &[3, 1, 2], &[1, 2, 3]];

/// The load in records per second and partition.
const RATE: u32 = 500;

/// Runs the parts listed in `only`, or the default ones, and prints `N passed, M failed`.
pub(crate) fn run(flags: &flags::Cluster) -> Result<()> {
    let (only, seed) = (flags.only.as_deref(), flags.seed.unwrap_or(1));
    let known: Vec<_> = [MIXED_PARTS, NATIVE_PARTS, SECURED_PARTS, QUORUM_PARTS]
        .concat()
        .iter()
        .map(|it| it.0)
        .collect();
    let defaults = || known.iter().copied().filter(|it| *it != LONG_THROTTLES).collect();
    let selected: Vec<_> = only.map_or_else(defaults, |it| it.split(',').map(str::trim).collect());
    for name in &selected {
        ensure!(known.contains(name), "unknown part `{name}`; the parts are {}", known.join(", "));
    }
    let mut programs = Programs::ready(flags.broker.as_deref())?;
    programs.servers = flags.oldest.then(Kafka::oldest).transpose()?;
    let run_cluster = |name, brokers: [Kind; 3], controller: &str, parts: &[Part]| {
        let mut tally = Tally::default();
        let parts: Vec<_> = parts.iter().filter(|it| selected.contains(&it.0)).collect();
        if !parts.is_empty() {
            let finished = define(&programs, name, &brokers, controller).and_then(|mut cluster| {
                parts.iter().try_for_each(|part| run_part(&mut cluster, part, seed, &mut tally))
            });
            tally.check(&format!("the {name} cluster is available for every check"), finished);
        }
        tally
    };
    // The clusters run concurrently, because much of their time is spent waiting for timeouts.
    thread::scope(|scope| {
        let native = scope.spawn(|| {
            run_cluster(
                "native",
                [Kind::Alluvium; 3],
                refusals::CONTROLLER_PROPERTIES,
                NATIVE_PARTS,
            )
            .merge(&run_cluster(QUORUM, MIXED, "", QUORUM_PARTS))
        });
        let secured = scope.spawn(|| run_cluster(SECURED, MIXED, "", SECURED_PARTS));
        let mixed = run_cluster("mixed", MIXED, availability::CONTROLLER_PROPERTIES, MIXED_PARTS);
        let others = [native, secured].map(|it| it.join().expect("no check panics"));
        others.iter().fold(mixed, Tally::merge).finish()
    })
}

fn define(programs: &Programs, name: &str, brokers: &[Kind], controller: &str) -> Result<Cluster> {
    // Additional brokers share a rack. Kafka places replicas on a rack whose brokers are all down.
    let properties = format!("{TEST_PROPERTIES}{}", responses::rack_properties(1));
    let mut cluster =
        Cluster::new(programs, name, if name == QUORUM { 3 } else { 1 }, brokers, &properties)?;
    cluster.is_dynamic = true;
    // A controller drops heartbeats that have been queued for longer than its own interval.
    for (_, node) in cluster.nodes.range_mut(CONTROLLER..) {
        node.properties = format!("broker.heartbeat.interval.ms=2000\n{controller}");
    }
    for node in cluster.nodes.values_mut().filter(|it| it.kind != Kind::Controller) {
        node.properties = responses::rack_properties(node.id) + coordinators::PROPERTIES;
    }
    println!("starting {brokers:?} in {}", cluster.dir.display());
    Ok(cluster)
}

fn run_part(
    cluster: &mut Cluster,
    (part, checks): &Part,
    seed: u64,
    tally: &mut Tally,
) -> Result<()> {
    if *part == CLIENTS {
        restore(cluster)?;
        clients::run(cluster, tally)?;
    }
    if *part == SECURED {
        secured::start(cluster)?;
    }
    let mut run_check = |claim: &str, check: &dyn Fn(&mut Cluster) -> Result<()>| {
        restore(cluster)?;
        report(tally, part, claim, || {
            let result = check(cluster);
            check_processes(cluster).and(result).and_then(|()| image::compare(cluster).map(drop))
        });
        Ok(())
    };
    if *part == SECURED {
        let claim = format!("every API is authorized as on Kafka, with the ACLs of seed {seed}");
        run_check(&claim, &|cluster| secured::compare_apis(cluster, seed))?;
    }
    checks.iter().try_for_each(|(claim, check)| run_check(claim, check))?;
    if *part == SECURED {
        let claim = "Alluvium as the group coordinator authorizes and hides as Kafka does";
        return run_check(claim, &|cluster| secured::compare_coordinators(cluster, seed));
    }
    if *part == METADATA {
        let claim = format!("the image equals Kafka's after every operation of seed {seed}");
        return run_check(&claim, &|cluster| sequence::run(cluster, seed));
    }
    Ok(())
}

/// Closes the previous check's clients, removes its additional brokers and starts the other nodes.
fn restore(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.retain(|id, _| matches!(*id, 1..=3 | CONTROLLER..));
    for node in cluster.nodes.values_mut().filter(|it| !it.is_up()) {
        node.kill()?;
    }
    cluster.reset_clients()?;
    cluster.start_all()
}

/// Fails if a node has panicked or exited unexpectedly.
fn check_processes(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.values_mut().filter(|it| it.is_up()).try_for_each(|node| {
        node.check_alive()?;
        ensure!(!node.output().contains("panicked at"), "a panic is in {}", node.log.display());
        Ok(())
    })
}

/// Adds records to every partition, verifies the topic and returns its record count.
fn write(cluster: &mut Cluster, topic: &str) -> Result<i64> {
    cluster.driver.start_load(topic, RATE)?;
    // A new load sends its first record alone.
    (0..2).try_for_each(|_| cluster.driver.await_progress(topic))?;
    cluster.driver.verify_load(topic)
}

/// One record for partition 0, sent to a chosen broker without retries.
#[derive(Clone, Copy)]
struct Probe<'a> {
    broker: i32,
    topic: &'a str,
    acks: i16,
    bytes: usize,
}

impl<'a> Probe<'a> {
    const fn new(broker: i32, topic: &'a str) -> Self {
        Self { broker, topic, acks: -1, bytes: 2_000 }
    }

    /// Sends the record and checks the name of the response's error code.
    fn expect(self, cluster: &mut Cluster, expected: &str) -> Result<()> {
        let Self { broker, topic, acks, bytes } = self;
        let port = cluster.node(broker).port.number();
        let found = cluster.driver.run(&format!("produce {port} {topic} {acks} {bytes}"))?;
        ensure!(found == expected, "broker {broker} answered {found} instead of {expected}");
        Ok(())
    }

    /// Repeats the record until the response has the expected error code.
    fn until(self, cluster: &mut Cluster, expected: &str) -> Result<()> {
        super::eventually(&format!("a write to {}", self.topic), || self.expect(cluster, expected))
    }
}
