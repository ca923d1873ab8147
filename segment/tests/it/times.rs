//! Timestamp lookups.

use std::fs::{File, FileTimes};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use alluvium_record_format::{
    BatchBuilder, BatchSettings, Codec, CorruptKind, LeaderEpoch, Offset, SimpleRecord, Timestamp,
};
use alluvium_segment::{ActiveSegment, Segment, SegmentError};
use testkit::hex;
use testkit::three_batches;

use crate::support::{Fixture, LOG, batch_at, every_batch, moved, recover};

pub(crate) fn find(segment: &Segment, target: i64, start: i64) -> Option<(i64, i64)> {
    let found = segment.find_by_timestamp(Timestamp::new(target), Offset::new(start), usize::MAX);
    found.unwrap().map(|found| (found.offset.get(), found.timestamp.get()))
}

#[test]
fn the_first_record_at_or_after_a_time_is_found() {
    let fixture = Fixture::with_log(&three_batches());
    let segment = fixture.open(0);
    assert_eq!(find(&segment, 0, 0), Some((0, 1000)));
    for offset in 0..9 {
        assert_eq!(find(&segment, 1000 + offset, 0), Some((offset, 1000 + offset)));
    }
    assert_eq!(find(&segment, 1009, 0), None);
    assert_eq!(find(&segment, 1002, 4), Some((4, 1004)), "not below the start");
    assert_eq!(find(&segment, 1002, 9), None);
    let found = segment.find_by_timestamp(Timestamp::new(1007), Offset::new(0), 99).unwrap();
    assert_eq!(found.unwrap().leader_epoch, Some(LeaderEpoch::new(1)));
}

/// A record that is late does not hide the one that came before it.
#[test]
fn decreasing_timestamps_give_the_first_record_by_offset() {
    let fixture = Fixture::new();
    let batches = [
        batch_at(0, &[100, 300, 200], 10),
        batch_at(3, &[250, 260], 10),
        batch_at(5, &[400, 10], 10),
        batch_at(7, &[390, 410], 10),
    ];
    fixture.put(LOG, &batches.concat());
    let segment = fixture.open(0);
    assert_eq!(find(&segment, 200, 0), Some((1, 300)));
    assert_eq!(find(&segment, 250, 2), Some((3, 250)));
    assert_eq!(find(&segment, 301, 0), Some((5, 400)));
    assert_eq!(find(&segment, 401, 0), Some((8, 410)));
    assert_eq!(find(&segment, 411, 0), None);
    let largest = segment.find_largest_timestamp(usize::MAX).unwrap().unwrap();
    assert_eq!((largest.offset.get(), largest.timestamp.get()), (8, 410));
}

/// `LogAppendTime` uses the batch timestamp, and a missing maximum hides the batch's records. If
/// every timestamp is -1, there is no index entry and the modification time applies.
#[test]
fn append_time_and_missing_timestamps_follow_the_header() {
    let append_time = "00000000000000000000003a0000000002fcfbdb4800080000000000000000000003e8\
        0000000000001388ffffffffffffffffffffffffffff0000000110000e00026b027600";
    let fixture = Fixture::with_log(&hex(append_time));
    assert_eq!(find(&fixture.open(0), 4000, 0), Some((0, 5000)));

    let max_missing = "00000000000000000000003a000000000277e482af00000000000000000000000003e8\
        ffffffffffffffffffffffffffffffffffffffffffff0000000110000000026b027600";
    let fixture = Fixture::with_log(&hex(max_missing));
    let segment = fixture.open(0);
    recover(&segment);
    assert_eq!(find(&segment, 0, 0), None);
    assert_eq!(segment.max_timestamp().unwrap(), None);
    assert_eq!(fixture.bytes("00000000000000000000.timeindex").len(), 0);
    let modified = SystemTime::UNIX_EPOCH + Duration::from_secs(1_234_567);
    let file = File::options().write(true).open(fixture.path(LOG)).unwrap();
    file.set_times(FileTimes::new().set_modified(modified)).unwrap();
    assert_eq!(segment.largest_timestamp().unwrap(), Timestamp::new(1_234_567_000));
}

/// A magic 1 message has its timestamp in the header, where -1 means none.
#[test]
fn messages_of_magic_1_are_found_by_their_times() {
    let times_missing_1000_and_900 = "\
        000000000000000000000018b82b07240100ffffffffffffffff000000016b0000000176\
        000000000000000100000018e4e321bc010000000000000003e8000000016b0000000176\
        000000000000000200000018be2d254301000000000000000384000000016b0000000176";
    let fixture = Fixture::with_log(&hex(times_missing_1000_and_900));
    let segment = fixture.open(0);
    assert_eq!(find(&segment, 0, 0), Some((1, 1000)));
    assert_eq!(find(&segment, 0, 2), Some((2, 900)));
    assert_eq!(find(&segment, 1001, 0), None);
    let largest = segment.max_timestamp().unwrap().unwrap();
    assert_eq!((largest.offset.get(), largest.timestamp.get()), (1, 1000));
}

/// A batch of one record whose value is `len` zeros.
fn zeros(codec: Codec, len: usize) -> Vec<u8> {
    let settings = BatchSettings::new(Offset::new(0)).codec(codec);
    let mut builder = BatchBuilder::new(settings);
    let value = vec![0; len];
    builder.append(&SimpleRecord::new().timestamp(Timestamp::new(5)).value(&value)).unwrap();
    builder.finish().unwrap().to_vec()
}

