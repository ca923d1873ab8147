//! Three Alluvium brokers compared with three Java brokers, at replication factor 3 and `acks=all`.

pub(crate) mod producer;
mod security;
mod side;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xtask::{flags, workspace};
use xtask_rig::cluster::{Kind, Programs};

use self::side::{Setup, Side};
use super::contest::{Contest, Turn};
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};

type Benches = &'static [(&'static str, RunWith<Clusters>)];

const PLAINTEXT: Benches = &[
    ("cluster-produce", |it, name| produce(it, name, 1.5)),
    ("cluster-produce-cpu", |it, name| cpu(it, name, 3.0)),
    ("cluster-memory", memory),
    ("cluster-idle-300", |it, name| idle(it, name, 300)),
    ("cluster-failover-300", |it, name| failover(it, name, 300)),
    ("cluster-idle-3000", |it, name| idle(it, name, 3_000)),
    ("cluster-failover-3000", |it, name| failover(it, name, 3_000)),
];

const SECURED: Benches = &[
    ("cluster-secured-produce", |it, name| produce(it, name, 1.5).map(with_cipher)),
    ("cluster-secured-cpu", |it, name| cpu(it, name, 2.0).map(with_cipher)),
];

const MANY_ACLS: Benches =
    &[("cluster-secured-acls", |it, name| produce(it, name, 0.95).map(with_cipher))];

/// Benchmarks that share two clusters, with the measured cluster's setup and the baseline's.
type Group = (Benches, [Setup; 2]);

/// The comparison with another build of the broker.
const REGRESSION: Group = (
    &[("cluster-baseline-produce", |it, name| produce(it, name, 0.95))],
    [setup(Kind::Alluvium, None); 2],
);

const GROUPS: [Group; 3] = [
    (PLAINTEXT, [setup(Kind::Alluvium, None), setup(Kind::Java, None)]),
    (SECURED, [setup(Kind::Alluvium, Some(5)), setup(Kind::Java, Some(5))]),
    (MANY_ACLS, [setup(Kind::Alluvium, Some(10_000)), setup(Kind::Alluvium, Some(5))]),
];

const fn setup(kind: Kind, acls: Option<usize>) -> Setup {
    Setup { kind, acls }
}

/// Runs the selected comparisons.
///
/// The client spends its time in system calls and in `ring`, which every profile optimizes.
pub(crate) fn run(flags: &flags::Cluster) -> Result<()> {
    let only = flags.only.as_deref().unwrap_or_default();
    let groups: &[Group] = if flags.baseline.is_some() { &[REGRESSION] } else { &GROUPS };
    let mut benches = groups.iter().flat_map(|it| it.0);
    ensure!(benches.any(|it| it.0.contains(only)), "no benchmark name contains `{only}`");
    let bench = if flags.smoke { Bench::smoke() } else { Bench::new(0) };
    let brokers = [flags.broker.as_deref(), flags.baseline.as_deref().or(flags.broker.as_deref())];
    let flags = flags::Bench {
        out: flags.out.clone().or_else(|| Some(workspace::scratch().join("cluster.jsonl"))),
        only: flags.only.clone(),
        smoke: flags.smoke,
        vs_kafka: false,
        vs_peers: false,
        micro: false,
        all: false,
        published: false,
        full: false,
        report: None,
        json: false,
        strict: false,
        slices: None,
    };
    let mut results = Results::create(&flags, None)?;
    measure(groups, brokers, &bench, &mut results)?;
    results.finish()
}

/// Runs the selected comparisons with Kafka, as part of a longer run.
pub(crate) fn compare(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    measure(&GROUPS, [None; 2], bench, results)
}

/// Measures each group. A side without an executable in `brokers` uses a build of the working tree.
fn measure(
    groups: &[Group],
    brokers: [Option<&Path>; 2],
    bench: &Bench,
    results: &mut Results<'_>,
) -> Result<()> {
    let ready = |broker: Option<&Path>| {
        let build = || workspace::build_with(bench.profile(), "alluvium-broker");
        let broker = broker.map_or_else(build, |it| Ok(it.to_owned()))?;
        let mut programs = Programs::ready(Some(&broker))?;
        programs.is_measured = true;
        anyhow::Ok(programs)
    };
    for &(benches, setups) in groups {
        let start = || Clusters::start(&[ready(brokers[0])?, ready(brokers[1])?], bench, setups);
        results.measure_with(start, benches)?;
    }
    Ok(())
}

