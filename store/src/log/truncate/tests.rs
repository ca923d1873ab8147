//! Opens the directories that a power failure can leave.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;

use crate::{Config, Durability, Record, Store};

/// Returns a copy of a buffered store whose log has three segments of one record.
fn copy_after(change: impl FnOnce(&crate::Log)) -> TempDir {
    let (dir, copy) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let store = Store::options().durability(Durability::Buffered).open(&dir).unwrap();
    let log = store.log_with("log", Config::new().set("internal.segment.bytes", 200)).unwrap();
    for _ in 0..3 {
        log.append([Record::unkeyed(vec![7; 100])]).unwrap();
    }
    // The copy must not run concurrently with the flush that follows a roll.
    log.raw().flush(true).unwrap();
    change(&log);
    testkit::copy_dir(dir.path(), copy.path(), |_| true);
    copy
}

/// `restart_at` deletes the last segment before it creates the new one.
#[test]
fn a_log_between_its_last_segment_and_the_new_one_keeps_its_offsets() {
    let copy = copy_after(|log| log.trim(3).unwrap());
    fs::remove_file(copy.path().join("log-0/00000000000000000003.log")).unwrap();
    let store = Store::open(&copy).unwrap();
    let log = store.log("log").unwrap();
    assert_eq!(log.start_offset()..log.end_offset(), 3..3);
    assert!(store.health().is_healthy());
}

#[test]
fn a_segment_that_lost_its_unsynced_end_ends_the_log() {
    let copy = copy_after(|_| {});
    for unsynced in ["log-0/00000000000000000001.log", "log-0/alluvium-durable-offset"] {
        fs::write(copy.path().join(unsynced), "").unwrap();
    }
    fs::write(copy.path().join("recovery-point-offset-checkpoint"), "0\n0\n").unwrap();
    let log = Store::open(&copy).unwrap().log("log").unwrap();
    assert_eq!((log.records(..).count(), log.end_offset()), (1, 1));
}

#[test]
fn an_unfinished_truncation_hides_no_earlier_loss() {
    let copy = copy_after(|_| {});
    fs::remove_file(copy.path().join("log-0/00000000000000000001.log")).unwrap();
    let store = Store::options().maintenance_interval(Duration::MAX).open(&copy).unwrap();
    let log = store.log("log").unwrap();
    log.append([Record::unkeyed("next")]).unwrap();
    log.open.history.begin(3);
    let lost = store.health().unreadable_offsets;
    log.open.history.end();
    assert_eq!(lost, [("log".into(), 1..2)]);
}
