//! Stores with many logs, of which few are in use.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use alluvium_segment::files;
use alluvium_store::log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_store::{Config, ErrorKind, Log, Record, Store, read_partition};
use tempfile::TempDir;

use crate::support::{
    child, child_argument, eventually, first_segment, io_bytes, killed, kind, numbered, offsets,
    open_busy, small_segments,
};

fn create(store: &Store, count: usize) -> Vec<Log> {
    let logs = (0..count).map(|it| store.log(&format!("log{it}")).unwrap());
    logs.inspect(|log| _ = log.append(numbered(0..4)).unwrap()).collect()
}

fn closed_store(count: usize) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    create(&Store::open(&dir).unwrap(), count);
    dir
}

fn open_synced(dir: impl AsRef<Path>) -> Store {
    Store::options().maintenance_interval(Duration::from_millis(50)).open(dir).unwrap()
}

pub(crate) fn is_idle(log: &Log) -> bool {
    let (dir, maps) = (log.raw().dir().path(), fs::read_to_string("/proc/self/maps").unwrap());
    testkit::open_files(&dir) == 0 && !maps.contains(dir.to_str().unwrap())
}

#[test]
fn an_idle_log_has_no_descriptor_or_mapping_and_still_works() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_synced(&dir);
    let log = store.log_with("log", small_segments(Config::new())).unwrap();
    for round in 1..=2 {
        (0..8).for_each(|_| _ = log.append([Record::new("key", [7; 5000])]).unwrap());
        log.transaction().append(numbered(0..1)).unwrap();
        assert_eq!(offsets(log.key_records("key")).len(), 8 * round);
        eventually(|| is_idle(&log));
    }
    assert_eq!(log.verify().unwrap(), []);
    eventually(|| is_idle(&log));
    store.close().unwrap();
}

#[test]
fn an_idle_log_wakes_for_an_acknowledgement_a_config_and_its_timers() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_busy(&dir);
    let lagging = Config::compacted().set("min.compaction.lag.ms", 4000);
    let configs =
        [Config::queue(), Config::new(), Config::new().retention(Duration::from_secs(4)), lagging];
    let logs = [0, 1, 2, 3].map(|it| store.log_with(&it.to_string(), configs[it].clone()).unwrap());
    let consumer = logs[0].consumer("worker").unwrap();
    for log in &logs {
        log.append([Record::new("key", "old"), Record::new("key", "new")]).unwrap();
        log.raw().roll().unwrap();
    }
    eventually(|| logs.iter().all(is_idle));
    consumer.ack(1).unwrap();
    store.log_with("1", Config::new().retention_bytes(0)).unwrap();
    eventually(|| logs[..3].iter().all(|it| it.start_offset() == 2) && logs[3].size_bytes() < 80);
}

#[test]
fn an_idle_log_releases_its_expired_producers() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(SystemClock.now()));
    let options = Store::options().maintenance_interval(Duration::from_millis(20));
    let store = options.clock(Arc::clone(&clock) as _).open(&dir).unwrap();
    let log = store.log("log").unwrap();
    let mut transaction = log.transaction();
    transaction.append(numbered(0..1)).unwrap();
    transaction.commit().unwrap();
    eventually(|| {
        clock.advance_ms(1000);
        is_idle(&log)
    });
    assert_eq!(log.raw().hosting().producer_count(), 1);
    clock.advance_ms(2 * 86_400_000);
    eventually(|| log.raw().hosting().producer_count() == 0);
}

#[test]
fn opening_and_closing_leaves_unchanged_logs_alone() {
    let dir = closed_store(30);
    let times = || {
        let all = testkit::files_below(dir.path()).into_iter();
        let kept = all.filter(|it| {
            ![files::LOCK, files::CLEAN_SHUTDOWN].iter().any(|name| it.ends_with(name))
        });
        kept.map(|it| (dir.path().join(&it).metadata().unwrap().modified().unwrap(), it))
            .collect::<Vec<_>>()
    };
    let (before, store) = (times(), Store::open(&dir).unwrap());
    let health = store.health();
    assert_eq!((store.log_names().len(), health.logs.len(), health.is_healthy()), (30, 30, true));
    assert!(testkit::open_files(dir.path()) <= 5);
    assert_eq!(
        health.disk.log_bytes,
        30 * store.existing_log("log7").unwrap().unwrap().size_bytes()
    );
    drop(store);
    assert_eq!(times(), before);
    let (store, copy) = (Store::open(&dir).unwrap(), tempfile::tempdir().unwrap());
    store.delete_log("log0").unwrap();
    store.backup(&copy).unwrap();
    assert_eq!(
        Store::open(&copy).unwrap().health().disk.log_bytes,
        health.disk.log_bytes / 30 * 29
    );
}

