//! A tail returns every committed record or an error, and ends with its log.

use std::io::ErrorKind;
use std::thread;

use alluvium_log::{Log, LogError, OwnedRecord, ReadError};
use alluvium_record_format::TxnOutcome;

use crate::batches::{marker, transactional};
use crate::disk::{Disk, append, append_marker};
use crate::own_records::{RECORD, open, open_with_segments};

type Item = Result<OwnedRecord, ReadError>;

fn offsets(tail: impl Iterator<Item = Item>) -> Vec<i64> {
    tail.map(|it| it.unwrap().offset.get()).collect()
}

/// Returns the error that ends the tail.
fn last_error(mut tail: impl Iterator<Item = Item>) -> ReadError {
    let error = tail.find_map(Result::err).unwrap();
    assert!(tail.next().is_none());
    error
}

#[test]
fn a_tail_returns_its_backlog_and_then_releases_the_directory() {
    let ends: [fn(Log); 2] = [|log| _ = log.close().unwrap(), drop];
    for end in ends {
        let disk = Disk::new();
        let log = open_with_segments(&disk, 3);
        let (mut late, early) = (log.tail(1.into()), log.tail(6.into()));
        let waiting = thread::spawn(move || offsets(early));
        log.append_records(&[RECORD, RECORD]).unwrap();
        end(log);
        assert_eq!(waiting.join().unwrap(), [6, 7]);
        assert_eq!(offsets(&mut late), [1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(open(&disk).log_end_offset().get(), 8);
    }
}

#[test]
fn a_tail_hides_aborted_and_open_transactions() {
    let disk = Disk::new();
    let log = open(&disk);
    for (producer, outcome) in [(1, TxnOutcome::Abort), (2, TxnOutcome::Commit)] {
        append(&log, &transactional(producer, 0));
        append_marker(&log, &marker(producer, outcome)).unwrap();
    }
    append(&log, &transactional(3, 0));
    log.append_records(&[RECORD]).unwrap();
    log.close().unwrap();
    let mut producers: Vec<_> =
        log.tail(0.into()).map(|it| it.unwrap().batch.producer_id).collect();
    producers.dedup();
    assert_eq!(producers, [Some(2.into())]);
}

#[test]
fn a_tail_fails_instead_of_skipping_deleted_records() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 3);
    let mut behind = log.tail(0.into());
    assert_eq!(offsets((&mut behind).take(2)), [0, 1]);
    log.delete_records(Some(4.into())).unwrap();
    let error = last_error(behind);
    assert!(matches!(error, ReadError::OutOfRange { offset, .. } if offset.get() == 2), "{error}");
    assert!(matches!(last_error(log.tail(7.into())), ReadError::OutOfRange { .. }));
}

#[test]
fn a_tail_fails_when_other_records_take_the_offsets_that_it_has_returned() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 2);
    let mut tail = log.tail(0.into());
    assert_eq!(offsets((&mut tail).take(4)), [0, 1, 2, 3]);
    log.truncate_to(3.into()).unwrap();
    log.append_records(&[RECORD.value(b"other"); 3]).unwrap();
    assert!(matches!(last_error(tail), ReadError::Truncated { .. }));
}

#[test]
fn a_deletion_fails_only_a_tail_with_unread_records() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 1);
    let (behind, current) = (log.tail(0.into()), log.tail(2.into()));
    let current = thread::spawn(move || offsets(current));
    log.abandon();
    assert_eq!(current.join().unwrap(), [0; 0]);
    assert!(matches!(last_error(behind), ReadError::Log(LogError::Closed { .. })));
}

#[test]
fn a_disk_failure_wakes_a_tail() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 1);
    let tail = log.tail(0.into());
    let waiting = thread::spawn(move || last_error(tail));
    disk.faults
        .fail_all(ErrorKind::Other, |call| matches!(call, alluvium_segment::IoCall::Sync { .. }));
    log.flush(false).unwrap_err();
    assert!(matches!(waiting.join().unwrap(), ReadError::Log(LogError::Offline { .. })));
}
