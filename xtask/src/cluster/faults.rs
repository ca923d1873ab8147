//! `cluster --faults`: seeded faults under verified `acks=all` load.

mod campaign;
mod links;
mod plan;
mod tail;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use self::campaign::{Campaign, Setup};
use super::Programs;
use crate::{flags, patch, simulate, workspace};

/// The number of faults in CI.
const SHORT: usize = 5;
/// The number without a Java broker, which covers the faults of a leader.
const SHORT_NATIVE: usize = 3;

/// Runs the campaign on the broker or on its mutant.
pub(super) fn run(flags: &flags::Cluster) -> Result<()> {
    let (count, seed) = (flags.faults.unwrap_or(SHORT), flags.seed.unwrap_or(1));
    ensure!(count > 0, "`--faults` must be at least 1");
    ensure!(
        !flags.serve && !flags.bench && flags.only.is_none(),
        "`--faults` and `--mutant` exclude `--serve`, `--bench` and `--only`"
    );
    ensure!(!flags.mutant || flags.broker.is_none(), "`--mutant` excludes `--broker`");
    let setup = match (flags.native, flags.transactions) {
        (false, false) => Setup::Mixed,
        (false, true) => Setup::Transactions,
        (true, false) => Setup::Native,
        (true, true) => bail!("`--transactions` needs a Java broker, so it excludes `--native`"),
    };
    if flags.mutant {
        catch_mutant(setup, count, seed)
    } else {
        inject("faults", flags.broker.as_deref(), setup, count, seed)
    }
}

/// Runs the short campaigns of CI.
pub(crate) fn run_short() -> Result<()> {
    inject("faults", None, Setup::Mixed, SHORT, 1)?;
    inject("faults-native", None, Setup::Native, SHORT_NATIVE, 1).context("with `--native`")
}

/// Injects `count` faults, then checks every record and compares the replicas.
fn inject(name: &str, broker: Option<&Path>, setup: Setup, count: usize, seed: u64) -> Result<()> {
    let programs = Programs::ready(broker)?;
    let start = Instant::now();
    let mut campaign = Campaign::start(&programs, name, setup, seed)?;
    let mut totals = BTreeMap::<_, usize>::new();
    for (number, fault) in (1..=count).zip(plan::faults(seed)) {
        println!("{:>5} s  fault {number}: {fault}", start.elapsed().as_secs());
        campaign
            .inject(fault)
            .with_context(|| format!("fault {number} of seed {seed} ({fault})"))?;
        *totals.entry(fault.action.name()).or_default() += 1;
    }
    let records = campaign.verify()?;
    for (action, total) in totals {
        println!("{total:>5}  {action}");
    }
    println!(
        "faults: {count} in {} s; all {records} records intact and in order, replicas identical",
        start.elapsed().as_secs()
    );
    Ok(())
}

/// Checks that the campaign catches a broker that advances the high watermark early.
fn catch_mutant(setup: Setup, count: usize, seed: u64) -> Result<()> {
    match inject("faults-mutant", Some(&build_mutant()?), setup, count, seed) {
        Ok(()) => bail!("the early high watermark mutant survived {count} faults"),
        // A timeout or a crash says nothing about the checker.
        Err(error) if format!("{error:#}").contains("violation in") => {
            println!("mutant caught: {error:#}");
            Ok(())
        }
        Err(error) => Err(error),
    }
}

fn build_mutant() -> Result<PathBuf> {
    let tree = workspace::scratch().join("cluster-mutant");
    patch::copy_sources(&tree)?;
    simulate::mutants::EARLY_HIGH_WATERMARK.patch().apply(&tree)?;
    let mut cargo = workspace::cargo_in_copy(&tree);
    workspace::run(cargo.args(["build", "--quiet", "--package", "alluvium-broker"]))?;
    Ok(tree.join("target/debug/alluvium-broker"))
}