#[test]
fn a_loss_is_reported_before_the_log_is_used() {
    for is_open in [false, true] {
        let dir = closed_store(30);
        let store = is_open.then(|| Store::open(&dir).unwrap());
        fs::remove_dir_all(dir.path().join("log1-0")).unwrap();
        fs::remove_file(first_segment(dir.path(), "log2")).unwrap();
        fs::write(first_segment(dir.path(), "log3"), "").unwrap();
        files::remove_all_in(&dir.path().join("log4-0")).unwrap();
        let check = |store: Store| {
            let mut lost = store.health().unreadable_offsets;
            lost.sort_by_key(|it| it.0.clone());
            assert_eq!(lost, ["log1", "log2", "log3", "log4"].map(|it| (it.to_owned(), 0..4)));
            assert_eq!(kind(store.log("log1").unwrap().get(0)), ErrorKind::Corrupt);
        };
        check(store.unwrap_or_else(|| Store::open(&dir).unwrap()));
        check(Store::open(&dir).unwrap());
    }
}

#[test]
fn an_append_or_a_close_does_not_disguise_a_segment_that_was_shortened_while_idle() {
    let dir = closed_store(20);
    let store = open_synced(&dir);
    let logs = ["log0", "log1"].map(|name| store.log(name).unwrap());
    for log in &logs {
        log.append(numbered(4..5)).unwrap();
    }
    eventually(|| logs.iter().all(is_idle));
    for log in &logs {
        fs::write(first_segment(dir.path(), log.name()), "").unwrap();
    }
    assert_eq!(kind(logs[0].append(numbered(5..6))), ErrorKind::Corrupt);
    drop((logs, store));
    let store = Store::open(&dir).unwrap();
    let mut lost = store.health().unreadable_offsets;
    lost.sort_by_key(|it| it.0.clone());
    assert_eq!(lost, ["log0", "log1"].map(|it| (it.to_owned(), 0..5)));
    assert_eq!(store.log("log0").unwrap().append(numbered(5..6)).unwrap(), 5);
}

#[cfg(feature = "tiered")]
#[test]
fn an_idle_tiered_log_has_no_descriptor_and_still_uploads() {
    let [dir, bucket] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let options = Store::options().maintenance_interval(Duration::from_millis(50));
    let store = options.tiered_storage(bucket.path().to_str().unwrap()).open(&dir).unwrap();
    let log = store.log_with("log", Config::new().local_retention_bytes(1)).unwrap();
    for _ in 0..2 {
        log.append(numbered(0..4)).unwrap();
        log.raw().roll().unwrap();
        log.append(numbered(0..4)).unwrap();
        eventually(|| log.raw().segment_count() == 1 && is_idle(&log));
    }
    assert_eq!(offsets(log.records(..)).len(), 16);
    let objects = || testkit::files_below(bucket.path()).len();
    let uploaded = objects();
    store.delete_log("log").unwrap();
    // Each of the two segments has three objects.
    eventually(|| objects() == uploaded - 6);
}

#[test]
fn a_log_that_is_never_opened_again_still_expires() {
    let dir = closed_store(20);
    Store::open(&dir)
        .unwrap()
        .log_with("log0", Config::new().retention(Duration::from_secs(3)))
        .unwrap();
    let _store = open_synced(&dir);
    eventually(|| !first_segment(dir.path(), "log0").exists());
}

