//! Bytes that no checksum covers never change what the store returns or deletes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use alluvium_store::{Config, ErrorKind, Log, Record, Store};
use tempfile::TempDir;

use crate::gaps::{closed, reopen, segment};
use crate::support::{edit, small_segments, values};

fn fill(log: &Log) {
    for key in 0..18 {
        log.append([Record::new(format!("filler {key}"), "x".repeat(4000))]).unwrap();
    }
}

/// Returns a closed store in which an aborted record has the key of a committed one.
fn with_abort(is_marker_in_active_segment: bool) -> (TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log_with("log", small_segments(Config::new())).unwrap();
    log.append([Record::new("key", "committed")]).unwrap();
    let mut transaction = log.transaction();
    transaction.append([Record::new("key", "aborted")]).unwrap();
    if is_marker_in_active_segment {
        fill(&log);
        transaction.abort().unwrap();
    } else {
        transaction.abort().unwrap();
        fill(&log);
    }
    let files = fs::read_dir(dir.path().join("log-0")).unwrap().map(|it| it.unwrap().path());
    let mut indexes = files.filter(|path| path.extension().is_some_and(|it| it == "txnindex"));
    let index = indexes.next().unwrap();
    (dir, index)
}

#[test]
fn a_lost_or_changed_transaction_index_exposes_no_aborted_record() {
    let faults: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| edit(path, Vec::clear),
        |path| edit(path, |bytes| bytes[8] ^= 0x55),
    ];
    for (fault, is_late) in faults.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (dir, index) = with_abort(is_late);
        fault(&index);
        let (store, log) = reopen(&dir);
        assert_eq!(log.get(1).unwrap(), None);
        assert_eq!(values(&log).len(), 19);

        store.log_with("log", small_segments(Config::compacted())).unwrap();
        store.run_maintenance().unwrap();
        assert_eq!(values(&log)[0], "committed");
        assert_eq!(log.latest("key").unwrap().unwrap().value_str(), Some("committed"));
    }
}

#[test]
fn a_changed_time_index_does_not_expire_new_records() {
    let dir = tempfile::tempdir().unwrap();
    let config = small_segments(Config::new().retention(Duration::from_secs(3600)));
    fill(&Store::open(&dir).unwrap().log_with("log", config).unwrap());
    edit(segment(&dir, 0).with_extension("timeindex"), |bytes| {
        let last = bytes.len() - 12;
        bytes[last + 2] = 0;
    });
    let (store, log) = reopen(&dir);
    store.run_maintenance().unwrap();
    assert_eq!(values(&log).len(), 18);
}

#[test]
fn a_changed_offset_at_the_end_of_a_segment_is_corruption() {
    let dir = closed(Config::new());
    edit(segment(&dir, 0), |bytes| {
        let last = bytes.len() / 4 * 3;
        bytes[last + 7] = 11;
    });
    let (_store, log) = reopen(&dir);
    let read = log.records(..).map(|it| it.map(|record| record.offset).map_err(|it| it.kind()));
    assert_eq!(read.take(4).collect::<Vec<_>>(), [Ok(0), Ok(1), Ok(2), Err(ErrorKind::Corrupt)]);
}

#[test]
fn an_emptied_batch_whose_abort_is_in_the_active_segment_stops_no_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log_with("log", Config::compacted()).unwrap();
    for rolls in [false, true] {
        let mut transaction = log.transaction();
        transaction.append([Record::new("key", "aborted")]).unwrap();
        rolls.then(|| log.raw().roll().unwrap());
        transaction.abort().unwrap();
    }
    alluvium_cleaner::clean_log(log.raw()).unwrap();
    drop((log, store));
    let (_store, log) = reopen(&dir);
    alluvium_cleaner::clean_log(log.raw()).unwrap();
    assert!(values(&log).is_empty());
}
