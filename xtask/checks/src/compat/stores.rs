//! Checks the stores and buckets of a fixture. `store_workload` writes them.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use alluvium_store::{Log, Store, StoredRecord};
use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::kafka::copy_tree;
use xtask_rig::tally::same_text;

use super::store_workload::{TIERED_BUCKET, open, record_at, with_extension};
use super::tally::ReleaseTally;
use super::workload::NOW;
use super::{cli, compare, record};
use crate::conformance::Alluvium;

const STORES: [&str; 6] = [
    "store-clean",
    "store-killed",
    "store-backup",
    "store-repaired",
    "tiered-store",
    "tiered-backup",
];

/// The name of each restored store, and the bucket and options that it is restored from.
const RESTORES: [(&str, &str, &str); 3] = [
    ("restored-newest", "backup-bucket", ""),
    ("restored-first", "backup-bucket", " --topic plain --generation 1"),
    ("restored-tiered", TIERED_BUCKET, ""),
];

/// The topic configs that the workload sets, or that the store derives from them.
const CONFIG_KEYS: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "flush.ms",
    "index.interval.bytes",
    "internal.segment.bytes",
    "local.retention.bytes",
    "max.message.bytes",
    "min.cleanable.dirty.ratio",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
];

/// Checks each bucket, and then each store. The restores come first, because opening the tiered
/// store changes its bucket.
pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    for bucket in ["backup-bucket", TIERED_BUCKET] {
        tally.check(bucket, cli::verify_bucket(alluvium, &work.join(bucket)));
    }
    tally.check("the recorded result of a restore", expect_store_defaults(work));
    for (name, bucket, options) in RESTORES {
        let result = restore(work, alluvium, name, bucket, options)
            .and_then(|dir| check_store(&dir, alluvium));
        tally.check(name, result);
    }
    tally.check("pending remote deletion", check_remote_deletion(work));
    for name in STORES {
        tally.check(name, check_store(&work.join(name), alluvium));
    }
    tally.check("new backup generation", check_new_generation(work, alluvium));
}

/// A restore from the tier stored every key up to format 8. Now the store's defaults apply.
fn expect_store_defaults(work: &Path) -> Result<()> {
    let path = work.join("restored-tiered.txt");
    let mut text = fs::read_to_string(&path)?;
    let of_store = open(&work.join("new-store"))?.log("new")?.raw().config().to_properties();
    for (key, of_kafka) in alluvium_log_manager::LogConfig::kafka().to_properties() {
        let Some(of_store) = of_store.get(key) else { continue };
        let [old, new] = [&of_kafka, of_store].map(|it| format!(" config {key}={it}\n"));
        text = text.replace(&old, &new);
    }
    Ok(fs::write(path, text)?)
}

/// Opens and compares a store, runs its maintenance, backs it up, appends to it and reopens it.
pub(super) fn check_store(dir: &Path, alluvium: &Alluvium) -> Result<()> {
    cli::verify(alluvium, dir).context("before opening")?;
    let store = open(dir)?;
    compare(dir, &describe(&store)?)?;
    store.run_maintenance()?;
    compare(dir, &describe(&store)?).context("after maintenance")?;

    let copy = dir.with_extension("copy");
    store.backup(&copy).context("cannot back up the store")?;
    same_records(&open(&copy)?, &store).context("in a new backup")?;

    for name in store.log_names() {
        check_append(&store.log(&name)?).with_context(|| format!("log {name}"))?;
    }
    let appended = describe(&store)?;
    store.close()?;
    cli::verify(alluvium, dir).context("after appending")?;
    let store = open(dir)?;
    same_text(describe(&store)?.as_bytes(), appended.as_bytes()).context("after reopening")?;
    Ok(store.close()?)
}

/// Checks that an append and a transaction continue at the end offset, and change no other record.
fn check_append(log: &Log) -> Result<()> {
    let (before, end) = (records(log)?, log.end_offset());
    log.append([record_at("appended", 1000)])?;
    let mut transaction = log.transaction();
    transaction.append([record_at("committed", 1001)])?;
    transaction.commit()?;
    let after = records(log)?;
    let added = after.strip_prefix(&*before).context("the appends changed earlier records")?;
    let added: Vec<_> = added.iter().map(|record| (record.offset, record.key_str())).collect();
    let expected = [(end, Some("appended")), (end + 1, Some("committed"))];
    ensure!(added == expected, "the new records are {added:?}, expected {expected:?}");
    Ok(())
}

