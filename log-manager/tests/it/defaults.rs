//! A manager that names no option is safe without replicas.

use std::fs;
use std::path::Path;

use alluvium_log_manager::{
    BrokerConfig, Copies, Durability, Log, LogManager, ManagerError, ManagerOptions, NewLog,
    SimpleRecord,
};
use alluvium_segment::Io;

use crate::cluster::t;
use crate::log_moves::copy_all;

const RECORD: SimpleRecord<'static> = SimpleRecord::new().value(b"placed");

fn options(root: &Path, dirs: &[&str]) -> ManagerOptions {
    let dirs = dirs.iter().map(|it| root.join(it)).collect();
    LogManager::options(BrokerConfig::builder().log_dirs(dirs).build().unwrap())
}

fn open(manager: &LogManager, number: i32) -> Log {
    manager.get_or_create(&t(number), &NewLog::new()).unwrap()
}

/// Returns the directories `a` and `b`, each with a log of one record.
fn two_disks() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let (manager, _) = options(root.path(), &["a", "b"]).start().unwrap();
    for (number, dir) in (0..).zip(["a", "b"]) {
        let log = manager.get_or_create(&t(number), &NewLog::new().dir(root.path().join(dir)));
        assert_eq!(log.unwrap().append_records(&[RECORD]).unwrap().durable_offset.get(), 1);
    }
    manager.stop(None).unwrap();
    root
}

#[test]
fn a_manager_can_name_the_page_cache() {
    let root = tempfile::tempdir().unwrap();
    let (manager, _) =
        options(root.path(), &["a"]).durability(Durability::PageCache).start().unwrap();
    assert_eq!(open(&manager, 0).append_records(&[RECORD]).unwrap().durable_offset.get(), 0);
}

#[test]
fn an_unmounted_disk_is_refused_and_a_new_one_is_not() {
    let root = two_disks();
    let (path, start) = (|name| root.path().join(name), |dirs| options(root.path(), dirs).start());
    Io::new()
        .rename(&path("b"), &path("unmounted"))
        .and_then(|()| fs::create_dir(path("b")))
        .unwrap();
    assert!(matches!(start(&["a", "b"]), Err(ManagerError::MissingDisk { .. })));
    assert_eq!(fs::read_dir(path("b")).unwrap().count(), 0);
    fs::create_dir(path("b/tmp")).unwrap();
    assert!(matches!(start(&["a", "b"]), Err(ManagerError::MissingDisk { .. })));
    fs::remove_dir(path("b/tmp")).unwrap();

    Io::new().rename(&path("unmounted"), &path("b")).unwrap();
    let (manager, _) = start(&["a", "b", "c"]).unwrap();
    assert_eq!(open(&manager, 1).log_end_offset().get(), 1);
    manager.stop(None).unwrap();
    drop(manager);

    // The error names this way to give a disk up.
    fs::remove_dir_all(path("b")).unwrap();
    start(&["a", "c"]).unwrap().0.stop(None).unwrap();
    assert_eq!(start(&["a", "b", "c"]).unwrap().0.partitions(), [t(0)]);
}

#[test]
fn a_lost_log_is_reported_and_one_that_an_operator_has_moved_is_not() {
    let root = two_disks();
    fs::remove_dir_all(root.path().join("a/t-0")).unwrap();
    Io::new().rename(&root.path().join("b/t-1"), &root.path().join("a/t-1")).unwrap();
    let (manager, _) = options(root.path(), &["a", "b"]).start().unwrap();
    let state = |log: Log| (log.missing_offsets().unwrap().len(), log.log_end_offset().get());
    assert_eq!([0, 1].map(|it| state(manager.log(&t(it)).unwrap())), [(1, 1), (0, 1)]);
}

#[test]
fn an_only_copy_moves_to_another_disk() {
    let root = two_disks();
    let (manager, _) = options(root.path(), &["a", "b"]).start().unwrap();
    let future = manager.create_future(&t(0), root.path().join("b")).unwrap();
    copy_all(&open(&manager, 0), &future);
    manager.promote_future(&t(0)).unwrap();
    let moved = open(&manager, 0);
    assert_eq!(moved.high_watermark().get(), 1);
    assert_eq!(moved.append_records(&[RECORD]).unwrap().durable_offset.get(), 2);
}

#[test]
fn a_log_that_is_lost_after_a_crash_keeps_its_checkpointed_offsets() {
    let root = tempfile::tempdir().unwrap();
    let (manager, _) = options(root.path(), &["a"]).start().unwrap();
    open(&manager, 0).append_records(&[RECORD; 5]).unwrap();
    manager.write_checkpoints();
    drop(manager);
    fs::remove_dir_all(root.path().join("a/t-0")).unwrap();
    let (manager, _) = options(root.path(), &["a"]).start().unwrap();
    assert_eq!(open(&manager, 0).log_end_offset().get(), 5);
}

#[test]
fn a_replica_that_crashes_before_its_first_checkpoint_is_no_only_copy() {
    let root = tempfile::tempdir().unwrap();
    let (manager, _) = options(root.path(), &["a"]).copies(Copies::Replicated).start().unwrap();
    crate::disk::append_records(&open(&manager, 0), 3);
    testkit::copy_dir(&root.path().join("a"), &root.path().join("crashed"), |_| true);
    let (manager, _) = options(root.path(), &["crashed"]).start().unwrap();
    let log = open(&manager, 0);
    assert_eq!((log.copies(), log.high_watermark().get()), (Copies::Undeclared, 0));
}
