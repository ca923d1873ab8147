//! Durability mutants, each of which the crash explorer must catch.
//!
//! The workspace crates are built once with `--cfg alluvium_mutant`, and an environment variable
//! selects the fault. The mutant runs the workload, and this process checks the crash states.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::logs::is_standalone;
use super::trace::Event;
use super::{Explorer, Failure, recorded_by};
use crate::workspace;

/// The name (see `alluvium_segment::mutant`) and fault of each mutant in the write path.
const WRITE_MUTANTS: [(&str, &str); 11] = [
    ("no-directory-sync", "no directory is synced"),
    ("no-log-sync", "no log file is synced"),
    ("swapped-rename", "old segments are renamed before the new ones have `.swap`"),
    ("early-marker", "the clean-shutdown marker is written before the logs are closed"),
    ("early-recovery-point", "the checkpoint has the log end for the recovery point"),
    ("late-recovery-point", "a truncation runs before the checkpoint is lowered"),
    ("forgotten-log-start", "retention deletes segments without persisting the log start"),
    ("unsynced-cut", "a truncation is not synced"),
    ("unsynced-name", "a new log is used before its directory entry is durable"),
    ("unsynced-snapshots", "the producer snapshot that a roll writes is not synced"),
    ("unsynced-leftovers", "indexes that a killed process has written are not synced"),
];

/// Mutants in recovery. They run the explorer themselves.
const RECOVERY_MUTANTS: [(&str, &str); 1] =
    [("trusted-snapshot", "a producer snapshot past the log end is loaded")];

/// The time budget in seconds for each recovery mutant.
const SECONDS: &str = "60";

/// The number of states per trace. A fixed count gives the same result on any machine.
const STATES: u64 = 512;

/// The number of traces per mutant. The rarest fault appears in one of three or four.
const TRACES: usize = 24;

/// Runs every mutant, and fails if one survives.
pub(super) fn explore(seed: u64) -> Result<()> {
    let program = build()?;
    let mut missed = Vec::new();
    for (name, what) in WRITE_MUTANTS {
        match found(&program, name, seed)? {
            (states, Some(failure)) => {
                println!("  {name} ({what}): found after {states} states");
                println!("      {:#}", failure.error);
            }
            (states, None) => missed.push(format!("{name} ({states} states)")),
        }
    }
    for (name, what) in RECOVERY_MUTANTS {
        match found_by_itself(&program, name, seed)? {
            Some(error) => println!("  {name} ({what}): found\n      {error}"),
            None => missed.push(format!("{name} ({SECONDS} s)")),
        }
    }
    ensure!(missed.is_empty(), "surviving mutants: {}", missed.join("; "));
    let count = WRITE_MUTANTS.len() + RECOVERY_MUTANTS.len();
    println!("crash: all {count} mutants caught; seed {seed}");
    Ok(())
}

fn found(program: &Path, name: &str, seed: u64) -> Result<(u64, Option<Failure>)> {
    let mut states = 0;
    // Several mutants are in the manager, which a standalone workload does not use.
    for seed in (seed..).filter(|seed| !is_standalone(*seed)).take(TRACES) {
        let events: Vec<Event> = recorded_by(program, seed, Some(name))?;
        let mut explorer = Explorer::new(&events, seed)?;
        let failure = explorer.check_at_least(STATES)?;
        states += explorer.states;
        if failure.is_some() {
            return Ok((states, failure));
        }
    }
    Ok((states, None))
}

/// Runs the explorer inside the mutant and returns its error, if any.
fn found_by_itself(program: &Path, name: &str, seed: u64) -> Result<Option<String>> {
    let mut command = Command::new(program);
    command.args(["crash", "--budget", SECONDS, "--seed", &seed.to_string()]);
    let out = command.env("ALLUVIUM_MUTANT", name).output().context("cannot start the mutant")?;
    let stderr = String::from_utf8_lossy(&out.stderr);
    Ok((!out.status.success()).then(|| stderr.trim_end().to_owned()))
}

/// Builds the mutant executable, reusing the compiled third-party crates.
fn build() -> Result<PathBuf> {
    let target = workspace::target();
    let out = target.join("mutant");
    let mut cargo = workspace::cargo();
    cargo.args(["build", "--quiet", "--package", "xtask", "--bin", "xtask"]);
    cargo.env("CARGO_BUILD_BUILD_DIR", &target).env("CARGO_TARGET_DIR", &out);
    cargo.env("RUSTC_WORKSPACE_WRAPPER", workspace::root().join("xtask/mutant-rustc"));
    workspace::run(&mut cargo)?;
    Ok(out.join("debug/xtask"))
}
