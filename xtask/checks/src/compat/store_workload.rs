//! Writes the stores and buckets of a fixture, through the public API and the CLI.
//!
//! No config depends on the wall clock, so that the fixture never expires.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use alluvium_record_format::{Codec, Offset};
use alluvium_store::{Config, Log, Record, Store};
use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::kafka::copy_tree;

use super::cli;
use super::workload::NOW;
use crate::conformance::Alluvium;

/// The bucket of `tiered-store`.
pub(super) const TIERED_BUCKET: &str = "tiered-bucket";

const MILLENNIUM: Duration = Duration::from_hours(1000 * 365 * 24);

/// Writes every store and bucket into `work`.
pub(super) fn write(work: &Path, alluvium: &Alluvium) -> Result<()> {
    let clean = work.join("store-clean");
    write_logs(&clean)?;
    write_quarantine(&clean)?;
    cli::run(alluvium, work, "backup store-clean backup-bucket")?;
    write_open_transaction(work)?;
    cli::run(alluvium, work, "backup store-clean backup-bucket")?;
    write_repaired(work, alluvium)?;
    write_tiered(work)
}

/// Opens a store of the fixture. Retention and uploads run only in `run_maintenance`.
pub(super) fn open(dir: &Path) -> Result<Store> {
    let mut options = Store::options().maintenance_interval(Duration::from_hours(1));
    if dir.ends_with("tiered-store") {
        options = options.tiered_storage(dir.with_file_name(TIERED_BUCKET).to_string_lossy());
    }
    options.open(dir).with_context(|| format!("cannot open {}", dir.display()))
}

/// Returns a record whose value, header and timestamp derive from `number`.
pub(super) fn record_at(key: &str, number: u64) -> Record<'static> {
    Record::new(key.to_owned(), format!("value-{number:040}"))
        .header("number", number.to_string())
        .timestamp(UNIX_EPOCH + Duration::from_millis(NOW.unsigned_abs() + number))
}

/// Returns the entries of `dir` that have this extension.
pub(super) fn with_extension(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut paths = workspace::entries(dir)?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(paths)
}

fn write_logs(dir: &Path) -> Result<()> {
    let store = open(dir)?;
    store.log("empty")?;
    append(&store.log_with("plain", small(Config::new()))?, 0..48)?;
    let configured = Config::new()
        .retention(MILLENNIUM)
        .compression(Codec::Zstd)
        .segment_bytes(2 << 20)
        .max_batch_bytes(4096)
        .flush_interval(Duration::from_millis(250));
    append(&store.log_with("configured", configured)?, 0..24)?;
    write_transactions(&store.log_with("transactions", small(Config::new()))?)?;
    write_compacted(&store, "compacted")?;
    write_formerly_compacted(&store, small(Config::new()))?;

    let retained = store.log_with("retained", small(Config::new().retention_bytes(2000)))?;
    append(&retained, 0..48)?;
    store.run_maintenance()?;
    ensure!(retained.start_offset() > 0, "retention deleted nothing");
    // The check's own appends must not trigger retention.
    store.log_with("retained", small(Config::new().retention_bytes(1 << 20)))?;

    let trimmed = store.log_with("trimmed", small(Config::new()))?;
    append(&trimmed, 0..48)?;
    // This offset is inside a batch, so only the checkpoint preserves it.
    trimmed.raw().delete_records(Some(Offset::new(19)))?;
    store.run_maintenance()?;
    Ok(store.close()?)
}

/// Interleaves committed and aborted transactions with plain appends.
fn write_transactions(log: &Log) -> Result<()> {
    for first in (0..48).step_by(12) {
        let (mut committed, mut aborted) = (log.transaction(), log.transaction());
        committed.append([record_at("committed", first)])?;
        aborted.append([record_at("aborted", first + 1)])?;
        append(log, first + 2..first + 5)?;
        aborted.append([record_at("aborted", first + 5)])?;
        committed.append([record_at("committed", first + 6)])?;
        committed.commit()?;
        aborted.abort()?;
    }
    Ok(())
}

/// Writes a fully compacted log with gaps inside batches, between batches and between segments.
fn write_compacted(store: &Store, name: &str) -> Result<()> {
    let config = small(Config::compacted())
        // The cleaner merges segments until their indexes reach this size.
        .set("segment.index.bytes", 48)
        .set("delete.retention.ms", MILLENNIUM.as_millis())
        .set("min.cleanable.dirty.ratio", 0);
    let log = store.log_with(name, config)?;
    for first in (0..72).step_by(3) {
        // Nothing survives of the first batch, or of offsets 24 to 47, which span whole segments.
        let survives = |number| number % 7 >= 4 && !(24..48).contains(&number);
        let key = |number| if survives(number) { format!("key-{number}") } else { "hot".into() };
        log.append((first..first + 3).map(|number| record_at(&key(number), number)))?;
    }
    let time = UNIX_EPOCH + Duration::from_millis(NOW.unsigned_abs() + 72);
    log.append([Record::tombstone("key-5").timestamp(time)])?;
    log.raw().roll()?;
    store.run_maintenance()?;
    ensure!(log.records(..).count() < 30, "{name} was not compacted");
    ensure!(log.raw().segment_count() > 3, "the cleaner merged the segments of {name}");
    append(&log, 73..76)
}

