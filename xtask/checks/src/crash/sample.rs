//! `crash --traces`: explores a sample of crash states that depends only on the seed.

use std::env;

use anyhow::{Result, ensure};

use super::{Explorer, Schedule, recorded_by, resumed};

/// The minimum number of states per trace.
const STATES: u64 = 256;

/// What the exploration of one trace covered.
#[derive(Debug, PartialEq, Eq)]
struct Sample {
    events: usize,
    states: u64,
    /// A checksum of the crash points, and of the file sizes in each state.
    digest: u32,
}

/// Explores `traces` traces. With `twice`, fails unless a second run derives the same states.
pub(super) fn run(first_seed: u64, traces: u64, twice: bool) -> Result<()> {
    let mut total = 0;
    for seed in (0..traces).map(|count| first_seed.wrapping_add(count)) {
        let sample @ Sample { events, states, digest } = explore(seed, false)?;
        println!("  seed {seed}: {states} states from {events} events, digest {digest:08x}");
        if twice {
            let second = explore(seed, true)?;
            ensure!(second == sample, "seed {seed} is not repeatable: {sample:?}, then {second:?}");
        }
        total += states;
    }
    resumed::report()?;
    println!("crash: recovered {total} states in {traces} traces; seed {first_seed}");
    Ok(())
}

fn explore(seed: u64, is_repeat: bool) -> Result<Sample> {
    let events = recorded_by(&env::current_exe()?, seed, None, Schedule::Fixed)?;
    let mut explorer = Explorer::new(&events, seed)?;
    explorer.nested_schedule = Some(Schedule::Fixed);
    explorer.is_repeat = is_repeat;
    if let Some(failure) = explorer.check_at_least(STATES)? {
        return Err(explorer.keep(failure));
    }
    let states = explorer.states + explorer.nested;
    Ok(Sample { events: events.len(), states, digest: explorer.digest })
}
