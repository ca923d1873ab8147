//! Checks that our log directory lock and a JVM's exclude each other.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use alluvium_segment::DirLock;
use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::kafka::Kafka;
use xtask_rig::tally::Tally;

/// Locks in both orders, and again after each release.
pub(super) fn check(kafka: &Kafka, dir: &Path, tally: &mut Tally) -> Result<()> {
    workspace::empty_dir(dir)?;
    tally.check("our lock excludes a JVM", jvm_is_refused(kafka, dir));
    tally.check("a JVM's lock excludes us", we_are_refused(kafka, dir));
    Ok(())
}

fn jvm_is_refused(kafka: &Kafka, dir: &Path) -> Result<()> {
    let lock = DirLock::acquire(dir)?;
    let (mut probe, answer) = probe(kafka, dir)?;
    drop(probe.stdin.take());
    probe.wait().context("cannot wait for the JVM")?;
    drop(lock);
    ensure!(answer == "refused", "the JVM's lock attempt returned `{answer}`");
    Ok(())
}

fn we_are_refused(kafka: &Kafka, dir: &Path) -> Result<()> {
    let (mut probe, answer) = probe(kafka, dir)?;
    let ours = DirLock::acquire(dir);
    // The JVM releases the lock when its stdin is closed.
    drop(probe.stdin.take());
    probe.wait().context("cannot wait for the JVM")?;
    ensure!(answer == "locked", "the JVM returned `{answer}` for a free lock");
    ensure!(ours.is_err(), "we got a lock that a JVM holds");
    DirLock::acquire(dir).context("cannot lock after the JVM released the lock")?;
    Ok(())
}

/// Starts a JVM that tries to lock the directory, and returns its response.
fn probe(kafka: &Kafka, dir: &Path) -> Result<(Child, String)> {
    let mut java = kafka.java("harness.LockProbe");
    java.arg(dir.join(".lock")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = java.spawn().context("cannot start a JVM")?;
    let mut answer = String::new();
    let stdout = child.stdout.take().context("stdout is piped")?;
    BufReader::new(stdout).read_line(&mut answer).context("no response from the JVM")?;
    Ok((child, answer.trim().to_owned()))
}
