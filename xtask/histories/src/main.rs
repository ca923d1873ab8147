//! Checks concurrent histories of a store for linearizability and progress.
//!
//! `check SEED COUNT` fails on the first wrong history. `find SEED COUNT` fails unless it finds
//! each of the [`SYMPTOMS`].

mod child;
mod client;
mod history;
#[path = "../../../store/tests/shortages/injector.rs"]
mod injector;
mod model;
mod queue;
mod symptoms;

use std::env;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use alluvium_store::Store;
use anyhow::{Context, Result, bail, ensure};
use porcupine_rs::CheckResult;

use crate::child::Kind;
use crate::client::Client;
use crate::history::{Call, LOGS, Step};
use crate::symptoms::SYMPTOMS;

/// About the number of events in a history.
const EVENTS: usize = 140;

fn main() -> Result<()> {
    let [_, mode, seed, last] = &env::args().collect::<Vec<_>>()[..] else {
        bail!("usage: alluvium-histories check|find SEED COUNT");
    };
    let seed: u64 = seed.parse()?;
    let seeds = || last.parse().map(|count| seed..seed.saturating_add(count));
    match mode.as_str() {
        "child" => Ok(child::run(Path::new(last), seed)?),
        "check" => check(seeds()?),
        "find" => find(seeds()?),
        _ => bail!("unknown mode `{mode}`"),
    }
}

fn check(seeds: Range<u64>) -> Result<()> {
    let mut calls = 0;
    for seed in seeds.clone() {
        let steps = record(seed).with_context(|| format!("seed {seed}"))?;
        let result = model::check(&steps);
        if result != CheckResult::Ok {
            for Step { began, ended, call, outcome } in &steps {
                eprintln!("{began:3}..{ended:3} {call:?} -> {outcome:?}");
            }
            let found: Vec<_> = SYMPTOMS.iter().filter(|it| it.1(&steps)).map(|it| it.0).collect();
            bail!("the history of seed {seed} ({:?}) is {result:?}: {found:?}", Kind::of(seed));
        }
        calls += steps.len();
    }
    println!("histories: seeds {seeds:?} make progress, and their {calls} calls are linearizable");
    Ok(())
}

fn find(seeds: Range<u64>) -> Result<()> {
    let mut missing = SYMPTOMS.to_vec();
    for seed in seeds.filter(|it| Kind::of(*it) == Kind::Cancellations) {
        let steps = record(seed)?;
        for (symptom, _) in missing.extract_if(.., |it| it.1(&steps)) {
            ensure!(
                model::check(&steps) == CheckResult::Illegal,
                "the model accepts that {symptom}"
            );
            println!("histories: with seed {seed}, {symptom}");
        }
        if missing.is_empty() {
            return Ok(());
        }
    }
    bail!("found no history in which {}", missing[0].0)
}

/// Runs a child, then reopens its store and reads everything.
fn record(seed: u64) -> Result<Vec<Step>> {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let mut command = Command::new(env::current_exe()?);
    command.args(["child", &seed.to_string()]).arg(dir.path()).stdout(Stdio::piped());
    let (mut child, mut events) = (command.spawn()?, Vec::new());
    let kill_at =
        (Kind::of(seed) == Kind::Kill).then(|| fastrand::Rng::with_seed(seed).usize(1..EVENTS));
    let mut output = BufReader::new(child.stdout.take().context("the child has no output")?);
    let mut line = String::new();
    // A kill can interrupt the last line.
    while output.read_line(&mut line)? > 0 && line.ends_with('\n') {
        events.push(serde_json::from_str(&std::mem::take(&mut line))?);
        if kill_at == Some(events.len()) {
            child.kill()?;
        }
    }
    let status = child.wait()?;
    let is_killed = status.code().is_none() && kill_at.is_some_and(|it| it <= events.len());
    ensure!(status.success() || is_killed, "the child ended with {status}");
    let times = (i64::try_from(events.len())? + 1..).step_by(2);
    let (mut steps, client) = (history::steps(events), Client::new(Store::open(&dir)?)?);
    let read = |log| [Call::Start(log), Call::End(log), Call::Last { log, count: usize::MAX }];
    let calls = is_killed.then_some(Call::Fault).into_iter().chain((0..LOGS.len()).flat_map(read));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    for (began, call) in times.zip(calls.chain([Call::Position, Call::Poll(usize::MAX)])) {
        let outcome = runtime.block_on(client.outcome(&call));
        steps.push(Step { began, ended: began + 1, call, outcome });
    }
    Ok(steps)
}
