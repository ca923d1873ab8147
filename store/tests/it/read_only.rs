//! Reading a store that another handle has open.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use alluvium_store::{Config, Durability, ErrorKind, Store};

use crate::support::{
    child, child_argument, eventually, kind, numbered, offsets, open, open_busy, small_segments,
};

#[test]
fn a_tail_follows_rolls_and_a_restart_of_the_writer() {
    let dir = tempfile::tempdir().unwrap();
    let open =
        || Store::open(&dir).unwrap().log_with("log", small_segments(Config::new())).unwrap();
    drop(open());
    let mut tail = Store::open_read_only(&dir).unwrap().log("log").unwrap().tail(0);
    for first in [0, 3_000] {
        let log = open();
        assert!(tail.next_timeout(Duration::from_millis(20)).is_none() && !tail.is_finished());
        for batch in 0..6 {
            log.append(numbered(batch * 500..batch * 500 + 500)).unwrap();
        }
        assert_eq!(offsets(tail.by_ref().take(3_000)), (first..first + 3_000).collect::<Vec<_>>());
    }
    open().truncate(10).unwrap();
    assert_eq!(kind(tail.next().unwrap()), ErrorKind::OutOfRange);
}

#[test]
fn it_sees_trims_positions_and_only_committed_records() {
    let (dir, _store, log) = open();
    log.append(numbered(0..40)).unwrap();
    log.trim(5).unwrap();
    log.consumer("c").unwrap().ack(9).unwrap();
    let mut open = log.transaction();
    open.append(numbered(40..43)).unwrap();
    log.append(numbered(43..44)).unwrap();

    let store = Store::open_read_only(&dir).unwrap();
    assert_eq!(store.log_names().unwrap(), ["log"]);
    let log = store.log("log").unwrap();
    assert_eq!(log.start_offset().unwrap()..log.end_offset().unwrap(), 5..44);
    assert_eq!(offsets(log.records(..)), (5..40).collect::<Vec<_>>());
    assert_eq!(offsets(log.last(3).unwrap().into_iter().map(Ok)), [38, 39, 43]);
    assert_eq!(
        (log.consumers().unwrap(), log.latest("k").unwrap()),
        (vec![("c".into(), 10)], None)
    );
}

#[test]
fn it_shows_no_job_that_a_queue_has_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_busy(&dir);
    let jobs = store.log_with("jobs", Config::queue()).unwrap();
    let worker = jobs.consumer("worker").unwrap();
    jobs.append(numbered(0..3)).unwrap();
    let other = Store::open_read_only(&dir).unwrap().log("jobs").unwrap();
    let mut overtaken = other.tail(0);
    assert_eq!(offsets(overtaken.by_ref().take(3)), [0, 1, 2]);

    jobs.append(numbered(3..8)).unwrap();
    worker.ack(5).unwrap();
    eventually(|| jobs.start_offset() == 6);
    assert_eq!(other.start_offset().unwrap(), 6);
    assert_eq!(offsets(other.records(..)), [6, 7]);
    assert_eq!(offsets(other.records(..).rev()), [7, 6]);
    assert_eq!(kind(other.records(5..).next().unwrap()), ErrorKind::OutOfRange);
    assert_eq!(kind(overtaken.next().unwrap()), ErrorKind::OutOfRange);
}

/// A power failure must not take back a record that another process has acted on.
#[test]
fn it_returns_a_record_only_once_that_is_synced() {
    if let Some(expected) = child_argument() {
        let log = Store::open_read_only(".").unwrap().log("log").unwrap();
        let results = [log.records(1..).next(), log.tail(1).next(), log.records(..).next_back()];
        for result in results {
            assert_eq!(result.unwrap().is_ok(), expected == "readable");
        }
        return;
    }
    if !testkit::strace::is_available() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let read_with_failing_syncs = |expected| {
        let name = "read_only::it_returns_a_record_only_once_that_is_synced";
        let reader = child(name, dir.path(), expected);
        let output = Command::new("strace")
            .args(["-f", "-o", "/dev/null", "-e", "inject=fdatasync:error=EIO"])
            .arg(reader.get_program())
            .args(reader.get_args())
            .envs(reader.get_envs().filter_map(|(key, value)| Some((key, value?))))
            .current_dir(&dir)
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    };
    // The writer's tasks would sync the log.
    let options = Store::options().maintenance_interval(Duration::MAX);
    let store = options.durability(Durability::Buffered).open(&dir).unwrap();
    let log = store.log_with("log", Config::new().flush_interval(Duration::MAX)).unwrap();
    // The first append can sync the log's creation.
    log.append(numbered(0..1)).unwrap();
    log.append(numbered(1..2)).unwrap();
    assert!(log.raw().durable_offset() < log.raw().log_end_offset());
    read_with_failing_syncs("unreadable");
    // The reader does not repeat the writer's sync.
    log.raw().flush(false).unwrap();
    read_with_failing_syncs("readable");
    store.close().unwrap();
    read_with_failing_syncs("readable");
}

