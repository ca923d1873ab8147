//! Checks what format 3 adds: the journal, the state log, the loss-tracking files and backup runs.

pub(super) mod workload;

use std::path::{Path, PathBuf};

use alluvium_store::{ErrorKind, Record, Store};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde_json::Value;
use xtask::workspace;
use xtask_rig::kafka::copy_tree;

use self::workload::{BUCKET, CAP_BYTES, COMMITTED, POWER_CUT, RUNS, STATE, UNDECIDED};
use super::store_workload::open;
use super::stores::{check_store, describe, restore, same_records};
use super::tally::ReleaseTally;
use super::{cli, compare, read, record};
use crate::conformance::Alluvium;

/// Runs the checks that need an unopened store first, each on a copy.
pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    for (name, is_committed) in [(UNDECIDED, false), (COMMITTED, true), (POWER_CUT, true)] {
        tally.check(&format!("{name}, atomic write"), check_atomic_write(work, name, is_committed));
    }
    tally.check("queue and size cap", check_limits(work));
    tally.check("start file", check_lost_start(work));
    tally.check("durable offset", check_lost_tail(work));
    tally.check(BUCKET, check_runs(work, alluvium));
    // `verify` correctly rejects a store whose journal has batches that the segments lack.
    let recovered = cli::run(alluvium, work, &format!("recover {POWER_CUT}"));
    tally.check("journal replay by `recover`", recovered.map(drop));
    for name in [STATE, UNDECIDED, COMMITTED, POWER_CUT] {
        tally.check(name, check_store(&work.join(name), alluvium));
    }
    tally.check("new backup run", check_new_run(work, alluvium));
}

/// Records what the current code finds in each store and run, and leaves them unchanged.
pub(super) fn record_all(work: &Path, alluvium: &Alluvium) -> Result<()> {
    for name in [STATE, UNDECIDED, COMMITTED, POWER_CUT] {
        record(&work.join(name), &describe(&open_copy(work, name, |_| Ok(()))?)?)?;
    }
    for run in 1..=RUNS {
        let dir = restore(work, alluvium, &format!("run-{run}"), BUCKET, &format!(" --run {run}"))?;
        record(&dir, &describe(&open(&dir)?)?)?;
        fs::remove_dir_all(dir)?;
    }
    record(&work.join(BUCKET), &list_runs(work, alluvium)?)
}

/// Copies a store out of the fixture, applies `change` to the copy and opens it.
pub(super) fn open_copy(
    work: &Path,
    name: &str,
    change: impl FnOnce(&Path) -> Result<()>,
) -> Result<Store> {
    let copy = copy_out(work, name)?;
    change(&copy)?;
    open(&copy)
}

/// Copies a directory out of the fixture, in place of the previous copy.
pub(super) fn copy_out(work: &Path, name: &str) -> Result<PathBuf> {
    let copy = work.with_extension("copy");
    workspace::empty_dir(&copy)?;
    copy_tree(&work.join(name), &copy)?;
    Ok(copy)
}

/// Checks that the interrupted atomic write took effect in both logs and the consumer, or in none.
pub(super) fn check_atomic_write(work: &Path, name: &str, is_committed: bool) -> Result<()> {
    let store = open_copy(work, name, |_| Ok(()))?;
    compare(&work.join(name), &describe(&store)?)?;
    let found = [
        store.log("debits")?.records(..).count() as u64,
        store.log("credits")?.records(..).count() as u64,
        store.log("transfers")?.consumer("ledger")?.position(),
    ];
    let expected = [RUNS + u64::from(is_committed); 3];
    ensure!(found == expected, "debits, credits and position are {found:?}, expected {expected:?}");
    let journaled = store.log("journaled")?.records(..).count();
    ensure!(journaled == 12, "{journaled} of 12 journaled records remain");
    Ok(())
}

/// Checks that the limits in the state log still apply.
fn check_limits(work: &Path) -> Result<()> {
    let store = open_copy(work, STATE, |_| Ok(()))?;
    let queue = store.log("queue")?;
    queue.consumer("slow")?.ack(35)?;
    store.run_maintenance()?;
    ensure!(queue.start_offset() == 36, "the queue starts at {}, not 36", queue.start_offset());
    let (capped, value) = (store.log("capped")?, vec![0; 1 << 18]);
    let mut appends = (0..=CAP_BYTES >> 18).map(|_| capped.append([Record::new("key", &value)]));
    let error = appends.find_map(Result::err).context("the size cap is not enforced")?;
    ensure!(error.kind() == ErrorKind::Full, "an append at the cap failed with {error:?}");
    Ok(())
}

/// Checks that a lost first segment is reported in a log whose retention could have deleted it.
fn check_lost_start(work: &Path) -> Result<()> {
    let store = open_copy(work, "store-clean", |dir| {
        let first = workspace::segments(&dir.join("retained-0"))?.swap_remove(0);
        let mut files = workspace::entries(&dir.join("retained-0"))?;
        files.retain(|it| it.file_stem() == first.file_stem());
        Ok(files.iter().try_for_each(fs::remove_file)?)
    })?;
    ensure!(store.log("retained")?.records(..).any(|it| it.is_err()), "the loss is not reported");
    Ok(())
}

/// Checks that the loss of synced records is reported in a log that no checkpoint has.
fn check_lost_tail(work: &Path) -> Result<()> {
    let store = open_copy(work, UNDECIDED, |dir| {
        Ok(fs::write(&workspace::segments(&dir.join("synced-0"))?[0], "")?)
    })?;
    ensure!(store.log("synced")?.records(..).any(|it| it.is_err()), "the loss is not reported");
    Ok(())
}

/// Checks that each run is listed with all its released fields, and restores its own records.
fn check_runs(work: &Path, alluvium: &Alluvium) -> Result<()> {
    cli::verify_bucket(alluvium, &work.join(BUCKET))?;
    let (old, new) = (read(&work.join(BUCKET).with_extension("txt"))?, list_runs(work, alluvium)?);
    ensure!(old.lines().count() == new.lines().count(), "the runs are {new}, expected {old}");
    for (old, new) in old.lines().zip(new.lines()) {
        let (old, new): (Value, Value) = (old.parse()?, new.parse()?);
        for (field, value) in old.as_object().context("a run is not an object")? {
            ensure!(new.get(field) == Some(value), "`{field}` of {new} was {value}");
        }
    }
    for run in 1..=RUNS {
        let dir = restore(work, alluvium, &format!("run-{run}"), BUCKET, &format!(" --run {run}"))?;
        check_store(&dir, alluvium).with_context(|| format!("run {run}"))?;
    }
    Ok(())
}

/// Checks that a new run continues the numbering, and that pruning keeps a released run whole.
fn check_new_run(work: &Path, alluvium: &Alluvium) -> Result<()> {
    cli::run(alluvium, work, &format!("backup {STATE} {BUCKET} --keep 2"))?;
    let kept = restore(work, alluvium, "run-kept", BUCKET, &format!(" --run {RUNS}"))?;
    compare(&work.join(format!("run-{RUNS}")), &describe(&open(&kept)?)?)?;
    let new = restore(work, alluvium, "run-new", BUCKET, &format!(" --run {}", RUNS + 1))?;
    same_records(&open(&new)?, &open(&work.join(STATE))?)
}

fn list_runs(work: &Path, alluvium: &Alluvium) -> Result<String> {
    Ok(String::from_utf8(cli::run(alluvium, work, &format!("runs --json {BUCKET}"))?)?)
}
