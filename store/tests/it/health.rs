//! `health` reports what needs the operator, until its remedy is applied.

use std::{fs, thread};

use alluvium_store::{Config, Record, Store};

use crate::support::{edit, first_segment, killed, numbered, open, open_busy};

#[test]
fn deleting_and_truncating_logs_raises_no_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_busy(&dir);
    let use_log = |_| {
        let log = store.log("tenant")?;
        log.restart_at(100)?;
        log.consumer("reader")?.ack(log.append(numbered(0..1))?)?;
        log.restart_at(0)?;
        store.delete_log("tenant")
    };
    thread::scope(|scope| {
        let user = scope.spawn(|| (0..50).try_for_each(use_log).unwrap());
        while !user.is_finished() {
            assert_eq!(store.health().to_string(), "healthy");
        }
    });
}

#[test]
fn a_start_offset_that_nothing_confirms_deletes_nothing_and_is_reported() {
    for (start, is_clean, remedy) in [(0, false, 0), (1, false, 9), (3, false, 0), (1, true, 0)] {
        let (_dir, store, log) = open();
        for _ in 0..5 {
            log.append(numbered(0..2)).unwrap();
            log.raw().roll().unwrap();
        }
        log.trim(start).unwrap();
        log.raw().flush(true).unwrap();
        if is_clean {
            store.clone().close().unwrap();
        }
        let copy = killed(&store);
        fs::write(copy.path().join("log-start-offset-checkpoint"), "0\n1\nlog 0 9\n").unwrap();
        let store = Store::open(&copy).unwrap();
        store.run_maintenance().unwrap();
        let log = store.log("log").unwrap();
        assert_eq!(log.records(..).next().unwrap().unwrap().offset, start);
        assert!(store.health().to_string().contains("nothing confirms start offset 9"));
        log.trim(remedy).unwrap();
        log.raw().flush(true).unwrap();
        let crashed = killed(&store);
        for store in [Store::open(&crashed).unwrap(), store] {
            assert_eq!(store.log("log").unwrap().start_offset(), start.max(remedy));
            assert_eq!(store.health().to_string(), "healthy");
        }
    }
}

#[test]
fn the_leader_epochs_confirm_another_programs_start_offset() {
    let (_dir, store, log) = open();
    log.append(numbered(0..10)).unwrap();
    log.raw().flush(true).unwrap();
    let copy = killed(&store);
    fs::write(copy.path().join("log-start-offset-checkpoint"), "0\n1\nlog 0 9\n").unwrap();
    fs::write(copy.path().join("log-0/leader-epoch-checkpoint"), "0\n1\n0 9\n").unwrap();
    let store = Store::open(&copy).unwrap();
    assert_eq!((store.log("log").unwrap().start_offset(), store.health().is_healthy()), (9, true));
}

#[test]
fn a_failed_compaction_clears_once_its_cause_is_removed() {
    for remedy in ["restore", "trim", "config"] {
        let (dir, store, _) = open();
        let log = store.log("table").unwrap();
        log.append([Record::new("key", "value")]).unwrap();
        log.raw().roll().unwrap();
        let flip = || edit(first_segment(dir.path(), "table"), |it| it[72] ^= 1);
        flip();
        store.log_with("table", Config::compacted()).unwrap();
        store.run_maintenance().unwrap_err();
        assert!(store.health().to_string().contains("`Store::run_maintenance`"));
        match remedy {
            "restore" => flip(),
            "trim" => log.trim(1).unwrap(),
            _ => drop(store.log_with("table", Config::new()).unwrap()),
        }
        store.run_maintenance().unwrap();
        assert_eq!(store.health().to_string(), "healthy");
    }
}

#[test]
fn a_lower_checkpoint_entry_undoes_no_trim_after_a_crash() {
    let (_dir, store, _) = open();
    // A flush would write the leader epochs.
    let log = store.log_with("log", Config::new().set("flush.ms", i64::MAX)).unwrap();
    log.append(numbered(0..10)).and_then(|_| log.trim(7)).unwrap();
    for text in ["", "0\n1\nlog 0 3\n"] {
        let copy = killed(&store);
        fs::write(copy.path().join("log-start-offset-checkpoint"), text).unwrap();
        assert_eq!(Store::open(&copy).unwrap().log("log").unwrap().start_offset(), 7);
    }
}

#[test]
fn a_trim_gets_past_a_segment_that_was_lost_while_the_store_is_open() {
    let (dir, store, log) = open();
    for _ in 0..3 {
        log.append(numbered(0..2)).unwrap();
        log.raw().roll().unwrap();
    }
    log.raw().flush(true).unwrap();
    fs::remove_file(dir.path().join(format!("log-0/{:020}.log", 2))).unwrap();
    assert!(!store.health().is_healthy());
    log.trim(4).unwrap();
    assert_eq!((log.records(..).count(), store.health().is_healthy()), (2, true));
}
