//! Reads from a time, of the last records and backwards select what a forward read does.

use std::future::poll_fn;
use std::pin::Pin;

use alluvium_log::{
    ErrorCode, Header, Isolation, Log, Offset, OffsetQuery, ReadError, ReadOptions, RecordReader,
    SimpleRecord, Timestamp,
};
use alluvium_record_format::TxnOutcome;
use alluvium_segment::IoCall;
use futures_core::{FusedStream, Stream};
use testkit::block_on;

use crate::batches::{NOW, marker, transactional};
use crate::corrupt_batches::{FLIPS, corrupt};
use crate::disk::{Disk, append, append_marker};
use crate::own_records::{RECORD, consumed, open, open_with_segments};
use crate::ranges::log_file;
use crate::tails::{last_error, offsets};

fn time(ms: i64) -> Timestamp {
    Timestamp::new(NOW.get() + ms)
}

fn readers(disk: &Disk, log: &Log, options: &ReadOptions) -> [RecordReader; 2] {
    [log.reader(options.clone()), RecordReader::open(disk.dir(), options.clone()).unwrap()]
}

/// Appends batches of several sizes with unordered timestamps, transactions and rolls.
fn fill(log: &Log, random: &mut fastrand::Rng) {
    for producer in 0..40 {
        match random.u8(..6) {
            0 => _ = log.roll().unwrap(),
            1 => {
                append(log, &transactional(producer, 0));
                let outcome = if random.bool() { TxnOutcome::Abort } else { TxnOutcome::Commit };
                append_marker(log, &marker(producer, outcome)).unwrap();
            }
            _ => {
                let record = RECORD.timestamp(time(producer - random.i64(0..45)));
                log.append_records(&vec![record; random.usize(1..30)]).unwrap();
            }
        }
    }
}

#[test]
fn a_backward_read_and_the_last_records_agree_with_a_forward_read() {
    for seed in 0..10 {
        let (disk, mut random) = (Disk::new(), fastrand::Rng::with_seed(seed));
        let log = open(&disk);
        fill(&log, &mut random);
        for _ in 0..20 {
            let (end, mut options) = (log.log_end_offset().get(), ReadOptions::new());
            if random.bool() {
                let start = Offset::new(random.i64(0..=end));
                options = options.offsets(start..Offset::new(random.i64(0..end + 9)));
            }
            if random.bool() {
                options = options.since(time(random.i64(-40..40)));
            }
            if random.bool() {
                options = options.until(time(random.i64(-20..60)));
            }
            if random.bool() {
                options = options.isolation(Isolation::LogEnd).control_records(random.bool());
            }
            let all = offsets(log.reader(options.clone()).into_iter());
            for reader in readers(&disk, &log, &options) {
                assert!(offsets(reader.rev()).iter().eq(all.iter().rev()), "{seed} {options:?}");
            }
            let count = random.usize(..60);
            for reader in readers(&disk, &log, &options.clone().last(count)) {
                let last = &all[all.len().saturating_sub(count)..];
                assert_eq!(offsets(reader.into_iter()), last, "{seed} {count} {options:?}");
            }
        }
    }
}

#[test]
fn a_tail_of_the_last_records_misses_no_later_append() {
    for (count, expected) in [(0, vec![2, 3]), (1, vec![1, 2, 3]), (9, vec![0, 1, 2, 3])] {
        let disk = Disk::new();
        let log = open(&disk);
        log.append_records(&[RECORD; 2]).unwrap();
        let tail = ReadOptions::new().last(count).tail(&log);
        log.append_records(&[RECORD; 2]).unwrap();
        log.close().unwrap();
        assert_eq!(offsets(tail), expected);
    }
}

#[test]
fn the_last_records_begin_no_earlier_than_a_time_that_is_still_to_come() {
    for count in [0, 2] {
        let disk = Disk::new();
        let log = open(&disk);
        log.append_records(&[RECORD.timestamp(time(0))]).unwrap();
        let tail = ReadOptions::new().since(time(10)).last(count).tail(&log);
        log.append_records(&[5, 10, 7].map(|ms| RECORD.timestamp(time(ms)))).unwrap();
        log.close().unwrap();
        assert_eq!(offsets(tail), [2, 3], "{count}");
    }
}

