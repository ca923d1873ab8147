//! `clients --bench`: compares the broker with Kafka or with another build.

mod load;
mod report;
mod side;

use std::path::{self, Path};

use anyhow::{Context, Result, ensure};
use xtask_rig::procfs::{cpu_seconds, resident_kib};

use self::load::{Load, Records};
use self::report::Figures;

pub(crate) use self::side::{Harness, Running, Side};

/// The workload of one round.
#[derive(Clone, Copy, Debug)]
struct Plan {
    small: Records,
    corpus: Records,
    /// How long the half load lasts.
    half_load_s: f64,
}

/// Measures the two brokers alternately and prints a table.
///
/// # Errors
///
/// Fails if a target is missed, or a client or broker fails.
pub(super) fn run(quick: bool, baseline: Option<&Path>) -> Result<()> {
    let baseline = baseline.map(path::absolute).transpose()?;
    let other = baseline.as_deref().map_or(Side::Kafka, Side::Baseline);
    // The report uses the median of the rounds.
    let (rounds, part) = if quick { (1, 0.125) } else { (3, 1.0) };
    let (small, corpus) = (load::SMALL.part(part), load::CORPUS.part(part));
    let plan = Plan { small, corpus, half_load_s: 8.0 * part };
    let harness = Harness::ready("bench")?;
    let half_load = half_load(&harness, other, plan)?;
    println!("half load: {half_load:.0} corpus records per second");
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        // Neither side always goes first.
        let turns = if round % 2 == 0 { [Side::Ours, other] } else { [other, Side::Ours] };
        for side in turns {
            let figures = measure(&harness, side, plan, half_load)?;
            println!("round {} of {rounds}, {}: {figures:?}", round + 1, side.name());
            match side {
                Side::Ours => ours.push(figures),
                Side::Kafka | Side::Baseline(_) => theirs.push(figures),
            }
        }
    }
    report::print(&ours, &theirs, other)
}

/// Returns half of the slower broker's sustained rate, which is the latency test's load.
fn half_load(harness: &Harness, other: Side<'_>, plan: Plan) -> Result<f64> {
    let mut slower = f64::INFINITY;
    for side in [Side::Ours, other] {
        let (running, _) = harness.start(side)?;
        let load = Load::new(&harness.kafka, &running);
        let rate = load.produce("sustained", &plan.corpus.part(0.5))?.per_second;
        println!("{} sustains {rate:.0} corpus records per second", side.name());
        slower = slower.min(rate);
    }
    ensure!(slower.is_finite() && slower > 0.0, "no rate was measured");
    Ok(slower / 2.0)
}

/// Measures one round on a fresh broker with an empty directory.
fn measure(harness: &Harness, side: Side<'_>, plan: Plan, half_load: f64) -> Result<Figures> {
    let (running, start_ms) = harness.start(side)?;
    let load = Load::new(&harness.kafka, &running);
    // Warm up the JIT compiler before measuring.
    load.produce("warm", &plan.corpus.part(0.25))?;
    load.consume("warm", &plan.corpus.part(0.25))?;

    let (pid, Plan { small, corpus, .. }) = (running.broker.pid(), plan);
    let start = cpu_seconds(pid)?;
    let small_result = load.produce("small", &small)?;
    let after_small = cpu_seconds(pid)?;
    let corpus_result = load.produce("corpus", &corpus)?;
    let after_corpus = cpu_seconds(pid)?;
    let consumed_mib_s = load.consume("corpus", &corpus)?;
    let end = cpu_seconds(pid)?;
    let resident_mib = resident_kib(pid)? / 1024.0;

    let half = load.produce("half", &corpus.at(half_load, plan.half_load_s))?;
    let (small_gib, corpus_gib) = (small.gib(), corpus.gib());
    let consumed_gib = f64::from(load::PASSES) * corpus_gib;
    Ok(Figures {
        start_ms,
        small_mib_s: small_result.mib_s,
        corpus_mib_s: corpus_result.mib_s,
        consumed_mib_s,
        cpu_s_per_gib: (end - start) / (small_gib + corpus_gib + consumed_gib),
        small_cpu_s_per_gib: (after_small - start) / small_gib,
        corpus_cpu_s_per_gib: (after_corpus - after_small) / corpus_gib,
        consumed_cpu_s_per_gib: (end - after_corpus) / consumed_gib,
        resident_mib,
        half_load_p99_ms: half.p99_ms,
        idle_kib: idle_kib(&running).context("idle connections")?,
    })
}

/// Returns the memory per idle connection after one request.
fn idle_kib(running: &Running) -> Result<f64> {
    let before = resident_kib(running.broker.pid())?;
    let open = load::idle_connections(&running.broker.bootstrap(), IDLE_CONNECTIONS)?;
    let after = resident_kib(running.broker.pid())?;
    drop(open);
    Ok((after - before).max(0.0) / f64::from(IDLE_CONNECTIONS))
}

const IDLE_CONNECTIONS: u16 = 2000;
