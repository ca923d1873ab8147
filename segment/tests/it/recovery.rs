//! Recovery of a single segment and its indexes.

use alluvium_record_format::{CorruptClass, Entries, Entry, Offset, Position, Timestamp};
use alluvium_segment::{ActiveSegment, BatchWalker, SegmentConfig, SegmentError};
use alluvium_sparse_index::TimeEntry;
use testkit::hex;
use testkit::one_record;
use testkit::three_batches;

use crate::support::{
    Fixture, INDEX, LOG, TIME_INDEX, batch_at, birth, every_batch, moved, ranges, recover,
};

/// Covers trailing zeros and an incomplete batch, with and without index files.
#[test]
fn a_torn_tail_is_truncated_and_the_indexes_are_rebuilt() {
    let with_zeros = |count| [three_batches(), vec![0; count]].concat();
    let cases = [
        (with_zeros(4096), 354, 3),
        (with_zeros(16), 354, 3),
        (with_zeros(17), 354, 3),
        (with_zeros(18), 354, 3),
        (three_batches()[..353].to_vec(), 236, 2),
        (three_batches()[..294].to_vec(), 236, 2),
        (three_batches()[..244].to_vec(), 236, 2),
    ];
    for (log, len, batches) in cases {
        for stale in [None, Some(vec![7; 24])] {
            let fixture = Fixture::with_log(&log);
            if let Some(stale) = stale {
                fixture.put(INDEX, &stale);
                fixture.put(TIME_INDEX, &stale);
            }
            let segment = fixture.open(0);
            let next = i64::try_from(batches * 3).unwrap();
            assert_eq!(recover(&segment), (log.len() as u64 - u64::from(len), len, next));
            assert_eq!(fixture.bytes(LOG), three_batches()[..len as usize]);
            let expected = "00000005 00000076 | 00000008 000000ec".split(" | ");
            let expected: Vec<_> = expected.take(batches - 1).map(hex).collect();
            assert_eq!(fixture.bytes(INDEX), expected.concat());
            // A second time changes nothing.
            assert_eq!(recover(&segment), (0, len, next));
        }
    }
}

/// Checks that recovery refuses `log` as the segment at `base`, and leaves it unchanged.
fn assert_refused(base: i64, log: &[u8], position: u32) {
    let (fixture, name) = (Fixture::new(), format!("{base:020}.log"));
    fixture.put(&name, log);
    let error = fixture.open(base).recover().unwrap_err().to_string();
    assert!(error.contains(&format!("at byte {position};")), "{error}");
    assert_eq!(fixture.bytes(&name), log);
}

#[test]
fn the_batches_after_a_corrupt_one_are_not_destroyed() {
    let mut log = three_batches();
    log[234] ^= 1;
    assert_refused(0, &log, 118);
}

/// The checksum does not cover the magic byte. Files and buffers must be judged alike.
#[test]
fn a_flipped_magic_byte_is_corruption() {
    for magic in [3, 0, 1, 0xff] {
        let mut log = three_batches();
        log[118 + 16] = magic;
        let fixture = Fixture::with_log(&log);
        let segment = fixture.open(0);
        let walked = segment.walk(Position::new(0)).unwrap();
        assert_eq!(count_and_damage(walked), (1, Some(CorruptClass::Corrupt)), "magic {magic}");
        assert_refused(0, &log, 118);
    }
}

/// A corrupt length gives the same errors as in the in-memory reader.
#[test]
fn a_file_and_a_buffer_get_the_same_verdict_on_a_lying_length() {
    for length in [
        "00000000", "0000000d", "0000000e", "00000030", "00000031", "ffffffff", "7fffffff",
        "7ffffff4",
    ] {
        let mut bytes = one_record();
        bytes[8..12].copy_from_slice(&hex(length));
        let in_memory = match Entries::new(&bytes, Position::new(0)).next().unwrap() {
            Ok(Entry::Batch(batch)) => batch.verify_crc().unwrap_err().class(),
            Ok(_) => panic!("magic 2"),
            Err(damage) => damage.class(),
        };
        let fixture = Fixture::with_log(&bytes);
        let walker = fixture.open(0).walk(Position::new(0)).unwrap().verifying();
        assert_eq!(count_and_damage(walker), (0, Some(in_memory)), "length {length}");
        let incomplete = length.starts_with("7f");
        assert_eq!(in_memory == CorruptClass::Incomplete, incomplete, "length {length}");
    }
}

fn count_and_damage(mut walker: BatchWalker) -> (u32, Option<CorruptClass>) {
    let mut count = 0;
    loop {
        match walker.next_entry() {
            Ok(Some(_)) => count += 1,
            Ok(None) => return (count, walker.tail().map(|damage| damage.class())),
            Err(SegmentError::Corrupt { source, .. }) => return (count, Some(source.class())),
            Err(error) => panic!("{error}"),
        }
    }
}

/// The segment contains only an empty batch.
#[test]
fn a_lone_batch_without_records_survives() {
    let fixture = Fixture::new();
    let empty = "0000000000000000000000310000000002c53ffb6b00000000000900000000000003e8\
        00000000000003e8ffffffffffffffffffffffffffff00000000";
    fixture.put(LOG, &hex(empty));
    assert_eq!(recover(&fixture.open(0)), (0, 61, 10));
}

