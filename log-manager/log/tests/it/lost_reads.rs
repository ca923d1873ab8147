//! Fetches and time lookups report lost records, unless the caller skips or accepts them.

use std::fs;
use std::ops::Range;

use alluvium_log::{Isolation, Log, LogError, Offset, OffsetQuery, ReadOptions, Timestamp};

use crate::batches::NOW;
use crate::disk::Disk;
use crate::only_copy::offsets;
use crate::own_records::{RECORD, open};
use crate::ranges::{log_file, shorten};

const COMMITTED: Isolation = Isolation::TxnCommitted;

fn time(offset: i64) -> Timestamp {
    Timestamp::new(NOW.get() - 100 + offset)
}

fn since(offset: i64) -> OffsetQuery {
    OffsetQuery::AtOrAfter(time(offset))
}

/// Opens a log with segments at 0, 3 and 6, of three batches each. Returns it with a batch's size.
fn filled(disk: &Disk) -> (Log, u64) {
    let log = open(disk);
    for offset in 0..9 {
        if offset == 3 || offset == 6 {
            log.roll().unwrap();
        }
        log.append_records(&[RECORD.timestamp(time(offset))]).unwrap();
    }
    let batch_bytes = log.size_bytes() / 9;
    (log, batch_bytes)
}

/// Closes a [`filled`] log, changes its files and opens it again.
fn reopened(disk: &Disk, change: impl FnOnce(u64)) -> Log {
    let (log, batch_bytes) = filled(disk);
    log.close().unwrap();
    drop(log);
    change(batch_bytes);
    open(disk)
}

#[track_caller]
fn lost<T: std::fmt::Debug>(result: Result<T, LogError>) -> Range<i64> {
    match result {
        Err(LogError::Missing { source, .. }) => {
            source.offsets.start.get()..source.offsets.end.get()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_fetch_or_lookup_fails_at_a_loss_until_it_is_accepted() {
    // A whole file, an emptied one, and the tail of a sealed and of the active segment.
    for (base, kept, gap) in
        [(3, None, 3..6), (3, Some(0), 3..6), (3, Some(1), 4..6), (6, Some(1), 7..9)]
    {
        let disk = Disk::new();
        let log = reopened(&disk, |batch_bytes| match kept {
            Some(count) => shorten(&log_file(&disk, base), count * batch_bytes),
            None => fs::remove_file(log_file(&disk, base)).unwrap(),
        });
        let next = Offset::new(gap.end);
        let after_gap = (next < log.log_end_offset()).then_some(next);
        for offset in gap.clone() {
            let start = Offset::new(offset);
            assert_eq!(lost(log.read(start, 1, COMMITTED, true)), gap);
            assert_eq!(lost(log.read_bytes(start, 1, Isolation::LogEnd, true)), gap);
            assert_eq!(lost(log.offset_for(since(offset))), gap);
            let skipping = log.read(start, 1, COMMITTED.skip_missing(), true).unwrap();
            assert_eq!(skipping.position.offset, next);
            let found = log.offset_for(since(offset).skip_missing()).unwrap();
            assert_eq!(found.map(|it| it.offset), after_gap);
        }
        let whole = || log.read_bytes(0.into(), 1 << 20, COMMITTED, true).unwrap().next_offset;
        assert_eq!(whole().get(), gap.start);
        assert_eq!(log.offset_for(since(2)).unwrap().unwrap().offset.get(), 2);
        assert_eq!(log.offset_for(OffsetQuery::MaxTimestamp).is_ok(), after_gap.is_some());
        log.read(next, 1, COMMITTED, true).unwrap();

        log.accept_missing(gap.start.into()..next).unwrap();
        assert_eq!(log.read(gap.start.into(), 1, COMMITTED, true).unwrap().position.offset, next);
        assert_eq!(log.offset_for(since(gap.start)).unwrap().map(|it| it.offset), after_gap);
        assert_eq!(whole().get(), if after_gap.is_some() { 9 } else { gap.start });
    }
}

#[test]
fn a_lost_first_segment_does_not_pass_for_retention() {
    let disk = Disk::new();
    let log = reopened(&disk, |_| fs::remove_file(log_file(&disk, 0)).unwrap());
    assert_eq!(lost(log.read(1.into(), 1, COMMITTED, true)), 0..3);
    assert_eq!(lost(log.offset_for(since(1))), 0..3);
    assert_eq!(log.offset_for(since(4)).unwrap().unwrap().offset.get(), 4);
    let skipping = log.read(1.into(), 1, COMMITTED.skip_missing(), true);
    assert!(matches!(skipping, Err(LogError::OffsetOutOfRange { .. })));
}

#[test]
fn a_copy_into_memory_ends_before_a_batch_that_is_missing_inside_a_segment() {
    let disk = Disk::new();
    let log = reopened(&disk, |batch_bytes| {
        let size = usize::try_from(batch_bytes).unwrap();
        let mut bytes = fs::read(log_file(&disk, 3)).unwrap();
        bytes.drain(size..2 * size);
        fs::write(log_file(&disk, 3), bytes).unwrap();
    });
    let next = log.read_bytes(0.into(), 1 << 20, COMMITTED, true).unwrap().next_offset;
    assert_eq!(lost(log.read_bytes(next, 1 << 20, COMMITTED, true)), 4..5);
}

#[test]
fn a_fetch_does_not_pass_a_segment_that_was_shortened_while_open() {
    let disk = Disk::new();
    let (log, batch_bytes) = filled(&disk);
    shorten(&log_file(&disk, 3), batch_bytes);
    log.read(5.into(), 1, COMMITTED, true).unwrap_err();
}

#[test]
fn a_time_lookup_verifies_its_batch_and_a_reader_can_pass_it() {
    let disk = Disk::new();
    let (log, batch_bytes) = filled(&disk);
    // The last byte of the value of offset 3.
    testkit::flip(&log_file(&disk, 3), usize::try_from(batch_bytes).unwrap() - 2, 1);
    let error = log.offset_for(since(3)).unwrap_err();
    assert!(
        matches!(&error, LogError::Segment { source, .. } if source.is_corruption()),
        "{error}"
    );

    let read = || offsets(log.reader(ReadOptions::new().since(time(3))));
    assert_eq!(read().unwrap_err().resume_offset(), Some(4.into()));
    log.accept_missing(3.into()..4.into()).unwrap();
    assert_eq!(read().unwrap(), [4, 5, 6, 7, 8]);
}
