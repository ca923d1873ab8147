//! `oracle`: checks our output and our files against a live Kafka.

mod brokers;
mod cleaning;
mod corruption;
mod dump_log;
mod expected;
mod indexed;
mod layouts;
mod lock;
mod modes;
mod ours;
mod plan;
mod resumed;
mod rounds;
mod salvaged;
mod scenarios;
mod written;

use std::path::Path;

use anyhow::{Result, ensure};
use xtask::{flags, workspace};
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::Tally;

use crate::conformance::{self, Alluvium};
use crate::golden;

/// The minimum number of checks in a full run, which guards against silent skips.
const MIN_CHECKS: usize = 2_000;

/// The seed of the generated disk. It differs from the committed fixture's seed.
const SEED: u64 = 2;

/// Runs the selected parts.
pub(crate) fn run(flags: &flags::Oracle) -> Result<()> {
    let kafka = Kafka::ready()?;
    let work = workspace::scratch().join("oracle");
    workspace::empty_dir(&work)?;
    let mut tally = Tally::default();
    let wanted = |part: &str| flags.only.as_ref().is_none_or(|only| part == only);
    if wanted("lock") {
        lock::check(&kafka, &work.join("lock"), &mut tally)?;
    }
    if wanted("written") {
        written::check(&kafka, &work.join("written"), &mut tally)?;
    }
    if wanted("resumed") {
        resumed::check(&kafka, &work.join("resumed"), &mut tally);
    }
    if wanted("rounds") && !flags.no_broker {
        rounds::check(&kafka, &work.join("rounds"), &mut tally)?;
    }
    if wanted("cleaning") && !flags.no_broker {
        cleaning::check(&kafka, &work.join("cleaning"), &mut tally)?;
    }
    if wanted("salvaged") && !flags.no_broker {
        salvaged::check(&kafka, &work.join("salvaged"), &mut tally)?;
    }
    if wanted("indexed") && !flags.no_broker {
        tally.check("Kafka compacts an indexed log", indexed::check(&kafka, &work.join("indexed")));
    }
    if wanted("layouts") && !flags.no_broker {
        layouts::check(&kafka, &mut tally)?;
    }
    if wanted("brokers") && !flags.no_broker {
        brokers::check(&kafka, &work.join("brokers"), &mut tally)?;
    }
    if wanted("dump-log") && !flags.no_broker {
        dump_log::check(&kafka, &work.join("dump-log"), &mut tally)?;
    }
    if wanted("disk") {
        let seed = (!flags.no_broker).then_some(flags.seed.unwrap_or(SEED));
        disk(&kafka, seed, &work, &mut tally)?;
    }
    let checks = tally.checks();
    tally.finish()?;
    let is_whole = !flags.no_broker && flags.only.is_none();
    ensure!(
        !is_whole || checks >= MIN_CHECKS,
        "{checks} checks ran, expected at least {MIN_CHECKS}"
    );
    Ok(())
}

/// Compares our dumps of valid and corrupt files with Kafka's dump tool. Generates a disk from
/// `seed`, or uses the committed one.
fn disk(kafka: &Kafka, seed: Option<u64>, work: &Path, tally: &mut Tally) -> Result<()> {
    let alluvium = Alluvium::build()?;
    let disk = match seed {
        Some(seed) => {
            println!("oracle: a fresh disk with seed {seed}");
            golden::make_disk(kafka, seed, work)?;
            conformance::check(&alluvium, &work.join("disk"), tally)?;
            work.join("disk")
        }
        None => golden::unpacked()?.swap_remove(0),
    };
    modes::check(kafka, &alluvium, &disk.join("clean"), &modes::EVERY, tally)?;
    modes::check(kafka, &alluvium, &disk.join("unclean"), &modes::EVERY, tally)?;
    let damaged = work.join("damaged");
    corruption::make(&disk.join("clean"), &damaged)?;
    modes::check(kafka, &alluvium, &damaged, &modes::DEEP, tally)
}
