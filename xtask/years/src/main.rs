//! Simulates a year of a standalone log, a manager and three replicas, on a manual clock.
//!
//! `xtask-years check SEED COUNT` fails on any violation. A host's name as the mode checks only
//! that host.

mod disk;
mod host;
mod model;
mod report;
mod topic;
mod usage;
mod workload;
mod year;

use std::ops::Range;
use std::process::Command;

use anyhow::{Result, bail, ensure};

use crate::host::HostKind;

fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [mode, seed, count] = &args[..] else { bail!("usage: xtask-years MODE SEED COUNT") };
    let first: u64 = seed.parse()?;
    let seeds = first..first + count.parse::<u64>()?;
    ensure!(!seeds.is_empty(), "the count must be at least 1");
    match HostKind::ALL.into_iter().find(|host| format!("{host:?}") == *mode) {
        Some(host) => check_host(host, seeds),
        None if mode == "check" => check(&seeds),
        None => bail!("unknown mode `{mode}`; use `check` or one of {:?}", HostKind::ALL),
    }
}

/// Checks the hosts concurrently. Each needs its own process, whose heap and descriptors it counts.
fn check(seeds: &Range<u64>) -> Result<()> {
    let program = std::env::current_exe()?;
    let numbers = [seeds.start, seeds.end - seeds.start].map(|it| it.to_string());
    let spawn = |host| Command::new(&program).arg(format!("{host:?}")).args(&numbers).spawn();
    let statuses = HostKind::ALL.map(spawn).map(|child| child?.wait());
    for status in statuses {
        ensure!(status?.success(), "a year failed; repeat it with `cargo xtask years --seed N`");
    }
    println!("years: no violation on any host; seeds {seeds:?}");
    Ok(())
}

fn check_host(host: HostKind, seeds: Range<u64>) -> Result<()> {
    let mut failed = Vec::new();
    for seed in seeds {
        if !year::run(host, seed)?.is_clean() {
            failed.push(seed);
        }
    }
    ensure!(failed.is_empty(), "{host:?} has violations with seeds {failed:?}");
    Ok(())
}
