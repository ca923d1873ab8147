//! Explores the states that a power failure leaves of a store and its commit journal.
//!
//! Even seeds run the workload of `store_calls`. Odd ones alternate between one for the journal
//! and concurrent transfers.

mod calls;
mod model;
mod workload;

use std::path::Path;
use std::time::{Duration, Instant};

use alluvium_recovery::ResumePoint;
use alluvium_store::{Durability, Store};
use anyhow::{Context, Result};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::rng::Rng;

pub(super) use self::calls::durability as calls_durability;
use super::crash_points::CrashPoints;
use super::disk::{Disk, State};
use super::failed_sync::Restart;
use super::marks::Marks;
use super::trace::Event;
use super::{Schedule, resumed, thread_dir, tmpfs, traced};
use crate::store_calls::{self, transfers};

/// The store's directory within the traced one.
const STORE: &str = "store";
const STATES_PER_TRACE: u64 = 150;
/// One state in this many is also cut during its replay, this many times. As many crash points get
/// a failed sync, a reopen and such power cuts.
const NESTED: (u64, usize) = (25, 8);

pub(super) const fn selects_transfers(seed: u64) -> bool {
    seed % 4 == 3
}

/// The model of each workload.
enum Model {
    Transfers(transfers::Committed),
    Journal(model::Model),
    Calls(store_calls::Model),
}

impl Model {
    fn new(seed: u64) -> Self {
        if selects_transfers(seed) {
            return Self::Transfers(transfers::Committed::default());
        }
        let calls = calls::durability(seed).map(store_calls::Model::new);
        calls.map_or_else(|| Self::Journal(model::Model::default()), Self::Calls)
    }

    fn take(&mut self, mark: &str) -> Result<()> {
        match self {
            Self::Transfers(model) => {
                let numbers = mark.strip_prefix("acked ").and_then(|it| it.split_once(' '));
                let (thread, offset) = numbers.context("malformed mark")?;
                model.take(thread.parse()?, offset.parse()?);
                Ok(())
            }
            Self::Journal(model) => model.take(mark),
            Self::Calls(model) => model.take(calls::parse(mark)?),
        }
    }

    fn check(&self, store: &Store) -> Result<()> {
        match self {
            Self::Transfers(model) => model.check(store),
            Self::Journal(model) => model.check(store),
            Self::Calls(model) => model.check(&store_calls::observe(store)?),
        }
    }
}

/// Explores traces until the budget is used, and prints the totals.
pub(super) fn run(seed: u64, budget: Duration) -> Result<()> {
    let (program, start) = (std::env::current_exe()?, Instant::now());
    let (mut states, mut traces) = (0, 0);
    // The transfers advance no resume point, so their trace is never the only one.
    while start.elapsed() < budget || (traces == 1 && selects_transfers(seed)) {
        states += explore(&program, seed + traces, None)??;
        traces += 1;
    }
    resumed::report()?;
    println!("crash: recovered {states} states of a store in {traces} traces; seed {seed}");
    Ok(())
}

/// Runs the workload that `seed` selects in a traced directory.
pub(super) fn workload(root: &Path, seed: u64) -> Result<()> {
    if selects_transfers(seed) {
        let durability = if seed % 8 == 3 { Durability::Synced } else { Durability::Buffered };
        let marks = std::sync::Mutex::new(Marks::new(root)?);
        let report = |thread, offset| {
            marks.lock().expect("no panic").emit(&format!("acked {thread} {offset}"))
        };
        return transfers::run(&root.join(STORE), (durability, seed), 25, &report);
    }
    calls::durability(seed)
        .map_or_else(|| workload::run(root, seed), |it| calls::run(root, it, seed))
}

/// Opens the store in a traced directory.
pub(super) fn recover(root: &Path) -> Result<()> {
    Ok(Store::open(root.join(STORE))?.close()?)
}

