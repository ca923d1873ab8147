//! The process that runs the clients of one history.

use std::path::Path;
use std::time::Duration;
use std::{panic, process, thread};

use alluvium_store::{Record, Store};
use anyhow::Result;
use fastrand::Rng;
use xtask_histories::clock::Clock;
use xtask_histories::setup::{Limits, Setup};
use xtask_histories::{health, tables};

use crate::client::{Client, unique};
use crate::history::{Call, Event, LOGS, Outcome};
use crate::injector::{Injector, SHORTAGES};

/// A history that takes this long has stopped making progress.
const DEADLINE: Duration = Duration::from_mins(2);
const THREADS: usize = 3;
const TASKS: usize = 2;

/// What disturbs a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Cancellations,
    /// Includes cancellations.
    Kill,
    Shortages,
    FullQueues,
    /// Compaction and retention during the slow reads of the table workload.
    Tables,
    TablesKill,
}

impl Kind {
    pub(crate) const fn of(seed: u64) -> Self {
        match seed % 14 {
            0 => Self::FullQueues,
            1..4 => Self::Cancellations,
            4..7 => Self::Kill,
            7..10 => Self::Shortages,
            10..12 => Self::Tables,
            _ => Self::TablesKill,
        }
    }

    pub(crate) const fn has_tables(self) -> bool {
        matches!(self, Self::Tables | Self::TablesKill)
    }
}

/// Generates the configs of a history. In the sequential model, only trims move a start offset.
pub(crate) fn setup(seed: u64) -> Setup {
    let limits = if Kind::of(seed).has_tables() { Limits::Reached } else { Limits::Unreached };
    Setup::generate(seed, limits)
}

pub(crate) fn run(dir: &Path, seed: u64) -> Result<()> {
    panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        process::exit(1)
    }));
    thread::spawn(|| {
        thread::sleep(DEADLINE);
        panic!("the history makes no progress");
    });
    let (kind, mut rng) = (Kind::of(seed), Rng::with_seed(seed));
    // Even while disarmed, it switches threads at each file operation, which widens every race.
    let injector = (!matches!(kind, Kind::FullQueues | Kind::Tables)).then(Injector::install);
    let (setup, clock) = (setup(seed), Clock::default());
    if kind.has_tables() {
        let print = |mark| Ok(serde_json::to_string(&mark).map(|line| println!("{line}"))?);
        return tables::run(dir, &setup, seed, &print);
    }
    let runtime = &tokio::runtime::Builder::new_multi_thread().worker_threads(TASKS).build()?;
    let store = setup.open(dir, &clock)?;
    let Some(injector) = injector else { return Ok(crate::queue::run(&store, runtime, seed)?) };
    for (name, log) in LOGS.into_iter().zip(&setup.logs) {
        store.log_with(name, log.config.clone())?;
    }
    // With many logs, a trim appends its start offset instead of rewriting the checkpoint.
    for index in 0..if rng.u8(..4) == 0 { 16 } else { 0 } {
        store.log(&format!("idle{index}"))?;
    }
    let template = Client::new(store.clone(), clock)?;
    let compacted = (0..LOGS.len()).filter(|it| setup.logs[*it].is_compacted).map(Call::Compacted);
    for call in compacted.chain((kind == Kind::Shortages).then_some(Call::Fault)) {
        let id = unique();
        Event::Called(id, call).print();
        Event::Returned(id, Outcome::Done).print();
    }
    thread::scope(|scope| {
        let start = |index| {
            let mut client = template.clone();
            (client.rng, client.is_task) = (rng.fork(), index < TASKS);
            client.may_cancel = client.is_task && kind != Kind::Shortages;
            client.may_maintain = kind != Kind::Shortages;
            scope.spawn(move || {
                if client.is_task {
                    return runtime.block_on(runtime.spawn(client.run())).expect("no panic");
                }
                runtime.block_on(client.run());
            })
        };
        let mut clients: Vec<_> = (0..TASKS + THREADS).map(start).collect();
        if kind == Kind::Cancellations {
            clients.push(scope.spawn(|| use_and_delete_log(&store).expect("no failure")));
        }
        while !clients.iter().all(thread::ScopedJoinHandle::is_finished) {
            health::check(&store, kind == Kind::Shortages).expect("no false alarm");
            if kind != Kind::Shortages {
                thread::sleep(Duration::from_micros(rng.u64(..3_000)));
                continue;
            }
            injector.arm(SHORTAGES[rng.usize(..SHORTAGES.len())], rng.u64(..20), rng.bool());
            thread::sleep(Duration::from_micros(rng.u64(..3_000)));
            injector.disarm();
            thread::sleep(Duration::from_micros(rng.u64(..3_000)));
        }
    });
    Ok(store.close()?)
}

fn use_and_delete_log(store: &Store) -> Result<()> {
    store.log("tenant")?.append([Record::unkeyed("")])?;
    Ok(store.delete_log("tenant")?)
}
