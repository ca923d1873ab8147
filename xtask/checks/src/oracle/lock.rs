//! Checks that our log directory lock and a JVM's exclude each other.

use std::path::Path;

use alluvium_segment::DirLock;
use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::kafka::Kafka;
use xtask_rig::process::Responder;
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
    let (_, answer) = probe(kafka, dir)?;
    drop(lock);
    ensure!(answer == "refused", "the JVM's lock attempt returned `{answer}`");
    Ok(())
}

fn we_are_refused(kafka: &Kafka, dir: &Path) -> Result<()> {
    let (jvm, answer) = probe(kafka, dir)?;
    let ours = DirLock::acquire(dir);
    drop(jvm);
    ensure!(answer == "locked", "the JVM returned `{answer}` for a free lock");
    ensure!(ours.is_err(), "we got a lock that a JVM holds");
    DirLock::acquire(dir).context("cannot lock after the JVM released the lock")?;
    Ok(())
}

/// Starts a JVM that tries to lock the directory until it is dropped, and returns its response.
fn probe(kafka: &Kafka, dir: &Path) -> Result<(Responder, String)> {
    let mut jvm = Responder::start(kafka.java("harness.LockProbe").arg(dir.join(".lock")))?;
    jvm.line().map(|answer| (jvm, answer))
}