#[test]
fn only_the_active_logs_are_recovered_after_a_kill() {
    if child_argument().is_some() {
        let store = open_synced(".");
        // A log that becomes idle while the store has few logs is not listed.
        (0..30).for_each(|it| drop(store.log(&format!("log{it}")).unwrap()));
        let logs = create(&store, 30);
        let has_records = |line: &&str| line.split(' ').nth(4) == Some("4");
        eventually(|| {
            let list = fs::read_to_string(files::IDLE_LOGS).unwrap_or_default();
            list.lines().filter(has_records).count() >= 30
        });
        logs[0].append(numbered(4..5)).unwrap();
        std::process::exit(0);
    }
    let (dir, test) =
        (tempfile::tempdir().unwrap(), "idle::only_the_active_logs_are_recovered_after_a_kill");
    assert!(child(test, dir.path(), "child").output().unwrap().status.success());
    let copy = tempfile::tempdir().unwrap();
    testkit::copy_dir(dir.path(), copy.path(), |name| name != "log9-0");
    assert_eq!(Store::open(&copy).unwrap().health().unreadable_offsets, [("log9".into(), 0..4)]);
    let store = Store::open(&dir).unwrap();
    let recovered =
        store.recovery_report().dirs[0].loaded.iter().filter(|it| !it.1.recovered.is_empty());
    assert!(recovered.map(|it| it.0.topic()).eq(["log0"]));
    assert_eq!(store.log("log1").unwrap().append(numbered(4..5)).unwrap(), 4);
    drop(store);
    let store = Store::open(&dir).unwrap();
    assert!(store.recovery_report().dirs[0].was_clean);
    assert_eq!(
        store.log_names().iter().flat_map(|it| offsets(store.log(it).unwrap().records(..))).count(),
        122
    );
}

#[test]
fn a_trim_restart_or_deletion_writes_only_its_own_entry_and_survives_a_kill() {
    let [(baseline, ..), (written, store, dir)] = [30, 300].map(|count| {
        let dir = closed_store(count);
        let store =
            Store::options().maintenance_interval(Duration::from_secs(3600)).open(&dir).unwrap();
        let log = |index: usize| store.log(&format!("log{index}")).unwrap();
        (0..count).for_each(|it| log(it).trim(1).unwrap());
        let written = io_bytes("wchar", || {
            log(0).trim(2).unwrap();
            log(1).restart_at(9).unwrap();
            store.delete_log("log2").unwrap();
        });
        (written, store, dir)
    });
    // One rewritten checkpoint would add about 3,000 bytes.
    assert!(written < baseline + 500, "{written} and {baseline}");
    let log = |index: usize| store.log(&format!("log{index}")).unwrap();
    assert_eq!(offsets(read_partition(dir.path().join("log0-0"), ..).unwrap()), [2, 3]);
    let starts_after_kill = || {
        let copy = killed(&store);
        let store = Store::open(&copy).unwrap();
        assert!(store.health().is_healthy());
        [0, 1, 2, 3]
            .map(|it| store.existing_log(&format!("log{it}")).unwrap().map(|it| it.start_offset()))
    };
    assert_eq!(starts_after_kill(), [Some(2), Some(9), None, Some(1)]);
    log(0).restart_at(0).unwrap();
    assert_eq!([0, 2].map(|it| log(it).append(numbered(0..9)).unwrap()), [0, 0]);
    log(3).trim(3).unwrap();
    assert_eq!(starts_after_kill(), [Some(0), Some(9), Some(0), Some(3)]);
    store.close().unwrap();
    assert!(
        !testkit::names(&dir)
            .iter()
            .any(|it| it.ends_with("-delete") || it == files::RAISED_LOG_STARTS)
    );
}

#[test]
fn a_checkpoint_from_another_program_overrides_the_raised_offsets() {
    let dir = closed_store(20);
    let store = Store::open(&dir).unwrap();
    (1..4).for_each(|it| store.log("log0").unwrap().trim(it).unwrap());
    let copy = killed(&store);
    fs::write(copy.path().join(files::LOG_STARTS), "0\n1\nlog0 0 1\n").unwrap();
    // Every program also moves the first leader epoch. Otherwise the checkpoint counts as corrupt.
    fs::write(copy.path().join("log0-0").join(files::LEADER_EPOCHS), "0\n1\n0 1\n").unwrap();
    let store = Store::open(&copy).unwrap();
    (1..4).for_each(|it| store.log("log1").unwrap().trim(it).unwrap());
    let copy = killed(&store);
    assert_eq!(Store::open(&copy).unwrap().log("log0").unwrap().start_offset(), 1);
}
