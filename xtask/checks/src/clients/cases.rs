//! Per-client test cases and a crash during production.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::tally::Tally;

use super::install::{CASES, LISTED};
use super::suite::{Checks, Suite, concurrently, passed};

/// Returns the expected case count with every client installed.
pub(super) fn listed() -> usize {
    LISTED.iter().map(|client| client.cases().count()).sum()
}

/// Runs every client's cases and prints a summary per client.
pub(super) fn run(suite: Suite<'_>) -> Checks {
    concurrently(suite.clients, |client| {
        let (name, prefix) = (client.listed.name, suite.name("check", client));
        // The admin case creates its own topic.
        let cases = client.listed.cases().filter(|case| *case != "admin");
        let topics: Vec<_> = cases.map(|case| format!("{prefix}-{case}")).collect();
        let out = suite.prepare(&topics).and_then(|()| suite.output(client, &["check", &prefix]));
        let out = out.unwrap_or_else(|error| format!("failed all: {error:#}"));
        let check = |case| (format!("{name}: {case}"), outcome(&out, case));
        let checks: Checks = client.listed.cases().map(check).collect();
        println!("{name:<14} {} of {} cases", passed(&checks), CASES.len());
        for (case, why) in client.listed.lacks {
            println!("{name:<14} skips {case}: {why}");
        }
        checks
    })
}

/// Parses the result of one case from a client's output.
fn outcome(out: &str, case: &str) -> Result<()> {
    for line in out.lines() {
        if line.strip_prefix("ok ") == Some(case) {
            return Ok(());
        }
        if let Some(why) = line.strip_prefix("failed ") {
            let is_this = why.starts_with(&format!("{case}:")) || why.starts_with("all:");
            ensure!(!is_this, "{why}");
        }
    }
    bail!("it did not run")
}

/// Kills the broker while librdkafka produces, then checks every acknowledged record.
///
/// # Errors
///
/// Fails if the broker does not start again.
pub(super) fn kill_in_the_middle(
    suite: Suite<'_>,
    server: Broker,
    tally: &mut Tally,
) -> Result<Broker> {
    let client = suite.client("librdkafka")?;
    let bootstrap = server.bootstrap();
    let mut writer = client.command(&[&bootstrap, "stream", "20000", "killed"]);
    let writer = writer.stdout(Stdio::piped()).spawn().context("cannot start a writer")?;
    let mut server = server;
    for _ in 0..2 {
        thread::sleep(Duration::from_millis(1500));
        server = server.kill_and_start()?;
    }
    let written = writer.wait_with_output().context("cannot wait for the writer")?;
    let written = String::from_utf8_lossy(&written.stdout).into_owned();
    let name = "SIGKILL loses and duplicates no acknowledged record";
    tally.check(name, check_all_there(&bootstrap, &written));
    Ok(server)
}

fn check_all_there(bootstrap: &str, written: &str) -> Result<()> {
    let mut kcat = Command::new("timeout");
    kcat.args(["60", "kcat", "-b", bootstrap, "-C", "-t", "killed", "-o", "beginning", "-e", "-q"]);
    let read = workspace::output(&mut kcat)?;
    let read = String::from_utf8_lossy(&read);
    let acknowledged: BTreeSet<_> = written.lines().collect();
    let found: BTreeSet<_> = read.lines().collect();
    ensure!(acknowledged.len() > 10_000, "{} were acknowledged of 20000", acknowledged.len());
    let lost = acknowledged.difference(&found).count();
    ensure!(lost == 0, "{lost} of {} acknowledged records are lost", acknowledged.len());
    ensure!(read.lines().count() == found.len(), "found duplicate records");
    Ok(())
}
