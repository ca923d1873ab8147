//! A tiered store whose objects or catalog are lost, or whose uploads fall behind.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use alluvium_store::{Config, ErrorKind, Log, Record, Store};

use crate::gaps::{remove, survey_log};
use crate::support::{small_segments, values};
use crate::tiered::{Disk, config, fill};

type Damage = fn(&Path) -> io::Result<()>;

fn objects_of(disk: &Disk, base: u64, suffix: &str) -> Vec<PathBuf> {
    let mut objects = disk.objects();
    objects.retain(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with(&format!("{base:020}")) && name.ends_with(suffix)
    });
    assert!(!objects.is_empty());
    objects
}

/// Writes two transactions of one producer. The first has offsets 0..10, and its marker is in the
/// segment at 7. The second has the other outcome, and its marker is in a later segment.
fn write_transactions(log: &Log, is_first_aborted: bool) {
    for is_aborted in [is_first_aborted, !is_first_aborted] {
        let mut transaction = log.transaction();
        let value = if is_aborted { "a" } else { "c" }.repeat(2100);
        for _ in 0..10 {
            transaction.append([Record::unkeyed(value.as_str())]).unwrap();
        }
        if is_aborted { transaction.abort() } else { transaction.commit() }.unwrap();
    }
    fill(log);
}

fn with_remote_transactions(is_first_aborted: bool) -> (Disk, Vec<String>) {
    let disk = Disk(tempfile::tempdir().unwrap());
    let store = disk.open("bucket").unwrap();
    let log = store.log_with("log", config()).unwrap();
    write_transactions(&log, is_first_aborted);
    store.run_maintenance().unwrap();
    let committed = values(&log);
    (disk, committed)
}

fn backed_up(disk: &Disk, store: &Store) -> Vec<String> {
    store.backup(disk.path("copy")).unwrap();
    values(&Store::open(disk.path("copy")).unwrap().log("log").unwrap())
}

#[test]
fn a_lost_object_is_reported_until_it_is_restored_or_accepted() {
    let (remove, empty): (Damage, Damage) = (|it| fs::remove_file(it), |it| fs::write(it, ""));
    let shorten: Damage = |it| fs::write(it, &fs::read(it)?[..9000]);
    for (base, suffix, damage) in [
        (0, ".log", remove),
        (14, ".log", remove),
        (14, "", remove),
        (14, "manifest", remove),
        (14, "manifest", empty),
        (14, ".log", empty),
        (14, ".log", shorten),
    ] {
        let (disk, _) = Disk::tiered();
        let objects = objects_of(&disk, base, suffix).into_iter();
        let saved: Vec<_> = objects.map(|path| (fs::read(&path).unwrap(), path)).collect();
        let lose = || saved.iter().for_each(|(_, path)| damage(path).unwrap());
        lose();
        let (lost, kept) = (base..base + 7, (0..base).chain(base + 7..80).collect::<Vec<_>>());
        let store = disk.open("bucket").unwrap();
        let log = store.log("log").unwrap();
        assert_eq!(survey_log(&log), (kept.clone(), vec![(lost.start, lost.end)]));
        assert_eq!(store.health().unreadable_offsets, [("log".to_owned(), lost.clone())]);
        let error = store.backup(disk.path("copy")).unwrap_err();
        assert_eq!(error.missing_offsets(), Some(lost.clone()), "{error}");

        for (bytes, path) in &saved {
            fs::write(path, bytes).unwrap();
        }
        assert_eq!(values(&log).len(), 80);
        assert!(store.health().is_healthy());

        drop((log, store));
        lose();
        let store = disk.open("bucket").unwrap();
        let log = store.log("log").unwrap();
        assert_eq!(log.missing_offsets().unwrap(), std::slice::from_ref(&lost));
        log.accept_missing(lost).unwrap();
        assert_eq!(survey_log(&log), (kept.clone(), Vec::new()));
        assert_eq!(log.offset_at(UNIX_EPOCH + Duration::from_secs(base + 1)).unwrap(), base + 7);
        assert!(log.missing_offsets().unwrap().is_empty() && store.health().is_healthy());
        store.backup(disk.path("copy")).unwrap();
        let copy = Store::open(disk.path("copy")).unwrap().log("log").unwrap();
        assert_eq!(survey_log(&copy), (kept, Vec::new()));
    }
}

#[test]
fn a_corrupt_remote_batch_is_skipped_once_it_is_accepted() {
    let (disk, written) = Disk::tiered();
    let is_log = |path: &PathBuf| path.extension().is_some_and(|it| it == "log");
    let first = disk.objects().into_iter().filter(is_log).min().unwrap();
    testkit::flip_last(&first);
    let store = disk.open("bucket").unwrap();
    let log = store.log("log").unwrap();
    assert_eq!(log.get(6).unwrap_err().kind(), ErrorKind::Corrupt);
    assert_eq!(store.backup(disk.path("copy")).unwrap_err().kind(), ErrorKind::Corrupt);
    log.accept_missing(6..7).unwrap();
    store.backup(disk.path("copy")).unwrap();
    let copy = Store::open(disk.path("copy")).unwrap().log("log").unwrap();
    for log in [log, copy] {
        assert_eq!(values(&log), [&written[..6], &written[7..]].concat());
    }
}

