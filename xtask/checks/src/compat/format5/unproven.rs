//! The records that a backup keeps because it never saw their tombstones.

use std::path::{Path, PathBuf};

use alluvium_store::{Config, Record};
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use xtask::workspace;
use xtask_rig::kafka::copy_tree;
use xtask_rig::wait;

use crate::compat::format3::open_copy;
use crate::compat::store_workload::{append, open, record_at, small};
use crate::compat::stores::{describe, restore, same_records};
use crate::compat::tally::ReleaseTally;
use crate::compat::{cli, compare, record};
use crate::conformance::Alluvium;

/// Compaction removed [`KEY`] and its tombstone from this store between two backups.
const STORE: &str = "store-unproven";
/// The first backup is pruned, so only the `.unproven.log` object has [`KEY`].
const BUCKET: &str = "unproven-bucket";
/// [`BUCKET`] after a run that accepted the deletion and did not prune.
const ACCEPTED_BUCKET: &str = "accepted-bucket";
const KEY: &str = "key-4";

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    tally.check("unproven record, restore", check_restore(work, alluvium));
    tally.check("unproven record, pruning", check_kept(work, alluvium));
    tally.check("new acceptance", check_pruned(work, alluvium, BUCKET, " --accept-loss"));
    tally.check("stored acceptance", check_pruned(work, alluvium, ACCEPTED_BUCKET, ""));
}

/// Checks that a restore does not revive the key.
fn check_restore(work: &Path, alluvium: &Alluvium) -> Result<()> {
    cli::verify_bucket(alluvium, &work.join(BUCKET))?;
    let restored = restore(work, alluvium, "unproven-restored", BUCKET, "")?;
    let store = open_copy(work, STORE, |_| Ok(()))?;
    compare(&work.join(STORE), &describe(&store)?)?;
    same_records(&open(&restored)?, &store)
}

/// Checks that a run that prunes reports the object, and leaves its record readable.
fn check_kept(work: &Path, alluvium: &Alluvium) -> Result<()> {
    let object = find_object(&work.join(BUCKET))?;
    let report = back_up(work, alluvium, BUCKET, " --keep 1 --json")?;
    let is_reported =
        report.contains(&workspace::name(&object)) && report.contains("unproven-deletion");
    ensure!(is_reported, "the backup does not report {}: {report}", object.display());
    let dump = alluvium.stdout(work, &["dump", "--format", "jsonl", &object.to_string_lossy()])?;
    let dump = String::from_utf8(dump)?;
    let has_record = dump.contains(&BASE64_STANDARD.encode(KEY));
    ensure!(has_record, "the object lacks the record of {KEY}: {dump}");
    Ok(())
}

/// Checks that pruning deletes the object of an accepted deletion.
fn check_pruned(work: &Path, alluvium: &Alluvium, bucket: &str, options: &str) -> Result<()> {
    let object = find_object(&work.join(bucket))?;
    back_up(work, alluvium, bucket, &format!(" --keep 1{options}"))?;
    ensure!(!object.exists(), "{} was not pruned", object.display());
    Ok(())
}

pub(super) fn write(work: &Path, alluvium: &Alluvium) -> Result<()> {
    let store = open(&work.join(STORE))?;
    let config = small(Config::compacted())
        .set("delete.retention.ms", 0)
        .set("min.cleanable.dirty.ratio", 0);
    append(&store.log_with("table", config)?, 0..9)?;
    store.close()?;
    back_up(work, alluvium, BUCKET, "")?;

    let store = open(&work.join(STORE))?;
    let log = store.log("table")?;
    log.append([Record::tombstone(KEY)])?;
    wait::until(wait::TIMEOUT, "compaction to remove the tombstone", || {
        log.append([record_at("filler", 10)])?;
        log.raw().roll()?;
        store.run_maintenance()?;
        Ok(log.records(..).flatten().all(|it| it.key_str() != Some(KEY)))
    })?;
    store.close()?;
    back_up(work, alluvium, BUCKET, " --keep 1")?;
    copy_tree(&work.join(BUCKET), &work.join(ACCEPTED_BUCKET))?;
    back_up(work, alluvium, ACCEPTED_BUCKET, " --accept-loss")?;
    record(&work.join(STORE), &describe(&open_copy(work, STORE, |_| Ok(()))?)?)
}

fn back_up(work: &Path, alluvium: &Alluvium, bucket: &str, options: &str) -> Result<String> {
    Ok(String::from_utf8(cli::run(alluvium, work, &format!("backup {STORE} {bucket}{options}"))?)?)
}

fn find_object(bucket: &Path) -> Result<PathBuf> {
    let mut objects = workspace::files_below(bucket)?.into_iter();
    let found = objects.find(|it| workspace::name(it).ends_with(".unproven.log"));
    found.with_context(|| format!("{} has no unproven record", bucket.display()))
}
