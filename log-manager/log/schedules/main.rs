//! Concurrency tests that run a log under the `shuttle` model checker.
//!
//! A seeded scheduler picks the next thread at every lock, atomic and `ArcSwap` operation. All work
//! between two such points is one step, including system calls and lower crates.
//!
//! Run them with `cargo xtask schedules`. A normal test build excludes them.

mod commits;
mod fixture;
mod readers;
mod retention;
mod waiting;

use std::env;

use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, FailurePersistence, Runner};

/// Runs `test` under many schedules. Half are uniformly random. The other half use PCT, whose few
/// preemptions find bugs that need a thread to stall for a long time.
fn explore(test: impl Fn() + Clone + Send + Sync + 'static) {
    let (seed, schedules) = (number("SCHEDULES_SEED", 1), number("SCHEDULES", 300));
    let half = usize::try_from(schedules / 2).unwrap();
    let mut config = Config::new();
    config.stack_size = 1 << 18;
    config.failure_persistence = FailurePersistence::Print;
    Runner::new(RandomScheduler::new_from_seed(seed, half), config.clone()).run(test.clone());
    Runner::new(PctScheduler::new_from_seed(seed, 3, half), config).run(test);
}

fn number(name: &str, default: u64) -> u64 {
    env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}
