//! `simulate`: runs the replication simulation at length, or against mutants.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::patch::replication::MUTANTS;
use xtask::{flags, patch, workspace};

const SCHEDULES: u64 = 100_000;
/// At lower levels, the tests reuse unoptimized generic code from their dependencies.
const OPTIMIZE: &str = "profile.dev.package.alluvium-replication.opt-level=2";

/// Runs the schedules and prints what they covered.
pub(crate) fn run(flags: &flags::Simulate) -> Result<()> {
    ensure!(flags.count != Some(0), "`--count` must be at least 1");
    if flags.mutants {
        return catch_mutants(flags);
    }
    workspace::run(test(workspace::cargo(), flags).args([
        "--config",
        OPTIMIZE,
        "simulation::",
        "--",
        "--nocapture",
    ]))
}

fn test(mut cargo: Command, flags: &flags::Simulate) -> Command {
    cargo.args(["test", "--quiet", "--package", "alluvium-replication", "--test", "it"]);
    cargo.env("SIMULATION_SCHEDULES", flags.count.unwrap_or(SCHEDULES).to_string());
    cargo.env("SIMULATION_SEED", flags.seed.unwrap_or(1).to_string());
    cargo
}

fn catch_mutants(flags: &flags::Simulate) -> Result<()> {
    let tree = workspace::scratch().join("simulation-mutant");
    patch::copy_sources(&tree)?;
    let (mut survivors, mut catches) = (Vec::new(), Vec::new());
    for mutant in MUTANTS {
        let patch = mutant.patch();
        let original = patch.apply(&tree)?;
        let output =
            test(workspace::cargo_in_copy(&tree), flags).arg("replicas_in_memory").output()?;
        fs::write(tree.join(patch.file), original)?;
        if output.status.success() {
            survivors.push(mutant.name);
            continue;
        }
        let (property, seed) =
            failure(&String::from_utf8_lossy(&output.stdout)).with_context(|| {
                format!(
                    "`{}` did not run: {}",
                    mutant.name,
                    String::from_utf8_lossy(&output.stderr)
                )
            })?;
        catches.push((mutant.name, property, seed));
    }
    for (name, property, seed) in catches {
        let mut control = test(workspace::cargo_in_copy(&tree), flags);
        control.env("SIMULATION_SEED", &seed).env("SIMULATION_SCHEDULES", "1");
        patch::confirm_catch(name, workspace::output(control.arg("replicas_in_memory")).map(drop))?;
        println!("{name}: {property} (seed {seed})");
    }
    ensure!(survivors.is_empty(), "these mutants survived: {}", survivors.join("; "));
    println!("simulate: all {} mutants caught", MUTANTS.len());
    Ok(())
}

/// Extracts the violated property and the seed from the test's output.
fn failure(output: &str) -> Option<(String, String)> {
    let property = output.split_once("panicked at")?.1.lines().nth(1)?;
    let seed = output.split_once("SIMULATION_SEED=")?.1.split(' ').next()?;
    Some((property.into(), seed.into()))
}
