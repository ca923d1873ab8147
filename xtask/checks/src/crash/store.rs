//! Explores the states that a power failure leaves of a store and its commit journal.
//!
//! Even seeds run the workload of `store_calls`. Odd ones alternate between one for the journal
//! and concurrent transfers. Every seed also has a table workload with generated configs.

mod calls;
mod model;
pub(super) mod tables;
mod workload;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use alluvium_recovery::ResumePoint;
use alluvium_store::{Durability, Store};
use anyhow::{Context, Result};
use fastrand::Rng;
use fs_err as fs;
use xtask::workspace;
use xtask_rig::rng::Odds;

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
/// Each of these traces has other configs, so more traces find more than more states.
const STATES_PER_TABLE_TRACE: u64 = 30;
/// One state in this many is also cut during its replay, this many times. As many crash points get
/// a failed sync, a reopen and such power cuts.
const NESTED: (u64, usize) = (25, 8);

pub(super) const fn selects_transfers(seed: u64) -> bool {
    seed % 4 == 3
}

/// The program and the workload of one trace.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) program: &'a Path,
    pub(super) seed: u64,
    pub(super) mutant: Option<&'a str>,
    pub(super) has_tables: bool,
}

/// The model of each workload.
enum Model {
    Transfers(transfers::Committed),
    Journal(model::Model),
    Calls(store_calls::Model),
    Tables(Box<xtask_histories::tables::Model>),
}

impl Model {
    fn new(Subject { seed, has_tables, .. }: Subject<'_>) -> Self {
        if has_tables {
            return Self::Tables(tables::model(seed).into());
        }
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
            Self::Tables(model) => model.take(calls::parse(mark)?),
        }
    }

    fn check(&self, state: &State, root: &Path) -> Result<()> {
        let open = || state.write(root).and_then(|()| Ok(Store::open(root.join(STORE))?));
        match self {
            Self::Transfers(model) => model.check(&open()?),
            Self::Journal(model) => model.check(&open()?),
            Self::Calls(model) => model.check(&store_calls::observe(&open()?)?),
            Self::Tables(model) => {
                without_zero_times(state).write(root).and_then(|()| model.check(root))
            }
        }
    }
}

/// Explores the fixed configs and then the generated ones, each for `budget`.
pub(super) fn run(seed: u64, budget: Duration, only_tables: bool) -> Result<()> {
    if !only_tables {
        explore_for(seed, budget, false)?;
        resumed::report()?;
    }
    explore_for(seed, budget, true).context("repeat this with `--store --tables` and its seed")
}

/// Explores traces until the budget is used, and prints the totals.
fn explore_for(seed: u64, budget: Duration, has_tables: bool) -> Result<()> {
    let (program, start) = (&std::env::current_exe()?, Instant::now());
    let (mut states, mut traces) = (0, 0);
    // The transfers advance no resume point, so their trace is never the only one.
    while start.elapsed() < budget || (traces == 1 && !has_tables && selects_transfers(seed)) {
        states += explore(Subject { program, seed: seed + traces, mutant: None, has_tables })??;
        traces += 1;
    }
    let store = if has_tables { "a store with generated configs" } else { "a store" };
    println!("crash: recovered {states} states of {store} in {traces} traces; seed {seed}");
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

/// Explores one trace. The inner result is the state count, or the first wrong state.
pub(super) fn explore(subject @ Subject { seed, mutant, .. }: Subject<'_>) -> Result<Result<u64>> {
    let events = record(subject, &State::default(), "--workload")?;
    if let Err(error) = check_marks(&events, Model::new(subject)) {
        return Ok(Err(error.context(format!("with seed {seed}"))));
    }
    let (points, mut rng, mut states) = (CrashPoints::of(&events), Rng::with_seed(seed), 0);
    let (mut disk, mut model) = (Disk::new(), Model::new(subject));
    let count = if subject.has_tables { STATES_PER_TABLE_TRACE } else { STATES_PER_TRACE };
    for (at, event) in events.iter().enumerate() {
        disk.apply(event).with_context(|| format!("event {at}: {event:.200?}"))?;
        if let Event::Mark(mark) = event {
            model.take(mark)?;
        }
        for _ in 0..points.samples(at, count, &mut rng) {
            let mut all = vec![(disk.after_power_cut(&mut rng), String::new())];
            if mutant.is_none() && rng.one_in(NESTED.0) {
                let restart = Restart::after_power_cut(&all[0].0);
                all.extend(cut_during_recovery(subject, restart, &mut rng)?);
            }
            if rng.one_in(NESTED.0) {
                let restart = Restart::after_failed_sync(&disk, &mut rng);
                all.extend(cut_during_recovery(subject, restart, &mut rng)?);
            }
            for (state, story) in all {
                states += 1;
                if let Err(error) = check(&state, &model) {
                    let name = format!("crash-{}-{seed}-{at}", mutant.unwrap_or("store"));
                    let kept = keep(&name, &state, &events[..=at])?;
                    let place =
                        format!("after event {at}{story} with seed {seed}; see {}", kept.display());
                    return Ok(Err(error.context(place)));
                }
            }
        }
    }
    Ok(Ok(states))
}

/// Saves a failing state with its events, because the seed does not determine the thread schedule.
fn keep(name: &str, state: &State, events: &[Event]) -> Result<PathBuf> {
    let kept = workspace::scratch().join(name);
    workspace::empty_dir(&kept).and_then(|()| state.write(&kept))?;
    let story: Vec<_> = events.iter().map(|event| format!("{event:.400?}\n")).collect();
    fs_err::write(kept.join("record.txt"), story.concat())?;
    Ok(kept)
}

/// Checks the results that the workload saw without a crash.
fn check_marks(events: &[Event], mut model: Model) -> Result<()> {
    events.iter().enumerate().try_for_each(|(at, event)| match event {
        Event::Mark(mark) => model.take(mark).with_context(|| format!("at event {at}")),
        _ => Ok(()),
    })
}

/// Returns states from a reopen and from its end, each with its history for an error message.
fn cut_during_recovery(
    subject: Subject<'_>,
    Restart { cached, mut disk, cause }: Restart,
    rng: &mut Rng,
) -> Result<Vec<(State, String)>> {
    let events = record(subject, &cached, "--recover")?;
    let points: Vec<_> = (0..NESTED.1).map(|_| rng.usize(..events.len())).collect();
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

/// Traces the program on a directory that holds `state`.
fn record(subject: Subject<'_>, state: &State, flag: &str) -> Result<Vec<Event>> {
    let dir = thread_dir("store-trace");
    let root = dir.join("disk");
    workspace::empty_dir(&root)?;
    state.write(&root)?;
    let seed = subject.seed.to_string();
    let mut args = Vec::from_iter(subject.has_tables.then_some("--tables"));
    args.extend(["--store", "--seed", &seed, flag]);
    traced(&dir, subject.program, &args, subject.mutant, Schedule::Random)
}

/// Empties each time index that lacks its final entry, because a trace omits that mapped write.
/// Zeros would pass for the entry, whereas a lookup scans a segment whose index is empty.
fn without_zero_times(state: &State) -> State {
    let mut state = state.clone();
    for (path, bytes) in &mut state.files {
        if path.extension().is_some_and(|it| it == "timeindex") && bytes.ends_with(&[0; 12]) {
            bytes.clear();
        }
    }
    state
}

/// Compares both recoveries in a manager, because opening a store also appends and compacts.
fn compare_with_full_scan(state: &State) -> Result<()> {
    let state = without_zero_times(state);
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
    let checked = model.check(state, &root);
    fs::remove_dir_all(&root)?;
    checked
}
