//! Reading a store that another handle has open.

use std::fs;
use std::time::Duration;

use alluvium_store::{Config, ErrorKind, Store};

use crate::support::{kind, numbered, offsets, open, small_segments};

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
fn nothing_is_created() {
    let ((dir, store, _), empty) = (open(), tempfile::tempdir().unwrap());
    assert_eq!(kind(Store::open_read_only(&empty)), ErrorKind::InvalidInput);
    assert_eq!(kind(Store::open_read_only(empty.path().join("absent"))), ErrorKind::Storage);
    assert_eq!(fs::read_dir(&empty).unwrap().count(), 0);
    assert_eq!(kind(Store::open_read_only(&dir).unwrap().log("typo")), ErrorKind::InvalidInput);
    assert!(store.existing_log("typo").unwrap().is_none() && !dir.path().join("typo-0").exists());
}