/// Recovery produces the same index entries as the original appends.
#[test]
fn recovery_makes_the_indexes_that_appends_make() {
    let config = SegmentConfig::new().index_interval_bytes(100).max_index_bytes(1024);
    let fixture = Fixture::new();
    let batches: Vec<_> = (0..6).map(|base| moved(&one_record(), base)).collect();
    fixture.put(LOG, &batches.concat());
    recover(&fixture.open_with(0, config));
    assert_eq!(fixture.bytes(INDEX), hex("00000002 0000008c | 00000004 00000118"));
    assert_eq!(fixture.bytes(TIME_INDEX), hex("00000000000003e8 00000000"));
}

/// The leader, a follower and recovery write the same time index.
#[test]
fn the_largest_timestamp_gets_the_same_entry_on_every_path() {
    let batches = [batch_at(0, &[1, 9, 3], 10), batch_at(3, &[9, 2, 2], 10)];
    let written = Fixture::new();
    let mut active = written.create(0, every_batch());
    for batch in &batches {
        active.append(batch).unwrap();
    }
    active.seal().unwrap();
    let at_once = Fixture::new();
    let mut active = at_once.create(0, every_batch());
    active.append(&batches.concat()).unwrap();
    active.seal().unwrap();
    let recovered = Fixture::new();
    recovered.put(LOG, &batches.concat());
    let segment = recovered.open(0);
    let entry = Some(TimeEntry::new(Timestamp::new(9), Offset::new(2)));
    recover(&segment);
    assert_eq!(segment.max_timestamp().unwrap(), entry);
    assert!(!segment.time_index().unwrap().is_empty());
    drop(segment);
    for fixture in [written, at_once, recovered] {
        assert_eq!(fixture.bytes(TIME_INDEX), hex("0000000000000009 00000002"));
        let found = fixture.open(0).find_largest_timestamp(usize::MAX).unwrap().unwrap();
        assert_eq!((found.offset.get(), found.timestamp.get()), (1, 9));
    }
}

#[test]
fn decreasing_offsets_are_refused() {
    let log = three_batches();
    assert_refused(0, &[&log[..236], &log[..118], &log[236..]].concat(), 236);
}

#[test]
fn a_batch_below_the_segment_base_offset_is_refused() {
    assert_refused(5, &three_batches(), 0);
}

#[test]
fn a_segment_that_is_written_to_is_not_recovered() {
    let (_fixture, active) = Fixture::with_three_batches();
    let result = active.segment().recover();
    assert!(matches!(result, Err(SegmentError::Busy { .. })));
}

/// Sealing and recovery both remove preallocated zeros.
#[test]
fn a_preallocated_tail_is_truncated_when_sealed_or_recovered() {
    let config = every_batch().preallocate_bytes(Some(1024 * 1024));
    let fixture = Fixture::new();
    let mut active = fixture.create(0, config);
    active.append(&three_batches()).unwrap();
    assert_eq!(fixture.bytes(LOG).len(), 1024 * 1024);
    active.seal().unwrap();
    assert_eq!(fixture.bytes(LOG), three_batches());

    let crashed = Fixture::new();
    let mut active = crashed.create(0, config);
    active.append(&three_batches()).unwrap();
    drop(active);
    let segment = crashed.open_with(0, config);
    assert_eq!(recover(&segment), (1024 * 1024 - 354, 354, 9));
    assert_eq!(crashed.bytes(LOG), three_batches());
    assert_eq!(crashed.bytes(INDEX), fixture.bytes(INDEX));
    assert_eq!(crashed.bytes(TIME_INDEX), fixture.bytes(TIME_INDEX));
}

/// A checksum of 0 must not be mistaken for preallocated space.
#[test]
fn a_batch_whose_checksum_is_zero_is_valid() {
    let header = "00000000000000000000003d0000000002 00000000 0000 00000000";
    let times = "00000000000003e8 00000000000003e8";
    let rest = "ffffffffffffffff ffff ffffffff 00000001 16000000026b08606aada300";
    let zero_crc = [header, times, rest].map(hex).concat();
    assert_eq!((zero_crc.len(), &zero_crc[17..21]), (73, &[0; 4][..]));
    let fixture = Fixture::with_log(
        &[three_batches(), moved(&zero_crc, 9), moved(&one_record(), 10)].concat(),
    );
    let segment = fixture.open(0);
    assert_eq!(recover(&segment).0, 0);
    assert_eq!(ranges(&segment), [(0, 2), (3, 5), (6, 8), (9, 9), (10, 10)]);
}

#[test]
fn a_recovered_segment_continues() {
    let fixture = Fixture::new();
    fixture.put(LOG, &[three_batches(), vec![1; 30]].concat());
    let segment = fixture.open(0);
    recover(&segment);
    let mut active = ActiveSegment::reopen(segment, every_batch(), birth()).unwrap();
    active.append(&moved(&one_record(), 9)).unwrap();
    let segment = active.seal().unwrap();
    assert_eq!(ranges(&segment).last(), Some(&(9, 9)));
}
