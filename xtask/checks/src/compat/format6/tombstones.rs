//! The ledger's `tombstones.from`, which lets a consumer seek into a compacted range.

use std::path::Path;

use alluvium_recovery::evidence::Ledger;
use alluvium_segment::Io;
use alluvium_store::{Config, ErrorKind, Record};
use anyhow::{Result, ensure};
use xtask_rig::wait::eventually;

use crate::compat::format3::copy_out;
use crate::compat::store_workload::{append, open, small};
use crate::compat::tally::ReleaseTally;

const STORE: &str = "store-tombstones";
/// The offset of the only tombstone, which compaction has removed.
const TOMBSTONE: u64 = 12;

pub(super) fn check(work: &Path, tally: &mut ReleaseTally) {
    tally.check(&format!("{STORE}, seek"), check_seek(work));
}

/// Checks that `tombstones.from` bounds a seek, and that the last gap does so without it.
fn check_seek(work: &Path) -> Result<()> {
    let copy = copy_out(work, STORE)?;
    check_first_position(&copy, TOMBSTONE + 1)?;

    let copy = copy_out(work, STORE)?;
    let (io, partition) = (Io::new(), copy.join("table-0"));
    let gapless_from = gapless_from(&copy)?;
    ensure!(gapless_from > TOMBSTONE + 1, "the last gap ends at offset {gapless_from}");
    let mut ledger = Ledger::read(&io, &partition)?;
    ledger.tombstones_from = None;
    ledger.write(&io, &partition)?;
    check_first_position(&copy, gapless_from)
}

/// Returns the offset from which the table has every record.
fn gapless_from(dir: &Path) -> Result<u64> {
    let (store, mut run) = (open(dir)?, 0..0);
    for record in store.log("table")?.records(..) {
        let offset = record?.offset;
        run = if offset == run.end { run.start } else { offset }..offset + 1;
    }
    store.close()?;
    Ok(run.start)
}

/// Checks that a consumer can seek to `offset`, but not to the offset before it.
fn check_first_position(dir: &Path, offset: u64) -> Result<()> {
    let store = open(dir)?;
    let consumer = store.log("table")?.consumer("reader")?;
    let result = consumer.seek(offset - 1).map_err(|error| error.kind());
    ensure!(result == Err(ErrorKind::OutOfRange), "a seek below {offset} returned {result:?}");
    consumer.seek(offset)?;
    Ok(store.close()?)
}

pub(super) fn write(work: &Path) -> Result<()> {
    let store = open(&work.join(STORE))?;
    let config = small(Config::compacted()).set("min.cleanable.dirty.ratio", 0);
    let log = store.log_with("table", config.set("delete.retention.ms", 0))?;
    append(&log, 0..TOMBSTONE)?;
    log.append([Record::tombstone("key-5")])?;
    // The first pass sets the delete horizon, and a later one removes the tombstone.
    eventually("the removal of the tombstone", || {
        append(&log, 12..24)?;
        log.raw().roll()?;
        store.run_maintenance()?;
        let tombstone = log.records(TOMBSTONE..=TOMBSTONE).next().transpose()?;
        ensure!(tombstone.is_none(), "offset {TOMBSTONE} still has a record");
        Ok(())
    })?;
    Ok(store.close()?)
}