#[test]
fn a_lost_index_object_loses_no_record_and_exposes_no_aborted_one() {
    let (disk, committed) = with_remote_transactions(true);
    fs::remove_file(&objects_of(&disk, 7, ".indexes")[0]).unwrap();
    let store = disk.open("bucket").unwrap();
    let log = store.log("log").unwrap();
    assert!(log.missing_offsets().unwrap().is_empty());
    log.accept_missing(0..log.end_offset()).unwrap();
    assert!(log.get(0).unwrap_err().to_string().contains(".indexes is missing"));
    assert_eq!(backed_up(&disk, &store), committed);
}

#[test]
fn a_backup_keeps_the_outcome_of_a_transaction_whose_remote_marker_is_lost() {
    for (is_aborted, suffix) in [(true, ".log"), (false, ".log"), (false, "")] {
        let (disk, _) = with_remote_transactions(is_aborted);
        objects_of(&disk, 7, suffix).iter().try_for_each(fs::remove_file).unwrap();
        let store = disk.open("bucket").unwrap();
        let log = store.log("log").unwrap();
        log.accept_missing(log.missing_offsets().unwrap().remove(0)).unwrap();
        let live = values(&log);
        assert_eq!(log.get(0).unwrap().is_none(), is_aborted);
        assert!(!live.iter().any(|value| value.starts_with('a')));
        assert_eq!(backed_up(&disk, &store), live);
    }
}

#[test]
fn a_transaction_whose_marker_was_lost_locally_is_not_uploaded_as_committed() {
    let disk = Disk(tempfile::tempdir().unwrap());
    let store = Store::open(disk.path("store")).unwrap();
    write_transactions(&store.log_with("log", small_segments(Config::new())).unwrap(), true);
    drop(store);
    remove(disk.path("store"), 7);
    let store = disk.open("bucket").unwrap();
    let log = store.log_with("log", config()).unwrap();
    assert_eq!(store.run_maintenance().unwrap_err().missing_offsets().unwrap().start, 7);
    assert!(log.get(3).unwrap_err().to_string().contains("is unknown"));
    log.accept_missing(log.missing_offsets().unwrap().remove(0)).unwrap();
    store.run_maintenance().unwrap();
    assert!(log.raw().local_log_start_offset().get() > 70);
}

#[test]
fn a_read_only_store_refuses_a_tiered_log_without_its_catalog() {
    let (disk, _) = Disk::tiered();
    fs::remove_file(disk.path("store/log-0/alluvium-remote-segments")).unwrap();
    let error = Store::open_read_only(disk.path("store")).unwrap().log("log").unwrap_err();
    assert!(error.to_string().contains("uses tiered storage"), "{error}");
}

#[test]
fn a_truncated_catalog_is_reported_and_deletes_nothing() {
    let (disk, written) = Disk::tiered();
    let path = disk.path("store/log-0/alluvium-remote-segments");
    let intact = fs::read(&path).unwrap();
    fs::write(&path, &intact[..200]).unwrap();
    let store = disk.open("bucket").unwrap();
    let log = store.log("log").unwrap();
    let lost = log.records(..).next().unwrap().unwrap_err().missing_offsets().unwrap();
    assert_eq!((lost.start, log.missing_offsets().unwrap()), (0, vec![lost.clone()]));
    let error = store.run_maintenance().unwrap_err().to_string();
    assert!(error.contains("alluvium restore"), "{error}");
    assert_eq!(store.backup(disk.path("copy")).unwrap_err().missing_offsets(), Some(lost.clone()));
    log.accept_missing(lost).unwrap();
    store.run_maintenance().unwrap();
    drop((log, store));
    fs::write(&path, intact).unwrap();
    assert_eq!(disk.values(), written);
}

#[test]
fn the_size_limit_waits_for_neither_the_timer_nor_the_bucket() {
    let disk = Disk(tempfile::tempdir().unwrap());
    let open = |dir: &Path| {
        let options = Store::options().tiered_storage(disk.path("bucket").to_str().unwrap());
        options.maintenance_interval(Duration::from_secs(3600)).open(dir).unwrap()
    };
    let store = open(&disk.path("store"));
    let log = store.log_with("log", small_segments(Config::new()).retention_bytes(32 << 10));
    let log = log.unwrap();
    fs::remove_dir(disk.path("bucket")).unwrap();
    let written = fill(&log);
    assert!(log.raw().size_bytes() <= 64 << 10);
    assert!(written.ends_with(&values(&log)) && values(&log).len() >= 16);

    // After a kill, the segments that were never uploaded do not count as lost.
    fs::create_dir(disk.path("bucket")).unwrap();
    let killed = crate::gaps::killed(&store);
    let reopened = open(killed.path()).log("log").unwrap();
    assert_eq!(survey_log(&reopened), survey_log(&log));
}