/// Explores one trace of `program`. The inner result is the state count, or the first wrong state.
pub(super) fn explore(program: &Path, seed: u64, mutant: Option<&str>) -> Result<Result<u64>> {
    let events = record(program, &State::default(), ("--workload", seed), mutant)?;
    let (points, mut rng, mut states) = (CrashPoints::of(&events), Rng::new(seed), 0);
    let (mut disk, mut model) = (Disk::new(), Model::new(seed));
    for (at, event) in events.iter().enumerate() {
        disk.apply(event).with_context(|| format!("event {at}: {event:.200?}"))?;
        if let Event::Mark(mark) = event
            && let Err(error) = model.take(mark)
        {
            return Ok(Err(error.context(format!("at event {at} with seed {seed}"))));
        }
        for _ in 0..points.samples(at, STATES_PER_TRACE, &mut rng) {
            let mut all = vec![(disk.after_power_cut(&mut rng), String::new())];
            if mutant.is_none() && rng.one_in(NESTED.0) {
                let restart = Restart::after_power_cut(&all[0].0);
                all.extend(cut_during_recovery(program, restart, None, &mut rng)?);
            }
            if rng.one_in(NESTED.0) {
                let restart = Restart::after_failed_sync(&disk, &mut rng);
                all.extend(cut_during_recovery(program, restart, mutant, &mut rng)?);
            }
            for (state, story) in all {
                states += 1;
                if let Err(error) = check(&state, &model) {
                    let name = format!("crash-{}-{seed}-{at}", mutant.unwrap_or("store"));
                    let kept = workspace::scratch().join(name);
                    workspace::empty_dir(&kept).and_then(|()| state.write(&kept))?;
                    let place =
                        format!("after event {at}{story} with seed {seed}; see {}", kept.display());
                    return Ok(Err(error.context(place)));
                }
            }
        }
    }
    Ok(Ok(states))
}

/// Returns states from a reopen and from its end, each with its history for an error message.
fn cut_during_recovery(
    program: &Path,
    Restart { cached, mut disk, cause }: Restart,
    mutant: Option<&str>,
    rng: &mut Rng,
) -> Result<Vec<(State, String)>> {
    let events = record(program, &cached, ("--recover", 0), mutant)?;
    let points: Vec<_> = (0..NESTED.1).map(|_| rng.index(events.len())).collect();
    let mut states = Vec::new();
    for (at, event) in events.iter().enumerate() {
        disk.apply(event).with_context(|| format!("during recovery: {event:.200?}"))?;
        if points.contains(&at) || at + 1 == events.len() {
            let story = format!(", {cause} and event {at} of {} of the reopen", events.len());
            states.push((disk.after_power_cut(rng), story));
        }
    }
    Ok(states)
}

/// Traces `program` on a directory that holds `state`.
fn record(
    program: &Path,
    state: &State,
    (flag, seed): (&str, u64),
    mutant: Option<&str>,
) -> Result<Vec<Event>> {
    let dir = thread_dir("store-trace");
    let root = dir.join("disk");
    workspace::empty_dir(&root)?;
    state.write(&root)?;
    traced(&dir, program, &["--store", "--seed", &seed.to_string(), flag], mutant, Schedule::Random)
}

/// Compares both recoveries in a manager, because opening a store also appends and compacts.
fn compare_with_full_scan(state: &State) -> Result<()> {
    let mut state = state.clone();
    // The trace lacks the mapped write of a time index's final entry. Zeros would pass for that
    // entry, whereas a lookup scans a segment whose index is empty.
    for (path, bytes) in &mut state.files {
        if path.extension().is_some_and(|it| it == "timeindex") && bytes.ends_with(&[0; 12]) {
            bytes.clear();
        }
    }
    let copies = [tempfile::tempdir_in(tmpfs())?, tempfile::tempdir_in(tmpfs())?];
    let recover = |root: &Path, full_scan| {
        state.write(root).and_then(|()| resumed::recover(&root.join(STORE), full_scan))
    };
    let (ours, scanned) = (recover(copies[0].path(), false)?, recover(copies[1].path(), true)?);
    resumed::compare(&ours.1, &scanned.1)
}

fn check(state: &State, model: &Model) -> Result<()> {
    if state.files.keys().any(|path| path.ends_with(ResumePoint::FILE_NAME)) {
        compare_with_full_scan(state)?;
    }
    let root = thread_dir("store-state");
    workspace::empty_dir(&root)?;
    state.write(&root)?;
    let checked = Store::open(root.join(STORE)).map_err(Into::into).and_then(|it| model.check(&it));
    fs::remove_dir_all(&root)?;
    checked
}
