//! Durability mutants, each of which the crash explorer must catch.
//!
//! A copy of the workspace is patched with all faults and built once, and an environment variable
//! selects the fault. The mutant runs the workload, and this process checks the crash states.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, ensure};
use xtask::patch::durability::{
    Fault, JOURNAL_FAULTS, RECOVERY_FAULTS, STORE_FAULTS, VARIABLE, WRITE_FAULTS, patches,
};
use xtask::{patch, workspace};

use super::logs::is_standalone;
use super::trace::Event;
use super::{Explorer, Failure, recorded_by, store};

/// The time budget in seconds for each recovery mutant.
const SECONDS: &str = "60";

/// The number of states per trace. A fixed count gives the same result on any machine.
const STATES: u64 = 512;

/// The number of traces per mutant.
const TRACES: usize = 24;

/// Runs every mutant, and fails if one survives.
pub(super) fn explore(seed: u64) -> Result<()> {
    let program = build()?;
    let mut missed = Vec::new();
    let outcomes = thread::scope(|scope| {
        let explore = |fault: &'static Fault| scope.spawn(|| found(&program, fault.name, seed));
        let threads: Vec<_> = WRITE_FAULTS.iter().map(explore).collect();
        threads.into_iter().map(|it| it.join().expect("no panic")).collect::<Vec<_>>()
    });
    for (Fault { name, description, .. }, outcome) in WRITE_FAULTS.iter().zip(outcomes) {
        match outcome? {
            (states, Some(failure)) => {
                println!("  {name} ({description}): found after {states} states");
                println!("      {:#}", failure.error);
            }
            (states, None) => missed.push(format!("{name} ({states} states)")),
        }
    }
    for Fault { name, description, .. } in RECOVERY_FAULTS {
        match found_by_itself(&program, name, seed)? {
            Some(error) => println!("  {name} ({description}): found\n      {error}"),
            None => missed.push(format!("{name} ({SECONDS} s)")),
        }
    }
    let journal = JOURNAL_FAULTS.iter().map(|fault| (fault, false));
    for (Fault { name, description, .. }, needs_calls) in
        journal.chain(STORE_FAULTS.iter().map(|fault| (fault, true)))
    {
        let seeds = (seed..).filter(|it| store::calls_durability(*it).is_some() == needs_calls);
        let mut traces = seeds.take(TRACES).map(|it| store::explore(&program, it, Some(name)));
        match traces.find(|trace| !matches!(trace, Ok(Ok(_)))).transpose()? {
            Some(Err(error)) => println!("  {name} ({description}): found\n      {error:#}"),
            _ => missed.push(format!("{name} ({TRACES} traces)")),
        }
    }
    ensure!(missed.is_empty(), "surviving mutants: {}", missed.join("; "));
    let count =
        WRITE_FAULTS.len() + RECOVERY_FAULTS.len() + JOURNAL_FAULTS.len() + STORE_FAULTS.len();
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
    let out = command.env(VARIABLE, name).output().context("cannot start the mutant")?;
    let stderr = String::from_utf8_lossy(&out.stderr);
    Ok((!out.status.success()).then(|| stderr.trim_end().to_owned()))
}

/// Builds the mutant executable, reusing the compiled third-party crates.
fn build() -> Result<PathBuf> {
    let tree = workspace::scratch().join("mutant");
    patch::copy_sources(&tree)?;
    for patch in patches() {
        patch.apply(&tree)?;
    }
    workspace::build_in_copy(&tree, "xtask-checks")
}
