//! An application can get out of a full disk, and size limits keep it from filling one.
#![cfg(target_os = "linux")]

use std::fs;
use std::time::Duration;

use alluvium_store::{Config, Durability, Error, ErrorKind, Log, Record, Store, TaskKind};

use crate::support::{eventually, values};
use crate::tight_resources::{fill_disk, is_on_small_disk, options, settle};

const PATH: &str = "disk/store";
const MIB: u64 = 1 << 20;

fn open() -> Store {
    Store::options().maintenance_interval(Duration::from_millis(10)).open(PATH).unwrap()
}

fn segments() -> Config {
    Config::new().segment_bytes(1 << 20)
}

fn put(log: &Log, bytes: usize) -> Result<u64, Error> {
    log.append([Record::unkeyed(vec![b'x'; bytes])])
}

/// Appends until not even a small record fits.
fn fill_log(log: &Log) {
    for bytes in [60_000, 500] {
        let append = || put(log, bytes).inspect(|_| settle(log));
        let error = std::iter::repeat_with(append).find_map(Result::err).unwrap();
        assert_eq!(error.kind(), ErrorKind::Storage);
        assert!(error.is_storage_full() && !error.must_reopen(), "{error}");
    }
}

#[test]
fn a_store_that_filled_its_disk_reopens_drains_and_deletes() {
    if !is_on_small_disk() {
        return;
    }
    let store = open();
    let log = store.log_with("cache", segments()).unwrap();
    fill_log(&log);
    let (end, health) = (log.end_offset(), store.health());
    assert!(health.disk.is_full && !health.is_healthy() && health.failure.is_none(), "{health}");
    assert!(health.disk.reserve_bytes >= 256 << 10, "appends must leave the reserve");
    drop(log);
    store.close().unwrap();

    fill_disk(0);
    let store = open();
    assert!(store.recovery_report().dirs[0].was_clean);
    let log = store.log("cache").unwrap();
    assert_eq!(log.records(..).map(Result::unwrap).count() as u64, end);
    fill_disk(0);
    store.delete_log("cache").unwrap();
    // The open handle must not keep the space.
    assert!(store.health().disk.free_bytes.unwrap() > 7 * MIB);
    assert_eq!(put(&log, 1).unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(put(&store.log("cache").unwrap(), 1).unwrap(), 0);
}

#[test]
fn a_shorter_retention_frees_a_full_disk() {
    if !is_on_small_disk() {
        return;
    }
    let store = open();
    let log = store.log_with("events", segments()).unwrap();
    fill_log(&log);
    fill_disk(0);
    store.log_with("events", segments().retention_bytes(2 * MIB)).unwrap();
    eventually(|| store.health().is_healthy());
    assert!(log.start_offset() > 0);
    put(&log, 60_000).unwrap();
}

/// Deleting the only segment needs space for its successor and a producer snapshot.
#[test]
fn retention_deletes_the_active_segment_on_a_full_disk() {
    if !is_on_small_disk() {
        return;
    }
    let store = open();
    let log = store.log("events").unwrap();
    log.append([Record::unkeyed(vec![1; 2 << 20])]).unwrap();
    fill_disk(0);
    store.log_with("events", Config::new().retention(Duration::from_secs(1))).unwrap();
    eventually(|| store.health().disk.free_bytes.unwrap() > MIB);
    assert_eq!((log.start_offset(), put(&log, 1).unwrap()), (1, 1));
}

#[test]
fn a_transaction_that_fills_the_disk_is_aborted_so_that_readers_continue() {
    if !is_on_small_disk() {
        return;
    }
    let store = open();
    let log = store.log("jobs").unwrap();
    let mut transaction = log.transaction();
    transaction.append([Record::unkeyed("aborted")]).unwrap();
    log.append([Record::unkeyed("after")]).unwrap();
    fill_disk(0);
    while transaction.append([Record::unkeyed("")]).is_ok() {}
    drop(transaction);
    eventually(|| values(&log) == ["after"]);
}

#[test]
fn a_config_that_cannot_be_stored_does_not_apply() {
    if !is_on_small_disk() {
        return;
    }
    // A background pass that replaces a checkpoint could free a block after the disk is filled.
    let store = options().durability(Durability::Synced).open(PATH).unwrap();
    let log = store.log_with("events", segments()).unwrap();
    fill_log(&log);
    // Without the reserve, nothing can be written.
    let _held = fs::File::open("disk/store/alluvium-reserve").unwrap();
    fill_disk(0);
    let shorter = store.log_with("events", segments().retention_bytes(MIB));
    assert!(shorter.unwrap_err().is_storage_full());
    assert!(store.log("new").unwrap_err().is_storage_full());
    store.run_maintenance().unwrap();
    assert_eq!((log.start_offset(), log.raw().config().retention_bytes()), (0, None));

    drop(log);
    store.close().unwrap();
    let store = open();
    assert_eq!(store.log_names(), ["events"]);
    assert_eq!(store.log("events").unwrap().raw().config().retention_bytes(), None);
    store.delete_log("events").unwrap();
}

#[test]
fn a_size_limit_bounds_disk_use_however_fast_the_writer_is() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(&dir).unwrap();
    let log = store.log_with("events", segments().retention_bytes(2 * MIB)).unwrap();
    for _ in 0..80 {
        put(&log, 100_000).unwrap();
        let disk = store.health().disk;
        assert!(disk.used_bytes.unwrap() <= 4 * MIB, "{disk:?}");
        assert!(log.start_offset() == 0 || disk.log_bytes >= 2 * MIB, "{disk:?}");
    }
    assert!(store.health().task(TaskKind::Retention).unwrap().progress >= 4);
}

