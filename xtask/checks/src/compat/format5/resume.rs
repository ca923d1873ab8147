//! Resume points of a manager and of a store.

use std::path::Path;

use alluvium_log_manager::{Log, NewLog};
use alluvium_recovery::TopicPartition;
use alluvium_segment::files::RESUME_POINT;
use alluvium_store::{Config, Record};
use anyhow::{Context, Result, ensure};
use xtask_rig::kafka::copy_tree;

use super::stored_value;
use crate::compat::format3::workload::one_segment;
use crate::compat::format3::{copy_out, open_copy};
use crate::compat::store_workload::{append, open, record_at};
use crate::compat::tally::ReleaseTally;
use crate::compat::{cli, compare, record, stores, workload};
use crate::conformance::Alluvium;
use crate::crash::resumed::{self, recover};

/// A killed manager. Producer state, aborts and leader epochs precede the point of its log.
const MANAGED: &str = "managed-resumed";
/// A killed store.
const STORE: &str = "store-resumed";
/// The log whose point a clean shutdown wrote.
const REOPENED: &str = "reopened";
/// The log whose point is inside a committed, an aborted and an open transaction.
const SPANNED: &str = "spanned";

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    tally.check(MANAGED, check_managed(work, alluvium));
    tally.check("resume points of a store", check_store_points(work));
    tally.check(STORE, stores::check_store(&work.join(STORE), alluvium));
}

/// Checks that recovery starts at the point, and agrees with the release and with a full scan.
fn check_managed(work: &Path, alluvium: &Alluvium) -> Result<()> {
    let dir = work.join(MANAGED);
    cli::verify(alluvium, &dir)?;
    let (_manager, logs) = recover(&copy_out(work, MANAGED)?, false)?;
    let log = logs.first().context("the fixture has no log")?;
    check_skipped(&dir, log)?;
    compare(&dir, &workload::describe(log)?)?;
    let (_scanner, scanned) = recover(&dir, true)?;
    resumed::compare(&logs, &scanned)?;
    workload::check_append(log)
}

fn check_store_points(work: &Path) -> Result<()> {
    let store = open_copy(work, STORE, |_| Ok(()))?;
    for name in [REOPENED, SPANNED] {
        check_skipped(&work.join(STORE), store.log(name)?.raw())?;
    }
    Ok(())
}

/// Checks that recovery skipped exactly the bytes below the point in the unopened `original`.
fn check_skipped(original: &Path, log: &Log) -> Result<()> {
    let (name, recovered) = (log.name(), &log.load_report().recovered);
    let file = original.join(format!("{name}/{RESUME_POINT}"));
    let position: u64 = stored_value(&file, "position")?.parse()?;
    ensure!(
        position > 0
            && recovered.iter().any(|it| it.skipped_bytes == position && it.batch_count > 0),
        "recovery of {name} did not resume at byte {position}: {recovered:?}"
    );
    Ok(())
}

pub(super) fn write(work: &Path) -> Result<()> {
    let live = tempfile::tempdir()?;
    write_managed(&live.path().join(MANAGED), &work.join(MANAGED))?;
    write_store(&live.path().join(STORE), &work.join(STORE))?;
    record(&work.join(STORE), &stores::describe(&open_copy(work, STORE, |_| Ok(()))?)?)
}

fn write_managed(live: &Path, killed: &Path) -> Result<()> {
    let (manager, _) = recover(live, false)?;
    let log = manager.get_or_create(&TopicPartition::new("events", 0), &NewLog::new())?;
    workload::fill(&log)?;
    ensure!(log.hosting().advance_resume_point()?, "{} has no resume point", log.name());
    workload::check_append(&log)?;
    // The flush stores the new leader epoch.
    log.flush(true)?;
    manager.write_checkpoints();
    copy_tree(live, killed)?;
    record(killed, &workload::describe(&log)?)
}

fn write_store(live: &Path, killed: &Path) -> Result<()> {
    // A marker has the current time, and must not roll the segment.
    let config =
        || one_segment(Config::new()).set("index.interval.bytes", 300).set("segment.ms", i64::MAX);
    let store = open(live)?;
    // A shutdown writes a point only in a segment of at least 256 KiB.
    store.log_with(REOPENED, config())?.append([Record::new("large", "x".repeat(1 << 18))])?;
    store.close()?;

    let store = open(live)?;
    append(&store.log(REOPENED)?, 1..7)?;
    let log = store.log_with(SPANNED, config())?;
    append(&log, 0..12)?;
    let [mut committed, mut aborted, mut undecided] = [(); 3].map(|()| log.transaction());
    committed.append([record_at("committed", 12)])?;
    aborted.append([record_at("aborted", 13)])?;
    undecided.append([record_at("open", 14)])?;
    ensure!(log.raw().hosting().advance_resume_point()?, "{SPANNED} has no resume point");
    committed.commit()?;
    aborted.abort()?;
    append(&log, 17..23)?;
    // The copy must not race with a background flush.
    for name in store.log_names() {
        store.log(&name)?.raw().flush(false)?;
    }
    copy_tree(live, killed)
}
