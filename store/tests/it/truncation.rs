//! Trimming the front of a log, truncating its tail, and restarting it.

use std::time::Duration;

use alluvium_store::{Codec, Config, ErrorKind, Record, Store};

use crate::support::{
    disk_bytes, first_segment, killed, kind, numbered, offsets, open, small_segments, values,
};

#[test]
fn trimmed_records_stay_deleted_after_a_kill() {
    let (_dir, store, log) = open();
    log.append(numbered(0..10)).unwrap();
    log.trim(4).unwrap();
    log.trim(2).unwrap();
    assert_eq!(kind(log.trim(11)), ErrorKind::OutOfRange);
    assert_eq!(kind(log.get(3)), ErrorKind::OutOfRange);
    let copy = killed(&store);
    let log = Store::open(&copy).unwrap().log("log").unwrap();
    assert_eq!(offsets(log.records(..)), (4..10).collect::<Vec<_>>());
}

#[test]
fn an_emptied_log_frees_its_disk_and_keeps_its_offsets() {
    let (_dir, store, log) = open();
    for _ in 0..10 {
        log.append([Record::unkeyed(vec![7; 1 << 20])]).unwrap();
    }
    log.trim(10).unwrap();
    assert!(disk_bytes(&store, "log") < 64 << 10);
    let copy = killed(&store);
    let store = Store::open(&copy).unwrap();
    assert_eq!(store.log("log").unwrap().append(numbered(0..1)).unwrap(), 10);
    assert!(store.health().is_healthy());
}

#[test]
fn a_batch_is_split_at_any_offset_with_any_codec() {
    for codec in [Codec::None, Codec::Zstd] {
        let (_dir, store, _) = open();
        let log = store.log_with("log", Config::new().compression(codec)).unwrap();
        for first in [0, 4, 8] {
            log.append(numbered(first..first + 4).map(|it| it.header("h", "v"))).unwrap();
        }
        log.trim(1).unwrap();
        let before: Vec<_> = log.records(..).map(Result::unwrap).collect();
        for (offset, count) in [(12, 11), (10, 9), (8, 7), (7, 6), (3, 2), (1, 0)] {
            log.truncate(offset).unwrap();
            let copy = killed(&store);
            for log in [&log, &Store::open(&copy).unwrap().log("log").unwrap()] {
                assert_eq!(log.start_offset()..log.end_offset(), 1..offset);
                assert_eq!(log.last(99).unwrap(), before[..count]);
            }
        }
        assert_eq!([0, 2].map(|it| kind(log.truncate(it))), [ErrorKind::OutOfRange; 2]);
    }
}

#[test]
fn only_readers_past_the_truncation_fail() {
    let (_dir, _store, log) = open();
    log.append(numbered(0..10)).unwrap();
    let (mut behind, mut past, mut range) = (log.tail(0), log.tail(0), log.records(..));
    let mut backward = log.records(..).rev();
    assert_eq!(offsets(behind.by_ref().take(5).chain(past.by_ref().take(6))).len(), 11);
    assert_eq!(offsets(range.by_ref().take(4).chain(backward.by_ref().take(1))), [0, 1, 2, 3, 9]);
    let consumer = log.consumer("c").unwrap();
    consumer.ack(8).unwrap();

    log.truncate(5).unwrap();
    log.append(numbered(50..60)).unwrap();
    assert_eq!(behind.next_timeout(Duration::ZERO).unwrap().unwrap().value_str(), Some("50"));
    assert_eq!(range.next().unwrap().unwrap().offset, 4);
    for error in [past.next(), range.next(), backward.next()].map(|it| it.unwrap().unwrap_err()) {
        assert!(error.to_string().contains("truncated at offset 5"), "{error}");
    }
    assert!(past.next().is_none() && range.next().is_none() && backward.next().is_none());
    assert_eq!(consumer.position(), 5);
}

#[test]
fn concurrent_readers_never_miss_the_kept_part_of_a_batch() {
    let (_dir, _store, log) = open();
    log.append(numbered(0..40)).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (20..40).rev().for_each(|it| log.truncate(it).unwrap()));
        while !writer.is_finished() {
            assert_eq!(offsets(log.records(..20)).len(), 20);
        }
    });
}