/// A decompression bomb is rejected at the limit and accepted under a higher one.
#[test]
fn a_record_above_the_ceiling_is_corrupt() {
    let fixture = Fixture::with_log(&zeros(Codec::Zstd, 64 << 20));
    let segment = fixture.open(0);
    let with_limit =
        |limit| segment.find_by_timestamp(Timestamp::new(1), Offset::new(0), limit).map(|_| ());
    let Err(SegmentError::Corrupt { source, .. }) = with_limit(1 << 20) else {
        panic!("1 MiB is not enough")
    };
    assert!(matches!(source.kind(), CorruptKind::RecordTooLarge { .. }), "{source}");
    with_limit(80 << 20).unwrap();
}

#[test]
fn every_codec_is_searched() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let fixture = Fixture::new();
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)).codec(codec));
        for time in [10, 30, 20] {
            let record = SimpleRecord::new().timestamp(Timestamp::new(time)).value(b"value");
            builder.append(&record).unwrap();
        }
        fixture.put(LOG, builder.finish().unwrap());
        let segment = fixture.open(0);
        assert_eq!(find(&segment, 11, 0), Some((1, 30)), "{codec}");
        assert_eq!(find(&segment, 11, 2), Some((2, 20)), "{codec}");
    }
}

/// The time index is empty but the log has timestamps. Kafka would use the modification time.
#[test]
fn a_lost_time_index_does_not_lose_the_largest_timestamp() {
    let (fixture, active) = Fixture::with_three_batches();
    drop(active.seal().unwrap());
    fixture.put("00000000000000000000.timeindex", b"");
    let segment = fixture.open(0);
    assert_eq!(segment.largest_timestamp().unwrap(), Timestamp::new(1008));
    assert_eq!(find(&segment, 1004, 0), Some((4, 1004)));
    drop(segment);
    let mut active = fixture.reopen(0);
    active.append(&moved(&three_batches()[..118], 9)).unwrap();
    active.seal().unwrap();
    let index = fixture.bytes("00000000000000000000.timeindex");
    assert_eq!(index, hex("00000000000003f0 00000008"), "the maximum and where it was first");
}

#[test]
fn a_set_time_is_that_of_the_log_and_both_indexes() {
    let (fixture, active) = Fixture::with_three_batches();
    let segment = active.seal().unwrap();
    segment.set_modified(Timestamp::new(1_600_000_000_123)).unwrap();
    assert_eq!(segment.modified().unwrap(), Timestamp::new(1_600_000_000_123));
    for name in fixture.names() {
        let modified = std::fs::metadata(fixture.path(&name)).unwrap().modified().unwrap();
        let since = modified.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(since, Duration::from_millis(1_600_000_000_123), "{name}");
    }
}

const TIME_INDEX: &str = "00000000000000000000.timeindex";

/// Returns an active segment of 60 indexed batches at time 100, except for offset 10 at time 200.
fn with_one_newer_batch() -> (Fixture, ActiveSegment) {
    let (fixture, mut active) = Fixture::with_active();
    for offset in 0..60 {
        active.append(&batch_at(offset, &[if offset == 10 { 200 } else { 100 }], 5000)).unwrap();
    }
    (fixture, active)
}

fn truncate_time_index(fixture: &Fixture, len: u64) {
    File::options().write(true).open(fixture.path(TIME_INDEX)).unwrap().set_len(len).unwrap();
}

/// Checks the lookups before and after newer batches.
fn assert_finds_the_newer_batch(mut active: ActiveSegment) -> Arc<Segment> {
    assert_eq!(find(active.segment(), 150, 0), Some((10, 200)));
    for offset in 60..63 {
        active.append(&batch_at(offset, &[240 + offset], 10)).unwrap();
        assert_eq!(find(active.segment(), 150, 0), Some((10, 200)), "after {offset}");
        assert_eq!(find(active.segment(), 250, 0), Some((60, 300)), "after {offset}");
    }
    let segment = active.seal().unwrap();
    assert_eq!(find(&segment, 150, 0), Some((10, 200)));
    segment
}

#[test]
fn a_time_index_that_is_truncated_while_it_is_mapped_hides_no_record() {
    for len in 1..24 {
        let (fixture, active) = with_one_newer_batch();
        truncate_time_index(&fixture, len);
        drop(assert_finds_the_newer_batch(active));
        assert_eq!(find(&fixture.open(0), 150, 0), Some((10, 200)), "{len}");
    }
}

#[test]
fn a_time_index_that_is_truncated_while_its_writer_is_idle_hides_no_record() {
    for len in [0, 12] {
        let (fixture, mut active) = with_one_newer_batch();
        active.release_indexes().unwrap();
        active.segment().close_files();
        truncate_time_index(&fixture, len);
        drop(assert_finds_the_newer_batch(active));
        assert_eq!(find(&fixture.open(0), 150, 0), Some((10, 200)), "{len}");
    }
}

/// The largest timestamp is in memory only, so the lookup takes it for the next entry.
#[test]
fn a_lookup_does_not_skip_to_an_unindexed_maximum_past_lost_entries() {
    let fixture = Fixture::new();
    let mut active = fixture.create(0, every_batch().index_interval_bytes(4096));
    for offset in 0..60 {
        active.append(&batch_at(offset, &[if offset == 10 { 200 } else { 100 }], 5000)).unwrap();
    }
    active.append(&batch_at(60, &[100], 10)).unwrap();
    active.append(&batch_at(61, &[300], 10)).unwrap();
    active.release_indexes().unwrap();
    active.segment().close_files();
    truncate_time_index(&fixture, 12);
    assert_eq!(find(active.segment(), 150, 0), Some((10, 200)));
}