#[test]
fn a_reader_notices_a_truncation_below_its_start_before_its_first_record() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 5);
    let all = ReadOptions::new;
    let options = [all().last(0), all().last(2), all().offsets(Offset::new(10)..)];
    let readers = options.map(|it| log.reader(it));
    let mut untouched = log.reader(all().offsets(Offset::new(4)..));
    log.truncate_to(4.into()).unwrap();
    log.append_records(&[RECORD; 8]).unwrap();
    for mut reader in readers {
        assert!(matches!(reader.next_batch(), Err(ReadError::Truncated { .. })), "{reader:?}");
        reader.seek(4.into());
        assert_eq!(reader.into_iter().flatten().count(), 8);
    }
    assert!(untouched.next_batch().unwrap().is_some());
}

#[test]
fn a_tail_from_a_time_reads_a_log_that_has_closed_meanwhile() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 2);
    let tail = ReadOptions::new().since(time(5)).tail(&log);
    log.append_records(&[RECORD.timestamp(time(4)), RECORD.timestamp(time(5))]).unwrap();
    log.close().unwrap();
    assert_eq!(offsets(tail), [5]);
}

#[test]
fn a_batch_whose_offset_drops_in_an_open_log_is_not_skipped() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 4);
    testkit::flip(&log_file(&disk, 4), 7, 4);
    let forward = last_error(log.reader(ReadOptions::new()).into_iter());
    let backward = last_error(log.reader(ReadOptions::new()).rev());
    assert_eq!([forward.code(), backward.code()], [ErrorCode::CorruptMessage; 2]);
}

#[test]
fn a_backward_read_returns_no_record_of_an_open_transaction() {
    let disk = Disk::new();
    let log = open(&disk);
    log.append_records(&[RECORD]).unwrap();
    append(&log, &transactional(1, 0));
    log.append_records(&[RECORD]).unwrap();
    let read = readers(&disk, &log, &ReadOptions::new()).map(|it| offsets(it.rev()));
    assert_eq!(read, [vec![0], vec![2, 0]]);
}

#[test]
fn a_backward_read_returns_the_records_after_a_corrupt_batch_first() {
    for flip in FLIPS {
        let disk = Disk::with(|it| it.index_interval_bytes(4096));
        corrupt(&disk, flip, true);
        let log = open(&disk);
        for reader in readers(&disk, &log, &ReadOptions::new()) {
            let mut records = reader.rev();
            assert_eq!(offsets(records.by_ref().take(6)), [14, 13, 12, 11, 10, 9], "{flip:?}");
            assert_eq!(records.next().unwrap().unwrap_err().code(), ErrorCode::CorruptMessage);
            assert!(records.next().is_none());
        }
        assert_eq!(offsets(log.reader(ReadOptions::new().last(2)).into_iter()), [13, 14]);
        let mut beyond = log.reader(ReadOptions::new().last(7));
        (0..2).for_each(|_| assert!(beyond.next_batch().is_err()));
    }
}

#[test]
fn a_backward_read_stops_at_a_lost_segment() {
    let disk = Disk::new();
    open_with_segments(&disk, 3).close().unwrap();
    std::fs::remove_file(log_file(&disk, 2)).unwrap();
    let log = open(&disk);
    for reader in readers(&disk, &log, &ReadOptions::new()) {
        let mut records = reader.rev();
        assert_eq!(offsets(records.by_ref().take(2)), [5, 4]);
        assert!(matches!(last_error(records), ReadError::Missing(_)));
    }
}

#[test]
fn a_backward_read_notices_deletion_and_truncation() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 40);
    let begun = |options| {
        let mut records = log.reader(options).rev();
        assert_eq!(records.next().unwrap().unwrap().offset.get(), 79);
        records
    };
    let all = begun(ReadOptions::new());
    let from_zero = begun(ReadOptions::new().offsets(Offset::new(0)..));
    log.delete_records(Some(40.into())).unwrap();
    assert_eq!(offsets(all), (40..79).rev().collect::<Vec<_>>());
    assert_eq!(last_error(from_zero).code(), ErrorCode::OffsetOutOfRange);

    let replaced = begun(ReadOptions::new());
    log.truncate_to(50.into()).unwrap();
    log.append_records(&[RECORD; 40]).unwrap();
    assert!(matches!(last_error(replaced), ReadError::Truncated { .. }));

    let mut emptied = log.reader(ReadOptions::new()).rev();
    emptied.next().unwrap().unwrap();
    log.truncate_fully_and_start_at(85.into(), None).unwrap();
    assert!(matches!(last_error(emptied), ReadError::Truncated { .. }));
}