/// Every log of a format 2 store has this delay, which is Kafka's default.
#[test]
fn a_delay_of_one_minute_keeps_deleted_segments_until_the_disk_is_full() {
    if !is_on_small_disk() {
        return;
    }
    let store = options().open(PATH).unwrap();
    let config = segments().retention_bytes(2 * MIB).set("file.delete.delay.ms", 60_000);
    let log = store.log_with("events", config).unwrap();
    while log.start_offset() == 0 {
        put(&log, 100_000).unwrap();
    }
    store.run_maintenance().unwrap();
    let first = store.path().join("events-0/00000000000000000000.log.deleted");
    assert!(first.exists());

    // Three times the size of the disk.
    for _ in 0..250 {
        put(&log, 100_000).unwrap();
    }
    assert!(!first.exists());
}

#[cfg(feature = "tiered")]
#[test]
fn local_retention_honours_the_delete_delay() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket").display().to_string();
    let store = options().tiered_storage(bucket).open(dir.path().join("store")).unwrap();
    let config = segments().local_retention_bytes(1).set("file.delete.delay.ms", 60_000);
    let log = store.log_with("events", config).unwrap();
    for _ in 0..3 {
        put(&log, 600_000).unwrap();
    }
    store.run_maintenance().unwrap();
    assert_eq!(log.raw().config().file_delete_delay_ms(), 60_000);
    assert!(store.path().join("events-0/00000000000000000000.log.deleted").exists());
}

#[test]
fn a_size_limit_also_bounds_aborted_transactions() {
    let dir = tempfile::tempdir().unwrap();
    let store = options().open(&dir).unwrap();
    let log = store.log_with("events", segments().retention_bytes(2 * MIB)).unwrap();
    for _ in 0..80 {
        let mut transaction = log.transaction();
        transaction.append([Record::unkeyed(vec![1; 100_000])]).unwrap();
        drop(transaction);
        assert!(store.health().disk.used_bytes.unwrap() <= 4 * MIB);
    }
}

#[test]
fn maintenance_and_health_report_a_log_that_cannot_be_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let options = Store::options().maintenance_interval(Duration::from_secs(3600));
    let store = options.open(&dir).unwrap();
    let table = store.log_with("table", Config::compacted()).unwrap();
    table.append([Record::new("key", "old"), Record::new("key", "new")]).unwrap();
    let segment = dir.path().join("table-0/00000000000000000000.log");
    testkit::flip_last(&segment);
    table.raw().roll().unwrap();
    for _ in 0..2 {
        let error = store.run_maintenance().unwrap_err();
        assert!(error.to_string().contains("cannot compact log `table`"), "{error}");
        assert!(error.shortage().is_none() && !error.must_reopen());
    }
    let health = store.health().to_string();
    assert!(health.contains("compaction is failing for table-0") && health.contains("corrupt"));
}

#[test]
fn a_queue_on_a_full_disk_drains_one_acknowledgement_at_a_time() {
    if !is_on_small_disk() {
        return;
    }
    let store = open();
    let log = store.log_with("jobs", Config::queue()).unwrap();
    let worker = log.consumer("worker").unwrap();
    log.append((0..8_000).map(|_| Record::unkeyed([0; 100]))).unwrap();
    fill_disk(0);
    (0..8_000).for_each(|offset| worker.ack(offset).unwrap());
    eventually(|| put(&log, 300_000).is_ok());
}