/// Both clusters, indexed by [`Turn`]. One is idle while the other is measured.
struct Clusters {
    sides: [Side; 2],
    bench: Bench,
    /// Produce requests per connection and turn.
    requests: u32,
}

impl Clusters {
    fn start(programs: &[Programs; 2], bench: &Bench, setups: [Setup; 2]) -> Result<Self> {
        let mut sides = [
            Side::start("bench-measured", &programs[0], setups[0])?,
            Side::start("bench-baseline", &programs[1], setups[1])?,
        ];
        let requests = bench.size(512);
        for (side, setup) in sides.iter_mut().zip(setups) {
            // The JIT compilers of three JVMs need a long warm-up.
            let millis = if setup.kind == Kind::Java { 70_000 } else { 1_000 };
            let start = Instant::now();
            while start.elapsed() < Duration::from_millis(bench.size(millis)) {
                side.saturate(requests)?;
            }
        }
        Ok(Self { sides, bench: bench.clone(), requests })
    }

    /// Writes back dirty pages, so that earlier load does not disturb a measurement.
    fn settled(&mut self, turn: Turn) -> &mut Side {
        self.bench.settle();
        &mut self.sides[turn as usize]
    }

    fn grow(&mut self, partitions: i32) -> Result<()> {
        self.sides.iter_mut().try_for_each(|it| it.grow(self.bench.size(partitions)))
    }
}

fn with_cipher(outcome: Outcome) -> Outcome {
    outcome.count(("aes_gcm_key_bits", "key bits of AES-GCM on both sides"), security::KEY_BITS)
}

fn produce(clusters: &mut Clusters, name: &'static str, target: f64) -> Result<Outcome> {
    let requests = clusters.requests;
    Contest::rate(&clusters.bench, name, 1.0, "MiB/s").target(target).rounds(0, 5).run(|turn| {
        let (side, start) = (clusters.settled(turn), Instant::now());
        let mib = side.saturate(requests)?;
        Ok(start.elapsed().as_secs_f64() / mib)
    })
}

fn cpu(clusters: &mut Clusters, name: &'static str, target: f64) -> Result<Outcome> {
    let requests = 4 * clusters.requests;
    let mut measure = |turn| {
        let side = clusters.settled(turn);
        let before = side.cpu()?;
        let gib = side.saturate(requests)? / 1024.0;
        anyhow::Ok(side.cpu()?.since(before, gib))
    };
    let (ours, kafka) = (measure(Turn::Ours)?, measure(Turn::Baseline)?);
    Ok(Outcome::costs(name, "s/GiB", ours.brokers, kafka.brokers)
        .target(target)
        .count(("client", "s/GiB in the client"), ours.client)
        .count(("jit", "s/GiB more in Kafka's JIT compiler"), kafka.jit))
}

fn memory(clusters: &mut Clusters, name: &'static str) -> Result<Outcome> {
    let [ours, kafka] = clusters.sides.each_ref().map(Side::resident_mib);
    Ok(Outcome::costs(name, "MiB", ours?, kafka?).target(10.0))
}

fn idle(clusters: &mut Clusters, name: &'static str, partitions: i32) -> Result<Outcome> {
    clusters.grow(partitions)?;
    let period = Duration::from_secs(if clusters.bench.is_smoke() { 1 } else { 10 });
    thread::sleep(period / 3);
    let [ours, kafka] = &clusters.sides;
    let before = [ours.cpu()?, kafka.cpu()?];
    thread::sleep(period);
    let percent = |side: &Side, before| {
        anyhow::Ok(100.0 * side.cpu()?.since(before, period.as_secs_f64()).brokers)
    };
    Ok(Outcome::costs(name, "% of a core", percent(ours, before[0])?, percent(kafka, before[1])?)
        .count(("resident_mib", "MiB resident"), ours.resident_mib()?)
        .count(("kafka_resident_mib", "MiB for Kafka"), kafka.resident_mib()?))
}

fn failover(clusters: &mut Clusters, name: &'static str, partitions: i32) -> Result<Outcome> {
    clusters.grow(partitions)?;
    let ours = clusters.settled(Turn::Ours).fail_over()?;
    let kafka = clusters.settled(Turn::Baseline).fail_over()?;
    Ok(Outcome::costs(name, "s", ours.total.as_secs_f64(), kafka.total.as_secs_f64())
        .count(("after_fencing_s", "s after fencing"), ours.after_fencing.as_secs_f64())
        .count(("kafka_after_fencing_s", "s for Kafka"), kafka.after_fencing.as_secs_f64()))
}