/// Checks that maintenance removes the objects of the log that the release deleted, and no others.
fn check_remote_deletion(work: &Path) -> Result<()> {
    let (dir, bucket) = (work.join("tiered-store"), work.join(TIERED_BUCKET));
    let is_deleted = |path: &PathBuf| {
        path.strip_prefix(&bucket).is_ok_and(|key| key.to_string_lossy().starts_with("deleted-"))
    };
    let (deleted, live): (Vec<_>, Vec<_>) =
        workspace::files_below(&bucket)?.into_iter().partition(is_deleted);
    let pending = with_extension(&dir, "remote-delete")?;
    ensure!(!deleted.is_empty() && pending.len() == 1, "the fixture has no pending deletion");
    // `check_store` needs the directory as the release left it.
    let copy = work.join("tiered-store.deleting");
    copy_tree(&dir, &copy)?;
    let store = Store::options().tiered_storage(bucket.to_string_lossy()).open(&copy)?;
    store.run_maintenance()?;
    store.close()?;
    ensure!(with_extension(&copy, "remote-delete")?.is_empty(), "the deletion is still pending");
    let remaining: Vec<_> = deleted.iter().filter(|path| path.exists()).collect();
    ensure!(remaining.is_empty(), "objects of the deleted log remain: {remaining:?}");
    let lost: Vec<_> = live.iter().filter(|path| !path.exists()).collect();
    ensure!(lost.is_empty(), "objects of other logs were deleted: {lost:?}");
    Ok(())
}

/// Checks that `alluvium backup` extends the release's bucket and accepts the legitimate gaps.
fn check_new_generation(work: &Path, alluvium: &Alluvium) -> Result<()> {
    for (store, bucket) in [("store-clean", "backup-bucket"), ("store-repaired", "new-bucket")] {
        cli::run(alluvium, work, &format!("backup {store} {bucket}"))?;
        cli::verify_bucket(alluvium, &work.join(bucket))?;
        let restored = restore(work, alluvium, &format!("{store}.restored"), bucket, "")?;
        same_records(&open(&restored)?, &open(&work.join(store))?).context(store)?;
    }
    Ok(())
}

/// Records what the current code finds in each store and bucket, and leaves them unchanged.
pub(super) fn record_all(work: &Path, alluvium: &Alluvium) -> Result<()> {
    let copy = work.with_extension("copy");
    workspace::empty_dir(&copy)?;
    copy_tree(work, &copy)?;
    for (name, bucket, options) in RESTORES {
        restore(&copy, alluvium, name, bucket, options)?;
    }
    for name in STORES.into_iter().chain(RESTORES.map(|(name, ..)| name)) {
        record(&work.join(name), &describe(&open(&copy.join(name))?)?)?;
    }
    Ok(())
}

pub(super) fn restore(
    work: &Path,
    alluvium: &Alluvium,
    name: &str,
    bucket: &str,
    options: &str,
) -> Result<PathBuf> {
    cli::run(alluvium, work, &format!("restore {bucket} {name}{options}"))?;
    Ok(work.join(name))
}

/// Returns the offsets, configs, quarantine files, consumers and committed records of every log.
pub(super) fn describe(store: &Store) -> Result<String> {
    let mut text = String::new();
    for name in store.log_names() {
        let log = store.log(&name)?;
        writeln!(text, "log {name} offsets {}..{}", log.start_offset(), log.end_offset())?;
        let config = log.raw().config().to_properties();
        for key in CONFIG_KEYS {
            writeln!(text, "{name} config {key}={}", config.get(key).map_or("", String::as_str))?;
        }
        for path in with_extension(&log.raw().dir().path(), "bin")? {
            let crc = crc32c::crc32c(&fs::read(&path)?);
            writeln!(text, "{name} file {} crc {crc:08x}", workspace::name(&path))?;
        }
        for (consumer, position) in log.consumers() {
            writeln!(text, "{name} consumer {consumer} at {position}")?;
        }
        let time = UNIX_EPOCH + Duration::from_millis(NOW.unsigned_abs() + 20);
        writeln!(text, "{name} timestamp {} at {}", NOW + 20, log.offset_at(time)?)?;
        for record in records(&log)? {
            let offset = record.offset;
            ensure!(log.get(offset)?.as_ref() == Some(&record), "{name}: `get({offset})` differs");
            writeln!(text, "{name} record {}", describe_record(&record))?;
        }
    }
    Ok(text)
}

fn describe_record(record: &StoredRecord) -> String {
    let text =
        |bytes: Option<&[u8]>| bytes.map_or("null".into(), |it| it.escape_ascii().to_string());
    let (key, value) = (text(record.key.as_deref()), text(record.value.as_deref()));
    let header = |(name, value): &(Vec<u8>, Option<Vec<u8>>)| {
        format!(" {}:{}", name.escape_ascii(), text(value.as_deref()))
    };
    let headers: String = record.headers.iter().map(header).collect();
    format!("{} {} {key}={value}{headers}", record.offset, record.timestamp_ms.unwrap_or(-1))
}

pub(super) fn same_records(copy: &Store, original: &Store) -> Result<()> {
    let names = original.log_names();
    ensure!(copy.log_names() == names, "the logs are {:?}, expected {names:?}", copy.log_names());
    for name in names {
        let is_equal = records(&copy.log(&name)?)? == records(&original.log(&name)?)?;
        ensure!(is_equal, "the records of {name} differ");
    }
    Ok(())
}

fn records(log: &Log) -> Result<Vec<StoredRecord>> {
    log.records(..).collect::<Result<_, _>>().with_context(|| format!("cannot read {}", log.name()))
}
