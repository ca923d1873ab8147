//! A tail returns every committed record or an error, and ends with its log.

use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::{fs, thread};

use alluvium_log::hosting::DirHealth;
use alluvium_log::{Log, LogError, Offset, OwnedRecord, ReadError};
use alluvium_record_format::TxnOutcome;

use crate::batches::{marker, transactional};
use crate::disk::{Disk, append, append_marker};
use crate::own_records::{RECORD, close_with_two_segments, open, open_with_segments};
use crate::ranges::{log_file, shorten};

type Item = Result<OwnedRecord, ReadError>;

pub(crate) fn offsets(tail: impl Iterator<Item = Item>) -> Vec<i64> {
    tail.map(|it| it.unwrap().offset.get()).collect()
}

/// Returns the error that ends the tail.
pub(crate) fn last_error(mut tail: impl Iterator<Item = Item>) -> ReadError {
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
    log.hosting().abandon();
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

#[test]
fn a_close_wakes_a_tail_after_a_sibling_has_taken_the_directory_offline() {
    let disk = Disk::new();
    let health = DirHealth::new(disk.dir().parent().unwrap());
    let log = disk.options().health(health.clone()).open(disk.dir()).unwrap();
    let (tail, seen) = (log.tail(0.into()), log.version());
    let waiting = thread::spawn(move || last_error(tail));
    health.fail(&LogError::NotDeletable.into());
    log.close().unwrap_err();
    assert!(log.version() > seen);
    assert!(matches!(waiting.join().unwrap(), ReadError::Log(LogError::Offline { .. })));
}

#[test]
fn the_loss_of_the_last_segment_after_a_clean_close_is_not_skipped() {
    for kept_batches in [None, Some(1)] {
        let disk = Disk::new();
        let batch_bytes = close_with_two_segments(&disk);
        match kept_batches {
            None => fs::remove_file(log_file(&disk, 2)).unwrap(),
            Some(count) => shorten(&log_file(&disk, 2), count * batch_bytes),
        }
        for _ in 0..2 {
            let log = open(&disk);
            assert!(matches!(log.read_range(..), Err(LogError::Missing { .. })));
            log.close().unwrap();
            assert!(matches!(last_error(log.tail(0.into())), ReadError::Missing(_)));
        }
    }
}

#[test]
fn a_length_that_is_corrupted_in_an_open_log_hides_no_record() {
    for (base, batch) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        let disk = Disk::with(|it| it.index_interval_bytes(4096));
        let log = open_with_segments(&disk, 1);
        (0..2).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
        let batch_bytes = usize::try_from(log.size_bytes()).unwrap() / 4;
        testkit::flip(&log_file(&disk, base), batch * batch_bytes + 9, 1);
        assert!(log.read_range(..).is_err(), "{base}, {batch}");
        log.close().unwrap();
        let error = last_error(log.tail(0.into()));
        assert!(error.to_string().contains(".log"), "{base}, {batch}: {error}");
    }
}

#[test]
fn a_length_that_ends_at_a_later_batch_hides_no_record() {
    for (policy, covered) in [("delete", 1), ("delete", 3), ("compact", 1), ("compact", 3)] {
        let disk = Disk::with(|it| it.index_interval_bytes(4096));
        // Lookups in the segments that startup has loaded pass the corruption.
        let log = open_with_segments(&disk, 1);
        log.alter_config([("cleanup.policy", Some(policy))]).unwrap();
        (0..4).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
        let length = u32::try_from(log.size_bytes() / 6 * (covered + 1) - 12).unwrap();
        let file = fs::File::options().write(true).open(log_file(&disk, 2)).unwrap();
        file.write_all_at(&length.to_be_bytes(), 8).unwrap();
        assert!(log.read_range(Offset::new(3)..).is_err(), "{policy}, {covered}");
        log.close().unwrap();
        let error = last_error(log.tail(3.into()));
        assert!(matches!(error, ReadError::Corrupt { .. }), "{policy}, {covered}: {error}");
    }
}

#[test]
fn a_tail_from_the_log_start_fails_until_a_lost_first_segment_is_accepted() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 2);
    log.close().unwrap();
    drop(log);
    fs::remove_file(log_file(&disk, 0)).unwrap();
    let log = open(&disk);
    let refused = log.tail(log.log_start_offset()).next();
    assert!(matches!(refused, Some(Err(ReadError::Missing(_)))), "{refused:?}");
    log.accept_missing(0.into()..2.into()).unwrap();
    log.close().unwrap();
    assert_eq!(offsets(log.tail(log.log_start_offset())), [2, 3]);
}

#[test]
fn the_lost_end_of_a_compacted_log_is_skipped_only_once_it_is_accepted() {
    let disk = Disk::new();
    let log = open(&disk);
    log.alter_config([("cleanup.policy", Some("compact"))]).unwrap();
    (0..2).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
    let batch_bytes = log.size_bytes() / 2;
    log.close().unwrap();
    drop(log);
    shorten(&log_file(&disk, 0), batch_bytes);
    for _ in 0..2 {
        let log = open(&disk);
        assert_eq!(log.missing_offsets().unwrap()[0].offsets, 1.into()..2.into());
        log.close().unwrap();
        assert!(matches!(last_error(log.tail(0.into())), ReadError::Missing(_)));
    }
    let log = open(&disk);
    log.accept_missing(1.into()..2.into()).unwrap();
    log.close().unwrap();
    assert_eq!(offsets(log.tail(0.into())), [0]);
}

#[test]
fn a_tail_hides_an_abort_in_a_segment_that_a_truncation_has_made_active_again() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 3);
    // This read finds that no sealed segment has an abort.
    assert_eq!(offsets(log.tail(0.into()).take(6)), [0, 1, 2, 3, 4, 5]);
    log.truncate_to(3.into()).unwrap();
    append(&log, &transactional(1, 0));
    append_marker(&log, &marker(1, TxnOutcome::Abort)).unwrap();
    log.roll().unwrap();
    log.close().unwrap();
    assert_eq!(offsets(log.tail(0.into())), [0, 1, 2]);
}
