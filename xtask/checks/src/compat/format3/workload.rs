//! Writes a store with consumers and limits, its backup runs, and copies that SIGKILL interrupted.

use std::env;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use alluvium_segment::files::{JOURNAL, STORE_STATE_TOPIC};
use alluvium_store::{Config, Record, Store, WhenFull};
use anyhow::{Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::copy_tree;

use crate::compat::cli;
use crate::compat::store_workload::{append, open, record_at, small};
use crate::conformance::Alluvium;

/// A closed store with every lasting kind of state log entry.
pub(in crate::compat) const STATE: &str = "store-state";
/// Killed in an atomic write, between its two appends.
pub(super) const UNDECIDED: &str = "store-undecided";
/// Killed in an atomic write, after the decision and the first of two markers.
pub(super) const COMMITTED: &str = "store-committed";
/// Like [`COMMITTED`], without the segment data that only the journal made durable.
pub(super) const POWER_CUT: &str = "store-power-cut";
/// The backups of [`STATE`]. One atomic write precedes each run.
pub(in crate::compat) const BUCKET: &str = "runs-bucket";
pub(in crate::compat) const RUNS: u64 = 3;
pub(super) const CAP_BYTES: u64 = 8 << 20;

/// Writes the stores and the bucket into `work`.
pub(in crate::compat) fn write(work: &Path, alluvium: &Alluvium) -> Result<()> {
    write_logs(&work.join(STATE))?;
    for _ in 0..RUNS {
        let store = open(&work.join(STATE))?;
        transfer(&store)?;
        store.close()?;
        cli::run(alluvium, work, &format!("backup {STATE} {BUCKET}"))?;
    }
    kill_at_write(work, UNDECIDED, &["credits", "debits"], 2)?;
    kill_at_write(work, COMMITTED, &["credits", "debits"], 4)?;
    copy_tree(&work.join(COMMITTED), &work.join(POWER_CUT))?;
    for log in ["credits", "debits", STORE_STATE_TOPIC] {
        revert_segments(work, POWER_CUT, log)?;
    }
    Ok(fs::remove_dir_all(work.join(POWER_CUT).join("journaled-0"))?)
}

/// Runs the child process that [`kill_at_write`] interrupts.
pub(in crate::compat) fn write_until_killed(dir: &Path) -> Result<()> {
    let store = open(dir)?;
    // This batch is too large for the journal, so its commit syncs the segment.
    store.log("synced")?.append([Record::new("large", "x".repeat(200_000))])?;
    append(&store.log_with("journaled", one_segment(Config::new()))?, 0..12)?;
    transfer(&store)
}

fn write_logs(dir: &Path) -> Result<()> {
    let store = open(dir)?;
    for name in ["credits", "debits", "synced"] {
        store.log_with(name, one_segment(Config::new()))?;
    }
    append(&store.log_with("transfers", one_segment(Config::new()))?, 0..6)?;
    let capped = one_segment(Config::new().max_bytes(CAP_BYTES, WhenFull::Fail));
    append(&store.log_with("capped", capped)?, 0..6)?;

    let queue = store.log_with("queue", small(Config::queue()))?;
    let (slow, fast) = (queue.consumer("slow")?, queue.consumer("fast")?);
    append(&queue, 0..48)?;
    slow.ack(18)?;
    fast.ack(40)?;

    let truncated = store.log_with("truncated", small(Config::new()))?;
    append(&truncated, 0..30)?;
    // This offset is inside a batch.
    truncated.truncate(22)?;
    append(&truncated, 30..33)?;
    store.run_maintenance()?;
    Ok(store.close()?)
}

/// Returns `config` with small indexes, because a killed store leaves them preallocated.
pub(in crate::compat) fn one_segment(config: Config) -> Config {
    config.set("segment.index.bytes", 1024)
}

/// Acknowledges the next transfer, and appends its debit and its credit, in one atomic write.
fn transfer(store: &Store) -> Result<()> {
    let ledger = store.log("transfers")?.consumer("ledger")?;
    let number = ledger.position();
    let write = store.atomic().ack(&ledger, number);
    let write = write.append(&store.log("debits")?, [record_at("debit", number)]);
    write.append(&store.log("credits")?, [record_at("credit", number)]).commit()?;
    Ok(())
}

/// Replaces the segments of `log` in the store `name` by those of [`STATE`].
pub(in crate::compat) fn revert_segments(work: &Path, name: &str, log: &str) -> Result<()> {
    for synced in workspace::segments(&work.join(format!("{STATE}/{log}-0")))? {
        fs::copy(&synced, work.join(name).join(synced.strip_prefix(work.join(STATE))?))?;
    }
    Ok(())
}

/// Copies [`STATE`] to `name`, and kills a writer in place of its `nth` write to any of `logs`. An
/// atomic write visits its logs in no fixed order.
pub(in crate::compat) fn kill_at_write(
    work: &Path,
    name: &str,
    logs: &[&str],
    nth: u32,
) -> Result<()> {
    let (dir, mut segments) = (work.join(name), Vec::new());
    copy_tree(&work.join(STATE), &dir)?;
    for log in logs {
        segments.extend(workspace::segments(&dir.join(format!("{log}-0")))?);
    }
    let mut strace = strace_killing("pwrite64", &segments, nth);
    expect_kill(strace.arg(env::current_exe()?).args(["compat", "--write-in"]).arg(&dir))?;
    let has_lap = |file| fs::read(dir.join(file)).is_ok_and(|it| it.starts_with(b"ALVJ"));
    ensure!(JOURNAL.into_iter().any(has_lap), "{name} has no live journal");
    Ok(())
}

/// Returns an `strace` command that kills its program in place of the `nth` `call` on `paths`.
pub(in crate::compat) fn strace_killing(call: &str, paths: &[PathBuf], nth: u32) -> Command {
    let mut strace = workspace::command("strace");
    strace.args(["-f", "-o", "/dev/null"]);
    for path in paths {
        strace.arg("-P").arg(path);
    }
    strace.arg(format!("--inject={call}:error=EIO:signal=KILL:when={nth}"));
    strace
}

/// Runs a command, and fails unless SIGKILL ends it.
pub(in crate::compat) fn expect_kill(command: &mut Command) -> Result<()> {
    let status = command.status()?;
    ensure!(
        status.signal() == Some(9),
        "`{}` was not killed ({status})",
        workspace::shown(command)
    );
    Ok(())
}
