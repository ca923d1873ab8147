//! Writes a store with many logs, interrupted atomic writes, and buckets with unreleased leases.

use std::path::Path;
use std::thread;
use std::time::Duration;

use alluvium_recovery::checked_lines;
use alluvium_segment::files::{IDLE_LOGS, JOURNAL, STORE_STATE_TOPIC};
use alluvium_store::{Config, Log, Record, Store};
use anyhow::{Context, Result, anyhow};
use fs_err as fs;
use rustix::process::{Signal, getpid, kill_process};
use xtask::workspace;
use xtask_rig::kafka::copy_tree;
use xtask_rig::wait;

use crate::compat::format3::workload::{
    BUCKET, STATE, expect_kill, kill_at_write, one_segment, revert_segments, strace_killing,
};
use crate::compat::store_workload::{append, open, record_at, small};

/// A closed store with key indexes, and with enough logs for an idle list.
pub(super) const MANY: &str = "store-many";
/// [`MANY`] after more appends, three trims and SIGKILL.
pub(in crate::compat) const MANY_KILLED: &str = "store-many-killed";
/// Killed in an atomic write, after its sync and before it confirmed the tentative entries.
pub(super) const TENTATIVE: &str = "store-tentative";
/// Like [`TENTATIVE`], after a power failure before the sync that lost one of the two batches.
pub(super) const TORN: &str = "store-torn";
/// The lease of a killed backup is valid for a thousand years.
pub(super) const HELD_BUCKET: &str = "held-bucket";
/// The lease of a killed backup has expired.
pub(super) const EXPIRED_BUCKET: &str = "expired-bucket";
pub(super) const LEASE_DIR: &str = "alluvium-lease";

/// The number of logs whose name starts with `idle-`.
pub(super) const IDLE_COUNT: usize = 17;
/// The trims of [`MANY_KILLED`]. Each is inside a batch, and only the first rewrites a checkpoint.
pub(super) const TRIMS: [u64; 3] = [4, 16, 19];
/// The threads that write to the log `rounds`, and the atomic writes of each.
pub(super) const WRITERS: u64 = 4;

/// Writes the stores and the buckets into `work`, which has the directories of format 3.
pub(in crate::compat) fn write(work: &Path, alluvium: &Path) -> Result<()> {
    write_many(&work.join(MANY))?;
    copy_tree(&work.join(MANY), &work.join(MANY_KILLED))?;
    let mut child = workspace::command(std::env::current_exe()?);
    expect_kill(child.args(["compat", "--write-in"]).arg(work.join(MANY_KILLED)))?;

    // Startup removes two old `commit` entries. The third write has the tentative entries.
    kill_at_write(work, TENTATIVE, &[STORE_STATE_TOPIC], 4)?;
    copy_tree(&work.join(TENTATIVE), &work.join(TORN))?;
    revert_segments(work, TORN, "credits")?;
    let journal = JOURNAL.map(|file| work.join(TORN).join(file));
    journal.iter().filter(|it| it.exists()).try_for_each(fs::remove_file)?;

    kill_backup(work, alluvium, HELD_BUCKET, "365000d")?;
    kill_backup(work, alluvium, EXPIRED_BUCKET, "1s")
}

/// Runs the child process that writes [`MANY_KILLED`].
pub(in crate::compat) fn write_until_killed(dir: &Path) -> Result<()> {
    let store = Store::options().maintenance_interval(Duration::from_secs(1)).open(dir)?;
    append(&store.log("idle-0")?, 3..6)?;
    wait::until(wait::TIMEOUT, "the logs to become idle", || {
        let list = fs::read(dir.join(IDLE_LOGS))?;
        let is_idle = |line: &[&str; 9]| line[0].starts_with("idle-") && line[5] == "false";
        Ok(checked_lines::parse(&list).filter(is_idle).count() >= IDLE_COUNT)
    })?;
    store.log("keyed")?.append([record_at("key-1", 999)])?;
    for offset in TRIMS {
        store.log("trimmed")?.trim(offset)?;
    }
    Ok(kill_process(getpid(), Signal::KILL)?)
}

fn write_many(dir: &Path) -> Result<()> {
    let store = open(dir)?;
    let log = |name: &str| store.log_with(name, one_segment(Config::new()));
    for number in 0..IDLE_COUNT {
        append(&log(&format!("idle-{number}"))?, 0..3)?;
    }
    append(&store.log_with("trimmed", small(Config::new()))?, 0..30)?;
    write_keyed(&log("keyed")?)?;
    write_rounds(&store, &log("rounds")?)?;

    // The trim deletes the commit marker at the consumer's position.
    let gap = log("gap")?;
    store.atomic().append(&gap, [record_at("consumed", 0)]).commit()?;
    append(&gap, 2..5)?;
    gap.consumer("reader")?.ack(0)?;
    gap.trim(2)?;
    Ok(store.close()?)
}

/// Writes two sealed segments. The first has several index blocks and two undecided transactions.
fn write_keyed(log: &Log) -> Result<()> {
    append(log, 0..72)?;
    let (mut committed, mut aborted) = (log.transaction(), log.transaction());
    committed.append([record_at("key-10", 72)])?;
    aborted.append([record_at("key-11", 73)])?;
    log.raw().roll()?;
    committed.commit()?;
    aborted.abort()?;
    append(log, 0..6)?;
    log.append([Record::tombstone("key-12")])?;
    log.raw().roll()?;
    append(log, 0..3)?;
    log.latest("key-71")?.context("key-71 is missing").map(drop)
}

/// Makes concurrent atomic writes, so that some share a round.
fn write_rounds(store: &Store, log: &Log) -> Result<()> {
    let write = |number| store.atomic().append(log, [record_at("round", number)]).commit();
    let writer = || (0..WRITERS).try_for_each(|number| write(number).map(drop));
    thread::scope(|scope| {
        let threads: Vec<_> = (0..WRITERS).map(|_| scope.spawn(writer)).collect();
        for thread in threads {
            thread.join().map_err(|_panic| anyhow!("a writer panicked"))??;
        }
        Ok(())
    })
}

/// Copies [`BUCKET`] to `name`, and kills a backup that has taken the lease before it deletes the
/// previous lease object.
fn kill_backup(work: &Path, alluvium: &Path, name: &str, lease: &str) -> Result<()> {
    let bucket = work.join(name);
    copy_tree(&work.join(BUCKET), &bucket)?;
    let previous = workspace::entries(&bucket.join(LEASE_DIR))?;
    let mut strace = strace_killing("/^unlink", &previous, 1);
    strace.arg(alluvium).arg("backup").args([work.join(STATE), bucket]);
    expect_kill(strace.args(["--lease", lease]))
}
