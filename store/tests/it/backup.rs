//! Online backups.

use std::os::unix::fs::{FileExt, PermissionsExt};
use std::{fs, thread};

use alluvium_store::record_format::Offset;
use alluvium_store::{Config, ErrorKind, Record, Store};

use crate::support::{open, open_busy, small_segments, values};

#[test]
fn a_backup_is_one_instant_despite_appends_retention_and_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_busy(dir.path().join("live"));
    let logs = [("a", Config::compacted()), ("b", Config::new().retention_bytes(40_000))]
        .map(|(name, config)| store.log_with(name, small_segments(config)).unwrap());
    let write = || {
        for log in &logs {
            log.append([Record::new("k", [b'v'; 200])]).unwrap();
        }
    };
    for round in 0..5 {
        write();
        let (before, path) = (logs[1].end_offset(), dir.path().join(format!("copies/{round}")));
        thread::scope(|scope| {
            scope.spawn(|| (0..400).for_each(|_| write()));
            store.backup(&path).unwrap();
        });
        let copy = Store::open(path).unwrap();
        let [a, b] = logs.each_ref().map(|log| {
            let copied = copy.log(log.name()).unwrap();
            assert_eq!(copied.raw().config(), log.raw().config());
            copied.get(copied.end_offset() - 1).unwrap().unwrap().offset + 1
        });
        assert!(b >= before && (b..=b + 1).contains(&a), "{before} {a} {b}");
    }
}

#[test]
fn a_backup_hides_deleted_aborted_and_uncommitted_records() {
    let (_dir, store, log) = open();
    store.log("empty").unwrap();
    log.append([Record::unkeyed("deleted")]).unwrap();
    log.raw().roll().unwrap();
    log.append([Record::unkeyed("deleted"), Record::unkeyed("a")]).unwrap();
    log.raw().delete_records(Some(Offset::new(2))).unwrap();
    let [mut aborted, mut open] = [(); 2].map(|()| log.transaction());
    aborted.append([Record::unkeyed("aborted")]).unwrap();
    open.append([Record::unkeyed("open")]).unwrap();
    log.raw().roll().unwrap();
    aborted.abort().unwrap();
    log.append([Record::unkeyed("b")]).unwrap();
    let target = tempfile::tempdir().unwrap();
    store.backup(&target).unwrap();
    open.commit().unwrap();
    let copy = Store::open(&target).unwrap();
    assert_eq!(copy.log_names(), ["empty", "log"]);
    assert_eq!(values(&copy.log("log").unwrap()), ["a", "b"]);
}

#[test]
fn a_failed_backup_leaves_nothing_behind() {
    let (dir, store, log) = open();
    let target = tempfile::tempdir().unwrap();
    fs::write(target.path().join("file"), "kept").unwrap();
    for path in [target.path(), &target.path().join("file"), &dir.path().join("a/b")] {
        assert_eq!(store.backup(path).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    log.append([Record::unkeyed([0; 100])]).unwrap();
    let segment = dir.path().join("log-0/00000000000000000000.log");
    fs::File::options().write(true).open(segment).unwrap().write_all_at(b"x", 100).unwrap();
    assert_eq!(log.get(0).unwrap_err().kind(), ErrorKind::Corrupt);
    assert_eq!(store.backup(target.path().join("new")).unwrap_err().kind(), ErrorKind::Corrupt);
    assert_eq!(fs::read_dir(&target).unwrap().count(), 1);
}

#[test]
fn a_backup_has_the_permissions_of_its_destination_or_else_of_the_store() {
    let (dir, store, _) = open();
    let target = tempfile::tempdir().unwrap();
    let [new, existing] = ["new", "existing"].map(|name| target.path().join(name));
    fs::create_dir(&existing).unwrap();
    fs::set_permissions(&existing, fs::Permissions::from_mode(0o700)).unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o710)).unwrap();
    for (path, mode) in [(new, 0o710), (existing, 0o700)] {
        store.backup(&path).unwrap();
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, mode);
    }
}
