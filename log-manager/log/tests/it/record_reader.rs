//! The record reader, over an open log and over its directory.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use alluvium_log::read::OwnedRecords;
use alluvium_log::{Isolation, Log, ReadError, ReadOptions, RecordReader};
use alluvium_record_format::{
    BatchHeader, BatchSettings, Codec, Offset, Position, ProducerId, Timestamp, TxnOutcome,
};
use testkit::at_offset;

use crate::batches::{NOW, batch, batch_with, l3, marker, transactional};
use crate::disk::{Disk, follow};
use crate::segment_replacement::{first_two, with_three_sealed};

const FIRST: &str = "00000000000000000000.log";
const NONE: [i64; 0] = [];

fn both(log: &Log, options: &ReadOptions) -> [OwnedRecords; 2] {
    let dir = RecordReader::open(log.dir().path(), options.clone()).unwrap();
    [log.reader(options.clone()).into_iter(), dir.into_iter()]
}

fn open(disk: &Disk) -> OwnedRecords {
    RecordReader::open(disk.dir(), ReadOptions::new().isolation(Isolation::LogEnd))
        .unwrap()
        .into_iter()
}

fn drain(records: &mut OwnedRecords) -> Vec<i64> {
    records.map(|record| record.unwrap().offset.get()).collect()
}

#[track_caller]
fn expect(readers: &mut [OwnedRecords; 2], offsets: &[i64]) {
    assert_eq!(readers.each_mut().map(drain), [offsets, offsets]);
}

fn push(log: &Log, batch: Vec<u8>) {
    follow(log, &at_offset(batch, log.log_end_offset().get()));
    log.update_high_watermark(log.log_end_offset()).unwrap();
}

#[test]
fn every_offset_range_returns_exactly_its_records() {
    let (_disk, log) = with_three_sealed();
    for (start, end) in (0..=9).flat_map(|start| (0..=10).map(move |end| (start, end))) {
        let options = ReadOptions::new()
            .isolation(Isolation::LogEnd)
            .offsets(Offset::new(start)..Offset::new(end));
        let mut readers = both(&log, &options.uncached(end % 2 == 0));
        expect(&mut readers, &(start..end.min(9)).collect::<Vec<_>>());
        assert!(readers.iter().all(|reader| reader.is_finished() == (end <= 9)));
    }
    for mut reader in
        both(&log, &ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(10)..))
    {
        assert!(matches!(reader.next(), Some(Err(ReadError::OutOfRange { .. }))));
        assert!(reader.next().is_none());
    }
}

#[test]
fn time_ranges_handle_unordered_timestamps() {
    let (_disk, log) = Disk::with_log();
    let times: Vec<i64> = (0..60).map(|n| NOW.get() + n + n * 7 % 11).collect();
    for (n, pair) in times.chunks(2).enumerate() {
        push(&log, batch(&[(Some(&[0; 3000]), pair[0]), (None, pair[1])]));
        if n % 8 == 7 {
            log.roll().unwrap();
        }
    }
    for start in NOW.get() - 1..NOW.get() + 75 {
        let (since, until) = (Timestamp::new(start), Timestamp::new(start + 9));
        let all = || (0..).zip(times.iter().copied().map(Timestamp::new));
        let between = all().skip_while(|it| it.1 < since).take_while(|it| it.1 < until);
        let options = ReadOptions::new().isolation(Isolation::LogEnd).since(since).until(until);
        expect(&mut both(&log, &options), &between.map(|it| it.0).collect::<Vec<_>>());
    }
}

#[test]
fn the_default_reader_waits_for_markers_and_skips_aborted_records() {
    for fetch_bytes in [0, 100, 1 << 20] {
        let (_disk, log) = Disk::with_log();
        let options = ReadOptions::new().fetch_bytes(fetch_bytes);
        let mut readers = both(&log, &options);
        push(&log, transactional(1, 0));
        push(&log, transactional(2, 0));
        push(&log, marker(2, TxnOutcome::Commit));
        expect(&mut readers, &[]);
        log.roll().unwrap();
        push(&log, marker(1, TxnOutcome::Abort));
        push(&log, transactional(1, 1));
        expect(&mut readers, &[1]);
        push(&log, marker(1, TxnOutcome::Commit));
        expect(&mut readers, &[4]);
        for reader in &mut readers {
            reader.seek(Offset::new(0));
            assert_eq!(reader.next().unwrap().unwrap().batch.producer_id, Some(ProducerId::new(2)));
        }
        expect(&mut both(&log, &options.control_records(true)), &[1, 2, 3, 4, 5]);
        expect(&mut both(&log, &ReadOptions::new().isolation(Isolation::LogEnd)), &[0, 1, 4]);
    }
}

#[test]
fn retention_of_unread_records_is_an_error() {
    let (_disk, log) = with_three_sealed();
    let (mut started, mut fresh) = (
        both(&log, &ReadOptions::new().isolation(Isolation::LogEnd)),
        both(&log, &ReadOptions::new().isolation(Isolation::LogEnd)),
    );
    assert_eq!(started.each_mut().map(|reader| reader.take(3).count()), [3, 3]);
    log.delete_records(Some(Offset::new(6))).unwrap();
    log.delete_old_segments().unwrap();
    for reader in &mut started {
        let error = reader.next().unwrap().unwrap_err();
        assert_eq!(error.to_string(), "offset 3 is below the log start offset 6");
        reader.seek(Offset::new(6));
    }
    expect(&mut started, &[6, 7, 8]);
    expect(&mut fresh, &[6, 7, 8]);
}