#[test]
fn transactions_are_deleted_whole_or_not_at_all() {
    let (_dir, _store, log) = open();
    for first in [0, 3] {
        let mut transaction = log.transaction();
        transaction.append(numbered(first..first + 2)).unwrap();
        assert_eq!(kind(log.truncate(first)), ErrorKind::Conflict);
        transaction.commit().unwrap();
    }
    assert_eq!([5, 4, 2, 1].map(|it| kind(log.truncate(it))), [ErrorKind::InvalidInput; 4]);
    log.truncate(3).unwrap();
    let mut transaction = log.transaction();
    transaction.append(numbered(7..8)).unwrap();
    transaction.commit().unwrap();
    assert_eq!(values(&log), ["0", "1", "7"]);
}

#[test]
fn a_compacted_log_is_truncated_only_in_its_active_segment() {
    let (_dir, store, _) = open();
    let table = store.log_with("table", small_segments(Config::compacted())).unwrap();
    for _ in 0..6 {
        table.append([Record::new("key", vec![0; 5_000])]).unwrap();
    }
    assert_eq!(kind(table.truncate(2)), ErrorKind::InvalidInput);
    table.truncate(5).unwrap();
    assert_eq!(table.latest("key").unwrap().unwrap().offset, 4);
    store.run_maintenance().unwrap();
    store.log_with("table", Config::new()).unwrap();
    assert_eq!(kind(table.truncate(1)), ErrorKind::InvalidInput);
}

#[test]
fn a_log_restarts_above_or_below_its_records() {
    let (_dir, store, log) = open();
    log.append(numbered(0..5)).unwrap();
    for offset in [1_000, 1_001, 3, 0] {
        log.restart_at(offset).unwrap();
        let copy = killed(&store);
        let reopened = Store::open(&copy).unwrap();
        for log in [&log, &reopened.log("log").unwrap()] {
            assert_eq!(log.append(numbered(0..1)).unwrap(), offset);
            assert_eq!((log.start_offset(), offsets(log.records(..))), (offset, vec![offset]));
        }
        assert!(reopened.health().is_healthy(), "{}", reopened.health());
    }
    assert_eq!(kind(log.restart_at(u64::MAX)), ErrorKind::InvalidInput);
}

/// Recovery does not scan such a segment, so a power failure can have left it torn.
#[test]
fn opening_deletes_the_segments_of_an_interrupted_trim_and_applies_no_other_retention() {
    let (_dir, store, _) = open();
    let log = store.log_with("log", Config::new().retention(Duration::from_secs(3600))).unwrap();
    for first in [0, 2, 4] {
        log.append(
            numbered(first..first + 2)
                .map(|it| it.timestamp(std::time::UNIX_EPOCH + Duration::from_secs(1))),
        )
        .unwrap();
        log.raw().roll().unwrap();
    }
    log.raw().flush(true).unwrap();
    log.raw().hosting().commit_log_start_offset(2.into()).unwrap();
    let copy = killed(&store);
    assert!(first_segment(copy.path(), "log").exists());
    let store = Store::open(&copy).unwrap();
    assert!(!first_segment(copy.path(), "log").exists());
    assert_eq!(offsets(store.log("log").unwrap().records(..)), [2, 3, 4, 5]);
    assert!(store.health().is_healthy(), "{}", store.health());
}

/// XFS zeroes the rest of the last block, and a power failure can then lose the new file size.
#[test]
fn a_truncation_that_only_zeroed_its_block_is_complete_after_a_power_failure() {
    for zeros in [9, 12, 17, 30, 61, 100, 2309] {
        let (dir, store, log) = open();
        let segment = first_segment(dir.path(), log.name());
        log.append([Record::unkeyed(vec![b'a'; 4096 - 70 - zeros])]).unwrap();
        store.atomic().append(&log, [Record::unkeyed(vec![b'b'; 3000])]).commit().unwrap();
        let mut bytes = std::fs::read(&segment).unwrap();
        log.truncate(1).unwrap();
        assert_eq!(std::fs::read(&segment).unwrap().len(), 4096 - zeros);
        bytes[4096 - zeros..4096].fill(0);
        let copy = killed(&store);
        std::fs::write(first_segment(copy.path(), log.name()), bytes).unwrap();
        let log = Store::open(&copy).unwrap().log(log.name()).unwrap();
        assert_eq!((offsets(log.records(..)), log.end_offset()), (vec![0], 1), "{zeros}");
    }
}