/// Compacts a log and then replaces its config with `config`, which does not compact.
fn write_formerly_compacted(store: &Store, config: Config) -> Result<()> {
    write_compacted(store, "formerly-compacted")?;
    append(&store.log_with("formerly-compacted", config)?, 76..100)
}

/// Adds a log in which recovery has quarantined the batches after a corrupt one.
fn write_quarantine(dir: &Path) -> Result<()> {
    let store = open(dir)?;
    append(&store.log("quarantined")?, 0..12)?;
    store.close()?;
    let partition = dir.join("quarantined-0");
    // A store keeps corrupt batches that were synced, so these follow the synced end.
    let segment = workspace::segments(&partition)?.pop().context("no segment")?;
    let synced = fs::read(&segment)?;
    let mut unsynced = synced.clone();
    unsynced[100] ^= 1;
    fs::write(segment, [synced, unsynced].concat())?;
    // Recovery runs only after an unclean shutdown.
    fs::remove_file(dir.join(".kafka_cleanshutdown"))?;
    let store = open(dir)?;
    ensure!(with_extension(&partition, "bin")?.len() == 1, "recovery quarantined nothing");
    append(&store.log("quarantined")?, 12..24)?;
    Ok(store.close()?)
}

/// Writes `store-killed` and `store-backup` while `store-clean` has an open transaction.
fn write_open_transaction(work: &Path) -> Result<()> {
    let store = open(&work.join("store-clean"))?;
    append(&store.log("plain")?, 48..72)?;
    append(&store.log("formerly-compacted")?, 100..112)?;
    append(&store.log_with("never-closed", small(Config::new()))?, 0..24)?;
    let log = store.log("transactions")?;
    let mut transaction = log.transaction();
    transaction.append([record_at("open", 48)])?;
    append(&log, 49..52)?;
    store.backup(work.join("store-backup"))?;
    // The copy must not race with a background flush.
    for name in store.log_names() {
        store.log(&name)?.raw().flush(false)?;
    }
    copy_tree(store.path(), &work.join("store-killed"))?;
    transaction.commit()?;
    Ok(store.close()?)
}

/// Writes a store with an imported and a salvaged log. Both have gaps and were never compacted.
fn write_repaired(work: &Path, alluvium: &Alluvium) -> Result<()> {
    let store = open(&work.join("store-repaired"))?;
    append(&store.log_with("salvaged", small(Config::new()))?, 0..72)?;
    store.close()?;
    let partition = work.join("store-repaired/salvaged-0");
    let segments = workspace::segments(&partition)?;
    corrupt(&segments[1])?;
    fs::remove_file(&segments[3])?;
    let salvage = ["salvage", "store-repaired/salvaged-0", "rescue/salvaged-0"];
    let status = alluvium.output(work, &salvage)?.status;
    ensure!(status.code() == Some(1), "`salvage` reported no loss ({status})");
    fs::remove_dir_all(&partition)?;
    copy_tree(&work.join("rescue/salvaged-0"), &partition)?;
    cli::run(alluvium, work, "recover store-repaired/salvaged-0")?;

    let export = "dump --format jsonl --lossless store-clean/compacted-0";
    fs::write(work.join("rescue/export"), cli::run(alluvium, work, export)?)?;
    cli::run(alluvium, work, "import rescue/export store-repaired/imported-0")?;
    Ok(fs::remove_dir_all(work.join("rescue"))?)
}

/// Writes a tiered store with a pending remote deletion, its bucket, and its backup.
fn write_tiered(work: &Path) -> Result<()> {
    let store = open(&work.join("tiered-store"))?;
    let config = || small(Config::new().local_retention_bytes(1));
    write_formerly_compacted(&store, config())?;
    append(&store.log_with("plain", config())?, 0..48)?;
    append(&store.log_with("deleted", config())?, 0..24)?;
    write_transactions(&store.log_with("transactions", config())?)?;
    store.run_maintenance()?;
    for name in store.log_names() {
        let local_start = store.log(&name)?.raw().local_log_start_offset();
        ensure!(local_start.get() > 0, "{name} has no segment that is only in the bucket");
    }
    store.delete_log("deleted")?;
    store.backup(work.join("tiered-backup"))?;
    Ok(store.close()?)
}

/// Appends records with unique keys, in batches of three.
pub(super) fn append(log: &Log, numbers: Range<u64>) -> Result<()> {
    for first in numbers.step_by(3) {
        log.append((first..first + 3).map(|number| record_at(&format!("key-{number}"), number)))?;
    }
    Ok(())
}

/// Returns `config` with segments of about four batches.
pub(super) fn small(config: Config) -> Config {
    config
        .set("internal.segment.bytes", 1200)
        .set("segment.index.bytes", 1024)
        .set("index.interval.bytes", 300)
}

/// Flips a bit in the second batch of a segment that [`append`] wrote.
fn corrupt(segment: &Path) -> Result<()> {
    let mut bytes = fs::read(segment)?;
    *bytes.get_mut(400).context("the segment is too short")? ^= 1;
    Ok(fs::write(segment, bytes)?)
}
