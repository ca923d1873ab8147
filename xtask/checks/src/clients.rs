//! `clients`: tests the broker with real Kafka clients.

mod cases;
mod coordinator;
mod groups;
mod hostile;
mod install;
mod matrix;
mod member;
mod soak;
mod suite;
mod tools;
mod transactions;

use std::path::Path;
use std::thread;
use std::time::Duration;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use anyhow::{Result, bail};
use xtask::{flags, workspace};
use xtask_rig::broker::Broker;
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::Tally;

use self::install::Installed;
use self::suite::{Suite, count};
pub(crate) use self::suite::{Target, run_basics, run_suite};

/// Deletes files promptly, because the soak test deletes many topics.
const SETTINGS: [&str; 2] =
    ["log.segment.delete.delay.ms=1000", "log.retention.check.interval.ms=1000"];

/// Runs the test cases or the soak test.
///
/// # Errors
///
/// Fails if a case fails or a record is lost.
pub(crate) fn run(flags: &flags::Clients) -> Result<()> {
    if let Some(bootstrap) = &flags.bootstrap {
        let target = Target {
            bootstrap,
            prefix: &format!("clients-{}-", SystemClock.now().get()),
            replication_factor: flags.replication_factor.unwrap_or(1),
            transactions: flags.transactions,
            env: &[],
        };
        let mut tally = Tally::default();
        run_suite(&Kafka::ready()?, target, &mut tally)?;
        return tally.finish();
    }
    match flags.soak {
        Some(seconds) => soak::run(seconds),
        None => run_cases(),
    }
}

/// Runs every case once.
///
/// # Errors
///
/// Fails if a case failed, or fewer ran than are listed.
fn run_cases() -> Result<()> {
    let (scratch, kafka) = (install::scratch(), Kafka::ready()?);
    let clients = Installed::all(&kafka)?;
    let data = scratch.join("data");
    workspace::empty_dir(&data)?;
    let binary = Broker::build()?;
    let server = start_broker(&binary, &data, &scratch)?;
    let mut tally = Tally::default();
    let bootstrap = server.bootstrap();
    let target = Target {
        bootstrap: &bootstrap,
        prefix: "",
        replication_factor: 1,
        transactions: false,
        env: &[],
    };
    let suite = Suite { clients: &clients, target };
    let mut groups = groups::all(suite);
    thread::scope(|scope| {
        let threads = [
            scope.spawn(|| suite.run(&mut groups)),
            scope.spawn(|| tools::topics(suite, &kafka)),
            scope.spawn(|| tools::groups(suite, &kafka)),
        ];
        let resumed = coordinator::resume_from_kafka(suite, &kafka, &binary);
        tally.check("a group resumes from offsets that Kafka wrote", resumed);
        count(&mut tally, threads.into_iter().flat_map(suite::join).collect());
    });
    // These checks have a deadline, so they do not compete with the others for CPU time.
    count(&mut tally, coordinator::unsupported(suite));
    hostile::run(&server, &mut tally);
    let server = cases::kill_in_the_middle(suite, server, &mut tally)?;
    count(&mut tally, groups::run(&mut groups, &[groups::RECONNECT, groups::COMMIT]));
    // The groups are now empty, so no member can repeat a commit that the broker loses.
    let server = server.kill_and_start()?;
    let decoded = coordinator::kafka_decodes(&kafka, &data, &groups);
    tally.check("Kafka's dump tool decodes the committed offsets", decoded);
    count(&mut tally, groups::run(&mut groups, &[groups::RESUME]));
    tally.check("SIGTERM leaves the clean-shutdown marker", server.stop_cleanly(&data));
    let (ran, listed) = (tally.checks(), listed());
    tally.finish()?;
    if ran < listed {
        bail!("only {ran} of {listed} cases ran");
    }
    Ok(())
}

/// Returns the expected case count with every client installed.
fn listed() -> usize {
    let (kill_and_stop, offset_formats) = (2, 2);
    let coordinator = groups::listed() + coordinator::UNSUPPORTED.len() + offset_formats;
    matrix::listed()
        + cases::listed()
        + hostile::listed()
        + tools::listed()
        + coordinator
        + kill_and_stop
}

fn start_broker(binary: &Path, data: &Path, scratch: &Path) -> Result<Broker> {
    let broker = Broker::spawn(binary, data, &scratch.join("broker.log"), &SETTINGS)?;
    broker.limit(Duration::from_secs(30)).ready()
}
