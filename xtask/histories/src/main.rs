//! Checks concurrent histories of a store for linearizability, progress and complete reads.

mod child;
mod client;
mod history;
#[path = "../../../store/tests/shortages/injector.rs"]
mod injector;
mod linearizer;
mod queue;
mod symptoms;

use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use xtask_histories::clock::Clock;
use xtask_histories::health;
use xtask_histories::tables::{self, Crash, Mark, Model};

use crate::child::Kind;
use crate::client::Client;
use crate::history::{Call, LOGS, Step};
use crate::linearizer::Linearizer;
use crate::symptoms::SYMPTOMS;

/// About the number of events in a history.
const EVENTS: usize = 140;

fn main() -> Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match &args[..] {
        [mode, seed, dir] if mode == "child" => child::run(Path::new(dir), seed.parse()?),
        [mode, seed, count, program] if mode == "check" => {
            let first: u64 = seed.parse()?;
            check(first..first.saturating_add(count.parse()?), &mut Linearizer::start(program)?)
        }
        _ => bail!("usage: xtask-histories check SEED COUNT LINEARIZER"),
    }
}

fn check(seeds: Range<u64>, linearizer: &mut Linearizer) -> Result<()> {
    let mut calls = 0;
    for seed in seeds.clone() {
        let kind = Kind::of(seed);
        let checked =
            if kind.has_tables() { check_tables(seed) } else { check_calls(seed, linearizer) };
        calls +=
            checked.with_context(|| format!("the history of seed {seed} ({kind:?}) is wrong"))?;
    }
    println!("histories: seeds {seeds:?} make progress, and their {calls} calls keep the contract");
    Ok(())
}

/// Checks that a history is linearizable, and returns the number of its calls.
fn check_calls(seed: u64, linearizer: &mut Linearizer) -> Result<usize> {
    let steps = record(seed)?;
    if linearizer.accepts(&steps)? {
        return Ok(steps.len());
    }
    for Step { began, ended, call, outcome } in &steps {
        eprintln!("{began:3}..{ended:3} {call:?} -> {outcome:?}");
    }
    let found: Vec<_> = SYMPTOMS.iter().filter(|it| it.1(&steps)).map(|it| it.0).collect();
    bail!("it is not linearizable with {:?}: {found:?}", child::setup(seed))
}

/// Checks a history of the table workload, and returns the number of its calls.
fn check_tables(seed: u64) -> Result<usize> {
    use tables::Call::{Maintain, Restart, Trim};
    use tables::Event::{Calling, Read};
    let mut rng = Rng::with_seed(seed);
    let (dir, marks, _) = run_child(seed, |marks: &[Mark]| {
        // Most kills interrupt a call that deletes files.
        let odds = match marks.last()?.event {
            Calling(Trim(_) | Restart(_)) => 2,
            Calling(Maintain) => 20,
            _ => 2 * EVENTS,
        };
        let kills = Kind::of(seed) == Kind::TablesKill && marks.len() > EVENTS / 3;
        (kills && rng.usize(..odds) == 0).then(|| Duration::from_micros(rng.u64(..2_000)))
    })?;
    let calls = marks.iter().filter(|it| matches!(it.event, Calling(_) | Read(_))).count();
    let mut model = Model::new(child::setup(seed), Crash::Kill);
    marks.into_iter().try_for_each(|mark| model.take(mark))?;
    model.check(dir.path()).map(|()| calls)
}

/// Runs a child, then reopens its store and reads everything.
fn record(seed: u64) -> Result<Vec<Step>> {
    let kill_at = (Kind::of(seed) == Kind::Kill).then(|| Rng::with_seed(seed).usize(1..EVENTS));
    let (dir, events, is_killed) =
        run_child(seed, |events| (kill_at == Some(events.len())).then_some(Duration::ZERO))?;
    let times = (i64::try_from(events.len())? + 1..).step_by(2);
    let store = child::setup(seed).open(dir.path(), &Clock::default())?;
    health::check(&store, false)?;
    let (mut steps, client) = (history::steps(events), Client::new(store, Clock::default())?);
    let read = |log| [Call::Start(log), Call::End(log), Call::Last { log, count: usize::MAX }];
    let calls = is_killed.then_some(Call::Fault).into_iter().chain((0..LOGS.len()).flat_map(read));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    for (began, call) in times.zip(calls.chain([Call::Position, Call::Poll(usize::MAX)])) {
        let outcome = runtime.block_on(client.outcome(&call));
        steps.push(Step { began, ended: began + 1, call, outcome });
    }
    Ok(steps)
}

/// Runs a child, and kills it once `kill_after` returns a delay. Returns its directory, its events
/// and whether it was killed.
fn run_child<T: DeserializeOwned>(
    seed: u64,
    mut kill_after: impl FnMut(&[T]) -> Option<Duration>,
) -> Result<(TempDir, Vec<T>, bool)> {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let mut command = Command::new(env::current_exe()?);
    command.args(["child", &seed.to_string()]).arg(dir.path()).stdout(Stdio::piped());
    let (mut child, mut events, mut is_signalled) = (command.spawn()?, Vec::new(), false);
    let mut output = BufReader::new(child.stdout.take().context("the child has no output")?);
    let mut line = String::new();
    // A kill can interrupt the last line.
    while output.read_line(&mut line)? > 0 && line.ends_with('\n') {
        events.push(serde_json::from_str(&std::mem::take(&mut line))?);
        if let Some(delay) = kill_after(&events) {
            thread::sleep(delay);
            child.kill()?;
            is_signalled = true;
        }
    }
    let status = child.wait()?;
    let is_killed = status.code().is_none() && is_signalled;
    ensure!(status.success() || is_killed, "the child ended with {status}");
    Ok((dir, events, is_killed))
}