#[test]
fn truncation_is_an_error_even_after_the_log_has_regrown() {
    let (_disk, log) = with_three_sealed();
    let mut readers = both(&log, &ReadOptions::new().isolation(Isolation::LogEnd));
    assert_eq!(readers.each_mut().map(Iterator::count), [9, 9]);
    log.truncate_to(Offset::new(6)).unwrap();
    for _ in 0..3 {
        for reader in &mut readers {
            let results: Vec<_> = reader.collect();
            assert!(matches!(results[..], [Err(ReadError::Truncated { .. })]), "{results:?}");
        }
        push(&log, batch(&[(None, NOW.get()); 3]));
    }
}

#[test]
fn compaction_hides_no_surviving_record_at_any_step() {
    let (disk, log) = with_three_sealed();
    let options = ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(4)..);
    let mut readers = both(&log, &options);
    let (replacement, dir) = (first_two(&log), disk.dir());
    disk.faults.watch(move |_| {
        let mut reader = RecordReader::open(&dir, options.clone()).unwrap().into_iter();
        assert!(matches!(drain(&mut reader)[..], [4, 5, 6, 7, 8] | [4, 6, 7, 8]));
    });
    log.cleaning().replace_segments(replacement).unwrap();
    disk.faults.clear();
    expect(&mut readers, &[4, 6, 7, 8]);
}

#[test]
fn a_cleaned_batch_is_not_mistaken_for_truncation() {
    let disk = Disk::new();
    let [first, second, _] = l3();
    disk.put(&[(FIRST, &first)]);
    let mut reader = open(&disk);
    assert_eq!(drain(&mut reader), [0, 1, 2]);
    let header = BatchHeader::parse(&first, Position::new(0)).unwrap();
    disk.put(&[(FIRST, &[&header.to_empty().as_bytes()[..], &second].concat())]);
    assert_eq!(drain(&mut reader), [3, 4, 5]);
}

#[test]
fn a_partly_written_batch_is_the_end_until_it_is_complete() {
    let [first, second, _] = l3();
    for (written, padding) in [(0, 999), (5, 0), (30, 0), (70, 0), (70, 999)] {
        let disk = Disk::new();
        disk.put(&[(FIRST, &[&first, &second[..written], &vec![0; padding]].concat())]);
        let mut reader = open(&disk);
        assert_eq!(drain(&mut reader), [0, 1, 2]);
        assert_eq!(drain(&mut reader), NONE);
        disk.put(&[(FIRST, &[&first[..], &second, &vec![0; padding]].concat())]);
        assert_eq!(drain(&mut reader), [3, 4, 5]);
    }
}

#[test]
fn corruption_never_causes_a_silent_gap() {
    let disk = Disk::new();
    let len = l3()[0].len();
    // Bytes 12 to 15 are the leader epoch, which nothing protects.
    for at in (0..12).chain(16..70) {
        let mut bytes = l3().concat();
        bytes[len + at] ^= 0x83;
        disk.put(&[(FIRST, &bytes)]);
        let results: Vec<_> = open(&disk).collect();
        let stops = matches!(results[..], [Ok(_), Ok(_), Ok(_), Err(ReadError::Corrupt { .. })]);
        assert!(stops, "byte {at}: {results:?}");
    }
}

#[test]
fn a_batch_above_the_limit_is_streamed_and_a_visit_resumes_inside_it() {
    for codec in Codec::ALL {
        let (_disk, log) = Disk::with_log();
        let settings = BatchSettings::new(Offset::new(0)).codec(codec);
        push(&log, batch_with(settings, &[(Some(&[7; 600][..]), NOW.get()); 3]));
        let mut reader = log
            .reader(ReadOptions::new().isolation(Isolation::LogEnd).max_decompressed_bytes(1000));
        for expected in [Some(0), Some(1), Some(2), None] {
            assert_eq!(reader.visit(|it| ControlFlow::Break(it.offset.get())).unwrap(), expected);
        }
        reader.seek(Offset::new(1));
        let count = reader.next_batch().unwrap().unwrap().records().map(Iterator::count);
        assert_eq!(count.ok(), (codec == Codec::None).then_some(2));
    }
}

#[test]
fn legacy_messages_are_read_from_every_offset() {
    // The offsets that Kafka's dump lists for these files.
    for (magic, ranges) in [(0, [0..4, 7..50, 53..69]), (1, [0..5, 8..49, 52..68])] {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/4.4.0");
        let disk = Disk::new();
        disk.put(&[(FIRST, &fs::read(dir.join(format!("magic{magic}/{FIRST}"))).unwrap())]);
        assert!(open(&disk).all(|record| record.unwrap().batch.magic == magic));
        let log = disk.open_unclean();
        for start in 0..ranges[2].end {
            let offsets = ranges.iter().cloned().flatten().filter(|offset| *offset >= start);
            let options =
                ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(start)..);
            expect(&mut both(&log, &options), &offsets.collect::<Vec<_>>());
        }
    }
}

#[test]
fn followers_see_every_record_during_appends_and_rolls() {
    let (_disk, log) = Disk::with_log();
    let mut readers = both(&log, &ReadOptions::new().isolation(Isolation::LogEnd));
    let writer = std::thread::spawn(move || {
        for n in 0..2000 {
            push(&log, batch(&[(Some(&[1; 5000]), NOW.get())]));
            if n % 50 == 0 {
                log.roll().unwrap();
            }
        }
    });
    let (mut seen, mut is_done) = ([Vec::new(), Vec::new()], false);
    while !is_done {
        is_done = writer.is_finished();
        for (seen, reader) in seen.iter_mut().zip(&mut readers) {
            seen.extend(drain(reader));
        }
    }
    writer.join().unwrap();
    assert!(seen.into_iter().all(|seen| seen.into_iter().eq(0..2000)));
}
