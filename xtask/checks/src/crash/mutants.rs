//! Durability mutants, each of which the crash explorer must catch.
//!
//! A copy of the workspace is patched with all faults and built once, and an environment variable
//! selects the fault. The mutant runs the workload, and this process checks the crash states.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use xtask::patch::durability::{
    ATOMIC_FAULTS, Fault, JOURNAL_FAULTS, RECOVERY_FAULTS, SHARED_FAULTS, STORE_FAULTS, VARIABLE,
    WRITE_FAULTS, patches,
};
use xtask::{patch, workspace};

use super::logs::is_standalone;
use super::shared::FIRST_SEED;
use super::{Explorer, Schedule, recorded_by, store};

/// A name that enables no fault.
const CONTROL: &str = "none";

/// The number of states per trace. A fixed count gives the same result on any machine.
const STATES: u64 = 512;

/// The number of traces per mutant.
const TRACES: usize = 24;

/// Explores one trace of a program with a seed and a fault. The inner result is the checker's.
type Explore = fn(&Path, u64, &str) -> Result<Result<()>>;

/// Some faults, the seeds whose workloads reach them, and their explorer.
type Group = (&'static [Fault], fn(&u64) -> bool, Explore);

const GROUPS: [Group; 6] = [
    (SHARED_FAULTS, |_| true, |program, seed, it| explore_writes(program, seed | FIRST_SEED, it)),
    // Several mutants are in the manager, which a standalone workload does not use.
    (WRITE_FAULTS, |seed| !is_standalone(*seed), explore_writes),
    (RECOVERY_FAULTS, |_| true, explore_in_mutant),
    (
        JOURNAL_FAULTS,
        |seed| store::calls_durability(*seed).is_none() && !store::selects_transfers(*seed),
        explore_store,
    ),
    (ATOMIC_FAULTS, |seed| store::selects_transfers(*seed), explore_store),
    (STORE_FAULTS, |seed| store::calls_durability(*seed).is_some(), explore_store),
];

/// Runs every mutant, and fails if one survives.
pub(super) fn explore(seed: u64) -> Result<()> {
    let program = &build()?;
    let (mut missed, mut count) = (Vec::new(), 0);
    let groups = if seed >= FIRST_SEED { &GROUPS[..1] } else { &GROUPS };
    for &(faults, is_suitable, explore) in groups {
        let search = |Fault { name, .. }: &Fault| {
            let seeds = (seed..).filter(is_suitable).take(TRACES);
            catch(name, seeds, |seed, fault| explore(program, seed, fault))
        };
        let outcomes: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = faults.iter().map(|it| scope.spawn(|| search(it))).collect();
            threads.into_iter().map(|it| it.join().expect("no panic")).collect()
        });
        for (Fault { name, description, .. }, outcome) in faults.iter().zip(outcomes) {
            match outcome? {
                Some(error) => println!("  {name} ({description}): found\n      {error:#}"),
                None => missed.push(*name),
            }
        }
        count += faults.len();
    }
    ensure!(missed.is_empty(), "these mutants survived {TRACES} traces: {}", missed.join("; "));
    println!("crash: all {count} mutants caught; seed {seed}");
    Ok(())
}

/// Returns the first error that the mutant causes. Fails if that seed also fails without it.
fn catch(
    name: &str,
    seeds: impl Iterator<Item = u64>,
    explore: impl Fn(u64, &str) -> Result<Result<()>>,
) -> Result<Option<anyhow::Error>> {
    for seed in seeds {
        if let Err(error) = explore(seed, name)? {
            let context = format!("seed {seed}");
            patch::confirm_catch(name, explore(seed, CONTROL)?.context(context.clone()))?;
            return Ok(Some(error.context(context)));
        }
    }
    Ok(None)
}

fn explore_writes(program: &Path, seed: u64, fault: &str) -> Result<Result<()>> {
    let events = recorded_by(program, seed, Some(fault), Schedule::Fixed)?;
    let failure = Explorer::new(&events, seed)?.check_at_least(STATES)?;
    Ok(failure.map_or(Ok(()), |it| Err(it.error)))
}

/// Runs the explorer inside the mutant, so that the fault affects recovery.
fn explore_in_mutant(program: &Path, seed: u64, fault: &str) -> Result<Result<()>> {
    let mut command = Command::new(program);
    command.args(["crash", "--traces", "1", "--seed", &seed.to_string()]);
    let out = command.env(VARIABLE, fault).output().context("cannot start the mutant")?;
    let stderr = String::from_utf8_lossy(&out.stderr);
    Ok(if out.status.success() { Ok(()) } else { Err(anyhow!("{}", stderr.trim_end())) })
}

fn explore_store(program: &Path, seed: u64, fault: &str) -> Result<Result<()>> {
    let subject = store::Subject { program, seed, mutant: Some(fault), has_tables: false };
    Ok(store::explore(subject)?.map(drop))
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

#[test]
fn a_failure_is_a_catch_only_if_the_same_seed_passes_without_the_mutant() {
    let search = |fails: fn(u64, &str) -> bool| {
        catch("bug", 1..5, |seed, fault| {
            Ok(if fails(seed, fault) { Err(anyhow!("lost")) } else { Ok(()) })
        })
    };
    assert!(search(|_, _| false).unwrap().is_none());
    let caught = search(|seed, fault| seed == 3 && fault == "bug").unwrap().unwrap();
    assert_eq!(format!("{caught:#}"), "seed 3: lost");
    assert!(search(|seed, _| seed == 3).unwrap_err().to_string().contains("also fails without it"));
}
