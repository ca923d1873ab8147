//! The process that runs the clients of one history.

use std::path::Path;
use std::time::Duration;
use std::{panic, process, thread};

use alluvium_store::{Config, Durability, Result, Store};
use fastrand::Rng;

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
}

impl Kind {
    pub(crate) const fn of(seed: u64) -> Self {
        match seed % 10 {
            0 => Self::FullQueues,
            1..4 => Self::Cancellations,
            4..7 => Self::Kill,
            _ => Self::Shortages,
        }
    }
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
    let injector = (kind != Kind::FullQueues).then(Injector::install);
    let runtime = &tokio::runtime::Builder::new_multi_thread().worker_threads(TASKS).build()?;
    let durability = if rng.u8(..3) == 0 { Durability::Buffered } else { Durability::Synced };
    let store = Store::options().durability(durability).open(dir)?;
    let Some(injector) = injector else { return crate::queue::run(&store, runtime, seed) };
    for name in LOGS {
        store.log_with(name, Config::new().set("internal.segment.bytes", rng.u32(600..6_000)))?;
    }
    // With many logs, a trim appends its start offset instead of rewriting the checkpoint.
    for index in 0..if rng.u8(..4) == 0 { 16 } else { 0 } {
        store.log(&format!("idle{index}"))?;
    }
    let template = Client::new(store.clone())?;
    if kind == Kind::Shortages {
        let id = unique();
        Event::Called(id, Call::Fault).print();
        Event::Returned(id, Outcome::Done).print();
    }
    thread::scope(|scope| {
        let start = |index| {
            let mut client = template.clone();
            (client.rng, client.is_task) = (rng.fork(), index < TASKS);
            client.may_cancel = client.is_task && kind != Kind::Shortages;
            scope.spawn(move || {
                if client.is_task {
                    return runtime.block_on(runtime.spawn(client.run())).expect("no panic");
                }
                runtime.block_on(client.run());
            })
        };
        let clients: Vec<_> = (0..TASKS + THREADS).map(start).collect();
        while kind == Kind::Shortages && !clients.iter().all(thread::ScopedJoinHandle::is_finished)
        {
            injector.arm(SHORTAGES[rng.usize(..SHORTAGES.len())], rng.u64(..20), rng.bool());
            thread::sleep(Duration::from_micros(rng.u64(..3_000)));
            injector.disarm();
            thread::sleep(Duration::from_micros(rng.u64(..3_000)));
        }
    });
    store.close()
}
