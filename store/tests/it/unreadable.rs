//! Verifying a log, and reading past corruption.

use std::fs;

use alluvium_store::{ErrorKind, Result, Store, StoredRecord};

use crate::support::{first_segment, kind, numbered, open};

/// Returns a store with 8 batches of 10 records, of which the batches at these offsets are corrupt.
fn corrupt_at(firsts: &[u64]) -> tempfile::TempDir {
    let (dir, _, log) = open();
    for first in (1_000..1_080).step_by(10) {
        log.append(numbered(first..first + 10)).unwrap();
    }
    drop(log);
    let path = first_segment(dir.path(), "log");
    let mut bytes = fs::read(&path).unwrap();
    for first in firsts {
        let value = (1_005 + first).to_string();
        let at = bytes.windows(4).position(|it| it == value.as_bytes()).unwrap();
        bytes[at] ^= 1;
    }
    fs::write(path, bytes).unwrap();
    dir
}

/// Returns the offsets that were read, and those that were reported.
fn split(records: impl Iterator<Item = Result<StoredRecord>>) -> (Vec<u64>, Vec<u64>) {
    let (mut read, mut lost) = (Vec::new(), Vec::new());
    for record in records {
        match record {
            Ok(record) => read.push(record.offset),
            Err(error) => lost.extend(error.unreadable_offsets().unwrap()),
        }
    }
    read.sort_unstable();
    lost.sort_unstable();
    (read, lost)
}

#[test]
fn every_offset_is_either_read_or_reported() {
    let dir = corrupt_at(&[0, 20, 30, 50]);
    let lost = [0..10, 20..40, 50..60];
    let expected = (0..80).partition(|offset| lost.iter().all(|it| !it.contains(offset)));
    let read_only = Store::open_read_only(&dir).unwrap().log("log").unwrap();
    assert_eq!(read_only.verify().unwrap(), lost);
    assert_eq!(split(read_only.records(..).skip_corrupt().rev()), expected);

    let log = Store::open(&dir).unwrap().log("log").unwrap();
    assert_eq!(log.verify().unwrap(), lost);
    assert_eq!(split(log.records(..).skip_corrupt()), expected);
    assert_eq!(split(log.records(..).skip_corrupt().rev()), expected);
    assert_eq!(split(log.tail(0).skip_corrupt().take(44)), expected);
    assert_eq!(log.records(10..).count(), 11);
    assert_eq!(log.records(..).rev().count(), 21);
    assert_eq!(kind(log.latest("key")), ErrorKind::Corrupt);
}

#[test]
fn corruption_can_be_trimmed_and_truncated_away() {
    let dir = corrupt_at(&[0, 50]);
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    assert_eq!(kind(log.truncate(55)), ErrorKind::Corrupt);
    log.truncate(50).unwrap();
    log.trim(10).unwrap();
    assert_eq!((log.verify().unwrap(), log.records(..).count()), (vec![], 40));
}
