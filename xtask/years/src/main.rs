//! Simulates a year of a standalone log, a manager and three replicas, on a manual clock.
//!
//! `xtask-years check SEED COUNT` fails on any violation. `xtask-years find SEED COUNT` fails
//! unless it finds every known fault of release 689a62e1. A host's name as the mode checks only
//! that host.
#![forbid(unsafe_code)]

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

use crate::host::HostKind::{self, Manager, Replicas, Standalone};
use crate::report::Fault;
use crate::topic::{COMPACT, COMPACT_DELETE, JITTERED, Topic};

/// The faults of release 689a62e1. Each names the topic that must show it, if only one can.
const KNOWN_FAULTS: [(HostKind, Fault, Option<&Topic>); 8] = [
    // A replica was away for longer than `delete.retention.ms`.
    (Replicas, Fault::RevivedKey, Some(&COMPACT)),
    (Replicas, Fault::AbortedRecord, Some(&COMPACT)),
    // `clean_log` ran during a move.
    (Manager, Fault::RevivedKey, Some(&COMPACT)),
    // A pass filled the dedupe buffer.
    (Manager, Fault::StaleConsumer, Some(&COMPACT)),
    // A bit flipped.
    (Manager, Fault::RetentionStopped, Some(&COMPACT_DELETE)),
    (Standalone, Fault::ProducersKept, None),
    (Standalone, Fault::SpaceWithheld, None),
    (Standalone, Fault::ShortSegments, Some(&JITTERED)),
];

fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [mode, seed, count] = &args[..] else { bail!("usage: xtask-years MODE SEED COUNT") };
    let first: u64 = seed.parse()?;
    let seeds = first..first + count.parse::<u64>()?;
    ensure!(!seeds.is_empty(), "the count must be at least 1");
    match HostKind::ALL.into_iter().find(|host| format!("{host:?}") == *mode) {
        Some(host) => check_host(host, seeds),
        None if mode == "check" => check(&seeds),
        None if mode == "find" => find(seeds),
        None => bail!("unknown mode `{mode}`; use check, find or one of {:?}", HostKind::ALL),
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

fn find(seeds: Range<u64>) -> Result<()> {
    let mut missing = KNOWN_FAULTS.to_vec();
    for seed in seeds {
        for host in HostKind::ALL {
            // The fault of a move would be mistaken for that of an outage.
            let is_ambiguous = host == Replicas && host.cleans_moving_logs(seed);
            if !is_ambiguous && missing.iter().any(|it| it.0 == host) {
                let report = year::run(host, seed)?;
                missing.retain(|&(on, fault, topic)| on != host || !report.has(fault, topic));
            }
        }
    }
    let missing: Vec<_> = missing.iter().map(|(host, fault, _)| (host, fault)).collect();
    ensure!(missing.is_empty(), "the checker misses {missing:?}");
    println!("years: the checker finds all {} faults of the release", KNOWN_FAULTS.len());
    Ok(())
}