#[test]
fn an_idle_tail_notices_a_truncation() {
    let (dir, store, log) = open();
    store.atomic().append(&log, numbered(0..5)).commit().unwrap();
    let other = Store::open_read_only(&dir).unwrap().log("log").unwrap();
    assert_eq!(other.end_offset().unwrap(), 6);
    let mut tail = other.tail(6);
    log.truncate(0).unwrap();
    log.append(numbered(0..9)).unwrap();
    assert_eq!(kind(tail.next().unwrap()), ErrorKind::OutOfRange);
}

#[test]
fn a_changed_base_offset_hides_no_record_silently() {
    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    for first in (10..70).step_by(10) {
        log.append(numbered(first..first + 10)).unwrap();
        if first == 40 {
            log.raw().roll().unwrap();
        }
    }
    drop(log);
    for (base, count, batch) in [(0, 4, 1), (0, 4, 3), (40, 2, 1)] {
        let path = dir.path().join(format!("log-0/{base:020}.log"));
        let intact = fs::read(&path).unwrap();
        let mut bytes = intact.clone();
        bytes[intact.len() / count * batch + 7] += 64;
        fs::write(&path, bytes).unwrap();
        match Store::open_read_only(&dir).unwrap().log("log") {
            Ok(log) => {
                let records = || log.records(..).skip_corrupt();
                for items in [records().collect::<Vec<_>>(), records().rev().collect()] {
                    let covered = items.into_iter().flat_map(|item| {
                        item.map_or_else(
                            |it| it.unreadable_offsets().unwrap(),
                            |it| it.offset..it.offset + 1,
                        )
                    });
                    assert_eq!(covered.collect::<BTreeSet<_>>(), (0..60).collect());
                }
            }
            Err(error) => assert_eq!((base, error.kind()), (40, ErrorKind::Corrupt)),
        }
        fs::write(&path, intact).unwrap();
    }
}

#[test]
fn nothing_is_created() {
    let ((dir, store, _), empty) = (open(), tempfile::tempdir().unwrap());
    assert_eq!(kind(Store::open_read_only(&empty)), ErrorKind::InvalidInput);
    assert_eq!(kind(Store::open_read_only(empty.path().join("absent"))), ErrorKind::Storage);
    assert_eq!(fs::read_dir(&empty).unwrap().count(), 0);
    assert_eq!(kind(Store::open_read_only(&dir).unwrap().log("typo")), ErrorKind::InvalidInput);
    assert!(store.existing_log("typo").unwrap().is_none() && !dir.path().join("typo-0").exists());
}

#[test]
fn a_log_whose_removal_was_interrupted_is_deleted_for_readers_too() {
    let dir = tempfile::tempdir().unwrap();
    Store::open(&dir)
        .unwrap()
        .log("old")
        .unwrap()
        .append([alluvium_store::Record::unkeyed("x")])
        .unwrap();
    alluvium_recovery::removal::record(&alluvium_segment::Io::new(), dir.path(), "old-0").unwrap();
    let reader = Store::open_read_only(&dir).unwrap();
    assert_eq!(reader.log_names().unwrap(), [""; 0]);
    assert!(reader.log("old").unwrap_err().to_string().contains("does not exist"));
}

#[test]
fn a_read_fails_if_it_has_missed_a_tombstone() {
    use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
    use alluvium_store::Record;

    let dir = tempfile::tempdir().unwrap();
    let clock = std::sync::Arc::new(ManualClock::new(SystemClock.now()));
    let store = Store::options().clock(clock.clone()).open(&dir).unwrap();
    let users = store.log_with("users", Config::compacted()).unwrap();
    users.append([Record::new("ada", "v")]).unwrap();
    let mirrored = Store::open_read_only(&dir).unwrap().log("users").unwrap();
    let mut paused = mirrored.tail(0);
    paused.next().unwrap().unwrap();
    users.raw().roll().unwrap();
    users.append([Record::tombstone("ada")]).unwrap();
    for _ in 0..3 {
        users.append([Record::new("bob", "v")]).unwrap();
        clock.advance_ms(8 * 86_400_000);
        store.run_maintenance().unwrap();
    }
    for mut tail in [paused, mirrored.tail(1)] {
        assert_eq!(tail.next().unwrap().unwrap_err().kind(), ErrorKind::OutOfRange);
    }
    assert_eq!(mirrored.tail(0).next().unwrap().unwrap().key_str(), Some("bob"));
    let of_partition = || alluvium_store::read_partition(dir.path().join("users-0"), 1..).unwrap();
    for mut records in [mirrored.records(1..), of_partition()] {
        assert_eq!(kind(records.next().unwrap()), ErrorKind::OutOfRange);
    }
    for records in [mirrored.records(..), of_partition().skip_deletes()] {
        assert_eq!(offsets(records), [4]);
    }
    assert_eq!(kind(users.key_records_from("ada", 1).next().unwrap()), ErrorKind::OutOfRange);
    assert_eq!(users.key_records_from("bob", 1).map(Result::unwrap).count(), 1);
    // The calls that keep no copy of the table start anywhere.
    assert_eq!((mirrored.end_offset().unwrap(), mirrored.last(9).unwrap().len()), (5, 1));
    assert_eq!((mirrored.latest("ada").unwrap(), mirrored.verify().unwrap()), (None, vec![]));
    assert_eq!(users.records(..).rev().map(Result::unwrap).count(), 1);
}
