//! Transaction visibility, failure and producer reuse.

use alluvium_store::{Config, ErrorKind, Record, Store};

use crate::support::{open, values};

#[test]
fn interleaved_transactions_are_independent() {
    let (dir, store, log) = open();
    let [mut kept, mut aborted, mut left_open] = [(); 3].map(|()| log.transaction());
    kept.append([Record::unkeyed("a")]).unwrap();
    aborted.append([Record::unkeyed("x")]).unwrap();
    log.append([Record::unkeyed("b")]).unwrap();
    kept.append([Record::unkeyed("c")]).unwrap();
    aborted.abort().unwrap();
    assert_eq!(log.records(..).count(), 0);
    kept.commit().unwrap();
    assert_eq!(values(&log), ["a", "b", "c"]);

    left_open.append([Record::unkeyed("y")]).unwrap();
    log.append([Record::unkeyed("d")]).unwrap();
    store.close().unwrap();
    assert_eq!(left_open.commit().unwrap_err().kind(), ErrorKind::Closed);
    drop(log);
    assert_eq!(values(&Store::open(&dir).unwrap().log("log").unwrap()), ["a", "b", "c", "d"]);
}

#[test]
fn a_failed_append_prevents_the_commit_and_compaction_ignores_its_records() {
    let (_dir, store, _) = open();
    let log = store.log_with("log", Config::compacted()).unwrap();
    log.append([Record::new("k", "old"), Record::new("k", "kept")]).unwrap();
    let mut transaction = log.transaction();
    transaction.append([Record::new("k", "aborted")]).unwrap();
    transaction.append([Record::unkeyed("invalid")]).unwrap_err();
    assert_eq!(transaction.commit().unwrap_err().kind(), ErrorKind::InvalidInput);
    log.raw().roll().unwrap();
    store.run_maintenance().unwrap();
    assert_eq!(values(&log), ["kept"]);
}

#[test]
fn sequential_transactions_share_one_producer() {
    let (_dir, _, log) = open();
    for _ in 0..10 {
        log.transaction().commit().unwrap();
        log.transaction().append([Record::unkeyed("dropped")]).unwrap();
        let mut transaction = log.transaction();
        transaction.append([Record::unkeyed("a"), Record::unkeyed("a")]).unwrap();
        transaction.commit().unwrap();
        assert_eq!(log.raw().durable_offset(), log.raw().log_end_offset());
    }
    assert_eq!(values(&log), ["a"; 20]);
    assert_eq!(log.raw().hosting().producer_count(), 1);
}

#[test]
fn the_next_write_aborts_a_transaction_whose_marker_failed() {
    let (_dir, _, log) = open();
    let [mut committed, mut dropped] = [(); 2].map(|()| log.transaction());
    committed.append([Record::unkeyed("x")]).unwrap();
    dropped.append([Record::unkeyed("y")]).unwrap();
    // Make every write fail, as on a full disk.
    let config = log.raw().config();
    log.raw().alter_config(config.to_builder().max_message_bytes(1).build().unwrap()).unwrap();
    committed.commit().unwrap_err();
    drop(dropped);
    log.raw().alter_config(config).unwrap();
    let mut retry = log.transaction();
    retry.append([Record::unkeyed("a")]).unwrap();
    retry.commit().unwrap();
    assert_eq!(values(&log), ["a"]);
}

#[test]
fn a_transaction_whose_first_append_failed_never_writes_a_marker() {
    let (_dir, store, log) = open();
    let (config, mut transaction) = (log.raw().config(), log.transaction());
    // Every write fails once the record is encoded, as on a full disk.
    let fail_writes = || {
        log.raw().alter_config(config.to_builder().max_message_bytes(1).build().unwrap()).unwrap();
        Record::unkeyed("x")
    };
    transaction.append(std::iter::once_with(fail_writes)).unwrap_err();
    drop(transaction);
    log.raw().alter_config(config).unwrap();
    assert_eq!(log.append_at(log.end_offset(), [Record::unkeyed("a")]).unwrap(), 0);
    store.run_maintenance().unwrap();
    assert_eq!(log.end_offset(), 1);
}
