//! Opening, closing and deleting.

use std::fs;

use alluvium_log_manager::{BrokerConfig, Log as RawLog, LogError, LogManager, ManagerError};
use alluvium_platform::Shortage;
use alluvium_store::{Config, ErrorKind, Record, Store};

use crate::support::{child, child_argument, open, values};

#[test]
fn handles_keep_the_store_open_and_the_last_one_closes_it_cleanly() {
    let (dir, store, log) = open();
    drop(store);
    log.append([Record::unkeyed("a")]).unwrap();
    let records = log.records(..);
    drop(log);
    let error = Store::open(&dir).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Locked);
    assert!(error.to_string().contains("drop its logs and iterators"), "{error}");
    assert_eq!(records.map(Result::unwrap).count(), 1);
    assert!(Store::open(&dir).unwrap().recovery_report().dirs[0].was_clean);
}

#[test]
fn an_open_that_cannot_start_its_thread_fails_and_leaves_the_store_clean() {
    if child_argument().is_some() {
        let error = Store::open("store").unwrap_err();
        assert!(error.to_string().contains("cannot start the background thread"), "{error}");
        assert_eq!(error.shortage(), Some(Shortage::Memory));
        let config = BrokerConfig::builder().log_dirs(vec!["managed".into()]).build().unwrap();
        assert!(matches!(LogManager::start(config), Err(ManagerError::Thread { .. })));
        assert!(matches!(RawLog::options().open("logs/a-0"), Err(LogError::Thread { .. })));
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    Store::open(&path).unwrap().log("log").unwrap();
    let test = "lifecycle::an_open_that_cannot_start_its_thread_fails_and_leaves_the_store_clean";
    let mut command = child(test, dir.path(), "no-threads");
    // No address space holds such a stack. Unlike a process limit, this also applies to root.
    command.env("RUST_MIN_STACK", (1_u64 << 60).to_string()).arg("--test-threads=1");
    let output = command.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    assert!(Store::open(&path).unwrap().recovery_report().dirs[0].was_clean);
}

#[test]
fn close_invalidates_all_handles() {
    let (_dir, store, log) = open();
    store.clone().close().unwrap();
    assert_eq!(log.append([Record::unkeyed("a")]).unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(store.log("log").unwrap_err().kind(), ErrorKind::Closed);
    store.close().unwrap();
}

#[test]
fn a_recreated_log_inherits_nothing() {
    let (_dir, store, old) = open();
    store.log_with("log", Config::compacted()).unwrap().append([Record::new("k", "a")]).unwrap();
    store.delete_log("log").unwrap();
    assert_eq!(store.delete_log("log").unwrap_err().kind(), ErrorKind::InvalidInput);
    let log = store.log("log").unwrap();
    log.append([Record::unkeyed("b")]).unwrap();
    let error = old.append([Record::new("k", "c")]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(error.to_string().ends_with("/log-0 was deleted"), "{error}");
    assert_eq!(values(&log), ["b"]);
}

#[test]
fn names_are_validated() {
    let (_dir, store, _) = open();
    for name in ["", "..", "a/b", "a b", "é", "LOG", "__cluster_metadata", &"x".repeat(250)] {
        assert_eq!(store.log(name).unwrap_err().kind(), ErrorKind::InvalidInput, "{name}");
    }
    for name in ["a-0", "a-delete", &"x".repeat(249)] {
        assert_eq!(store.log(name).unwrap().name(), name);
    }
}

#[test]
fn paths_are_validated() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("meta.properties");
    fs::write(&file, "version=1\n").unwrap();
    assert!(Store::open(&dir).unwrap_err().to_string().contains("Kafka broker"));
    assert!(Store::open(&file).unwrap_err().to_string().contains("meta.properties"));
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    Store::open(dir.path().join("nested/é, and blanks ")).unwrap().log("log").unwrap();
}

#[test]
fn a_foreign_directory_is_not_recovered_as_a_partition() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("reports-2024/draft.deleted");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(&file, "kept").unwrap();
    assert!(Store::open(&dir).unwrap_err().to_string().contains("reports-2024"));
    assert_eq!(fs::read_to_string(file).unwrap(), "kept");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn reopening_removes_the_files_of_a_deleted_log() {
    let (dir, store, _) = open();
    store.log("kept-delete").unwrap();
    store.delete_log("log").unwrap();
    drop(store);
    Store::open(&dir).unwrap();
    let paths = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let dirs: Vec<_> = paths.filter(|path| path.is_dir()).collect();
    assert_eq!(dirs, [dir.path().join("kept-delete-0")]);
}

#[test]
fn deleting_a_symlinked_log_leaves_its_target() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::os::unix::fs::symlink(target.path(), dir.path().join("log-0")).unwrap();
    let notes = target.path().join("notes.txt");
    std::fs::write(&notes, "keep").unwrap();
    let store = alluvium_store::Store::open(&dir).unwrap();
    assert_eq!(store.log_names(), ["log"]);
    store.delete_log("log").unwrap();
    assert!(notes.exists());
}

#[test]
fn a_tail_that_has_caught_up_reports_the_deletion_of_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let [mut deleted, mut closed] = ["deleted", "closed"].map(|it| store.log(it).unwrap().tail(0));
    store.delete_log("deleted").unwrap();
    let error = deleted.next().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(error.to_string().ends_with("was deleted"), "{error}");
    store.close().unwrap();
    assert!(closed.next().is_none());
}