#[test]
fn a_backward_read_of_large_records_fills_several_windows() {
    let disk = Disk::new();
    let (log, value) = (open(&disk), vec![0; 1_000_000]);
    (0..40).for_each(|_| _ = log.append_records(&[RECORD.value(&value)]).unwrap());
    log.append_records(&[RECORD; 112]).unwrap();
    assert_eq!(offsets(log.reader(ReadOptions::new()).rev()), (0..152).rev().collect::<Vec<_>>());
}

#[test]
fn the_last_records_cost_no_read_of_earlier_segments() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 30);
    let first = log_file(&disk, 0);
    disk.faults.watch(move |call| {
        assert!(!matches!(call, IoCall::Read { path, .. } if *path == first));
    });
    assert_eq!(offsets(log.reader(ReadOptions::new().last(3)).into_iter()), [57, 58, 59]);
}

#[test]
fn a_tail_from_a_time_is_a_stream_that_waits_for_its_first_record() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 2);
    let mut tail = ReadOptions::new().since(time(5)).tail(&log).into_stream();
    let mut newest = ReadOptions::new().last(1).tail(&log);
    assert_eq!(offsets(newest.by_ref().take(1)), [3]);
    let writer = std::thread::spawn(move || {
        for ms in [4, 5, 3] {
            log.append_records(&[RECORD.timestamp(time(ms))]).unwrap();
        }
    });
    let next = || block_on(poll_fn(|context| Pin::new(&mut tail).poll_next(context)));
    assert_eq!(offsets(std::iter::from_fn(next)), [5, 6]);
    assert!(tail.is_terminated());
    assert_eq!(offsets(newest), [4, 5, 6]);
    writer.join().unwrap();
}

#[test]
fn a_tail_ends_with_its_range() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 2);
    assert_eq!(offsets(ReadOptions::new().offsets(..Offset::new(3)).tail(&log)), [0, 1, 2]);
}

#[test]
fn since_and_offset_for_differ_only_at_a_hidden_record() {
    let disk = Disk::new();
    let log = open(&disk);
    append(&log, &transactional(1, 0));
    append_marker(&log, &marker(1, TxnOutcome::Abort)).unwrap();
    log.append_records(&[0, 1, 2].map(|ms| RECORD.timestamp(time(ms)))).unwrap();
    let found = [0, 1, 2].map(|ms| {
        let since = offsets(log.reader(ReadOptions::new().since(time(ms))).into_iter())[0];
        (since, log.offset_for(OffsetQuery::AtOrAfter(time(ms))).unwrap().unwrap().offset.get())
    });
    assert_eq!(found, [(2, 0), (3, 3), (4, 4)]);
}

#[test]
fn a_record_that_was_read_can_be_appended() {
    let disks = [(); 3].map(|()| Disk::new());
    let [log, of_owned, of_borrowed] = disks.each_ref().map(open);
    let headers = [Header::new(b"\xff", None), Header::new(b"h", Some(b""))];
    let tombstone = SimpleRecord::new().key(b"").timestamp(time(-7));
    log.append_records(&[tombstone, RECORD.headers(&headers)]).unwrap();

    let records = consumed(&log);
    of_owned.append_records(&records.iter().map(SimpleRecord::from).collect::<Vec<_>>()).unwrap();
    let mut reader = log.reader(ReadOptions::new());
    let borrowed = reader.next_batch().unwrap().unwrap().records().unwrap();
    let borrowed: Vec<_> = borrowed.map(|it| SimpleRecord::from(&it.unwrap())).collect();
    of_borrowed.append_records(&borrowed).unwrap();
    assert_eq!([consumed(&of_owned), consumed(&of_borrowed)], [records.clone(), records]);
}
