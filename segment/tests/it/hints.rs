//! Reads with a wrong, padded, truncated or missing index.

use std::sync::Barrier;
use std::thread;

use alluvium_record_format::{Offset, Position, Timestamp};
use alluvium_segment::{
    ActiveSegment, FilePool, PartitionDir, Segment, SegmentConfig, SegmentError,
};
use testkit::hex;
use testkit::one_record;
use testkit::open_files;
use testkit::three_batches;

use crate::support::{
    Fixture, INDEX, LOG, TIME_INDEX, base_at, birth, every_batch, moved, ranges, recover,
};

fn check_three(segment: &Segment) {
    assert_eq!(segment.next_offset().unwrap(), Offset::new(9));
    for offset in 0..9 {
        assert_eq!(base_at(segment, offset), Some(offset / 3 * 3), "offset {offset}");
    }
    assert_eq!(base_at(segment, 9), None);
}

/// Covers entries that point past the end, into a batch, or at the end of the file.
#[test]
fn an_entry_at_the_wrong_byte_makes_the_index_be_built_again() {
    for index in ["00000005 7fffffff", "00000005 00000010", "00000008 00000162"] {
        let fixture = Fixture::with_log(&three_batches());
        fixture.put(INDEX, &hex(index));
        fixture.put(TIME_INDEX, b"");
        let mut active = fixture.reopen(0);
        assert_eq!(active.next_offset(), Offset::new(9), "{index}");
        active.append(&moved(&one_record(), 9)).unwrap();
        let segment = active.seal().unwrap();
        assert_eq!(ranges(&segment), [(0, 2), (3, 5), (6, 8), (9, 9)]);
        let expected = hex("00000005 00000076 | 00000008 000000ec");
        assert_eq!(fixture.bytes(INDEX), expected, "the reopened counter starts at 0");
    }
}

/// A read detects the wrong entry in a segment that has no writer.
#[test]
fn a_read_that_meets_a_wrong_entry_finds_its_batch_and_repairs_the_index() {
    for index in ["00000005 7fffffff", "00000003 00000010", "00000004 00000000 00000005 00000010"] {
        let fixture = Fixture::with_log(&three_batches());
        fixture.put(INDEX, &hex(index));
        fixture.put(TIME_INDEX, b"");
        let segment = fixture.open(0);
        for offset in 0..9 {
            assert_eq!(base_at(&segment, offset), Some(offset / 3 * 3), "{index}, {offset}");
        }
        assert_eq!(fixture.bytes(INDEX), hex("00000005 00000076 | 00000008 000000ec"), "{index}");
        assert_eq!(fixture.bytes(TIME_INDEX).len(), 24);
    }
}

/// Covers padded, truncated and misaligned indexes, after clean and unclean shutdowns.
#[test]
fn a_padded_or_truncated_index_leaves_every_offset_readable() {
    let padded = vec![0; 1024];
    for index in [&padded[..], &[0; 8], &hex("00000005"), &hex("00000005 00000076 00000000")] {
        let fixture = Fixture::with_log(&three_batches());
        fixture.put(INDEX, index);
        let segment = fixture.open(0);
        check_three(&segment);
        drop(segment);
        let mut active = fixture.reopen(0);
        active.append(&moved(&one_record(), 9)).unwrap();
        active.append(&moved(&one_record(), 10)).unwrap();
        let segment = active.seal().unwrap();
        assert_eq!(base_at(&segment, 10), Some(10));
        let index = fixture.bytes(INDEX);
        assert!(index.len() <= 5 * 8 && index.len().is_multiple_of(8), "{} bytes", index.len());
        drop(segment);
        let segment = fixture.open(0);
        assert_eq!(recover(&segment).2, 11);
        check_three_and_two(&segment);
    }
}

fn check_three_and_two(segment: &Segment) {
    assert_eq!(ranges(segment), [(0, 2), (3, 5), (6, 8), (9, 9), (10, 10)]);
}

#[test]
fn a_missing_index_is_rebuilt_on_the_first_read() {
    let fixture = Fixture::with_log(&three_batches());
    let segment = fixture.open(0);
    check_three(&segment);
    assert_eq!(fixture.bytes(INDEX), hex("00000005 00000076 | 00000008 000000ec"));
    let found = segment.find_by_timestamp(Timestamp::new(1004), Offset::new(0), 1000).unwrap();
    assert_eq!(found.unwrap().offset, Offset::new(4));
}

/// Brokers before 4.0 wrote one entry per append: the first batch's position and the last offset.
#[test]
fn an_index_of_an_old_broker_is_kept_and_every_offset_found() {
    let batches: Vec<_> = (0..8).map(|base| moved(&one_record(), base)).collect();
    let fixture = Fixture::with_log(&batches.concat());
    // Appends of 2, 3 and 3 batches.
    let index = hex("00000004 0000008c | 00000007 0000015e");
    fixture.put(INDEX, &index);
    fixture.put(TIME_INDEX, &hex("00000000000003e8 00000000"));
    let segment = fixture.open(0);
    for offset in 0..8 {
        assert_eq!(base_at(&segment, offset), Some(offset), "offset {offset}");
    }
    assert_eq!(segment.next_offset().unwrap(), Offset::new(8));
    assert_eq!(fixture.bytes(INDEX), index);
}

/// An inconsistent index is not mistaken for an old broker's.
#[test]
fn an_entry_with_an_offset_that_no_batch_ends_at_is_wrong() {
    let fixture = Fixture::with_log(&three_batches());
    fixture.put(INDEX, &hex("00000007 00000076"));
    let segment = fixture.open(0);
    assert_eq!(base_at(&segment, 8), Some(6));
    assert_eq!(fixture.bytes(INDEX), hex("00000005 00000076 | 00000008 000000ec"));
}

/// The second of eight batches has a corrupt length. Valid batches keep their entries whether the
/// wrong entry is before, at or after the corruption.
#[test]
fn a_wrong_entry_does_not_lose_the_data_after_corruption() {
    let batches: Vec<_> = (0..8).map(|base| moved(&one_record(), base)).collect();
    let len = u32::try_from(one_record().len()).unwrap();
    let entry = |offset: u32, at: u32| [offset.to_be_bytes(), at.to_be_bytes()].concat();
    let sound = |offset: u32| entry(offset, offset * len);
    for wrong in 1..7 {
        for lie in [1, 0x7fff_ffff_u32] {
            let fixture = Fixture::new();
            let mut log = batches.concat();
            log[one_record().len() + 8..][..4].copy_from_slice(&lie.to_be_bytes());
            fixture.put(LOG, &log);
            let index =
                (1..8).map(|it| if it == wrong { entry(it, it * len + 3) } else { sound(it) });
            fixture.put(INDEX, &index.collect::<Vec<_>>().concat());
            fixture.put(TIME_INDEX, b"");
            // The index interval alone would give no entry to the first batch after the corruption.
            let segment = fixture.open_with(0, SegmentConfig::new());
            let _ = base_at_or_damage(&segment, i64::from(wrong));
            for offset in (2..8).filter(|offset| *offset != i64::from(wrong)) {
                assert_eq!(base_at(&segment, offset), Some(offset), "{wrong} wrong, {lie}");
            }
            assert_eq!(base_at(&segment, 0), Some(0));
            assert!(base_at_or_damage(&segment, 1).is_none(), "the damaged one");
        }
    }
}

/// Returns the base offset of the batch at `offset`, or `None` if corruption prevents the read.
fn base_at_or_damage(segment: &Segment, offset: i64) -> Option<i64> {
    let end = Some(Position::new(segment.size_bytes()));
    match segment.read(Offset::new(offset), 1, end, true) {
        Err(SegmentError::Corrupt { .. }) => None,
        found => found.unwrap().map(|slice| slice.base_offset().get()),
    }
}

/// Uses a hand-assembled log with an offset order that an append would reject.
#[test]
fn a_batch_that_falls_back_gets_no_entry_and_hides_nothing_after_it() {
    let fixture = Fixture::new();
    let parts = [0, 1, 2, 0, 1, 3, 4].map(|base| moved(&one_record(), base));
    fixture.put(LOG, &parts.concat());
    let segment = fixture.open(0);
    segment.rebuild_indexes().unwrap();
    assert_eq!([0, 1, 2, 3, 4].map(|offset| base_at(&segment, offset)), [0, 1, 2, 3, 4].map(Some));
    assert_eq!(fixture.bytes(INDEX).len(), 4 * 8);
}

/// Reopening for appends detects a torn tail even after a clean shutdown.
#[test]
fn a_segment_with_a_torn_tail_is_not_opened_for_writing() {
    let fixture = Fixture::with_log(&three_batches()[..353]);
    fixture.put(INDEX, b"");
    fixture.put(TIME_INDEX, b"");
    let segment = fixture.open(0);
    let tail = segment.tail().unwrap();
    assert_eq!((tail.next_offset, tail.end), (Offset::new(6), Position::new(236)));
    assert!(tail.damage.is_some());
    let refused = ActiveSegment::reopen(segment.clone(), every_batch(), birth());
    assert!(matches!(refused, Err(SegmentError::Corrupt { .. })));
    recover(&segment);
    let mut active = ActiveSegment::reopen(segment, every_batch(), birth()).unwrap();
    assert_eq!(fixture.bytes(LOG).len(), 236);
    assert_eq!(active.next_offset(), Offset::new(6));
    active.append(&moved(&one_record(), 6)).unwrap();
    assert_eq!(base_at(active.segment(), 6), Some(6));
}

/// In a read-only directory, a wrong index is bypassed and left unchanged.
#[test]
fn a_read_only_directory_is_read_and_left_unchanged() {
    for index in ["", "00000005 7fffffff", "00000005 00000010", "00000008 00000162", "00000005"] {
        let fixture = Fixture::with_log(&three_batches());
        fixture.put(INDEX, &hex(index));
        let path = fixture.dir.path();
        let dir = PartitionDir::read_only(&path, &FilePool::new(10));
        let segment = Segment::open(&dir, Offset::new(0), SegmentConfig::new()).unwrap();
        check_three(&segment);
        let (offsets, times) = (segment.offset_index().unwrap(), segment.time_index().unwrap());
        assert_eq!(offsets.len(), hex(index).len() / 8);
        assert_eq!((offsets.is_empty(), times.is_empty()), (index.len() <= 8, true));
        assert_eq!(segment.max_timestamp().unwrap().unwrap().timestamp, Timestamp::new(1008));
        let found = segment.find_by_timestamp(Timestamp::new(1005), Offset::new(0), 99).unwrap();
        assert_eq!(found.unwrap().offset, Offset::new(5));
        for result in [
            segment.flush(),
            segment.rebuild_indexes().map(drop),
            segment.rename(alluvium_segment::Suffix::Deleted),
            segment.delete_files(),
            segment.set_modified(Timestamp::new(0)),
            ActiveSegment::reopen(segment.clone(), every_batch(), birth()).map(drop),
        ] {
            assert!(matches!(result, Err(SegmentError::ReadOnly { .. })));
        }
        assert_eq!(fixture.names(), [INDEX, LOG]);
        assert_eq!(fixture.bytes(INDEX), hex(index));
    }
}

/// Sixteen threads open the same lazy indexes concurrently with an append.
#[test]
fn many_threads_open_one_index_once() {
    let (fixture, active) = Fixture::with_three_batches();
    active.seal().unwrap();
    let mut next = 9;
    let mut active = fixture.create(next, every_batch());
    active.append(&moved(&three_batches(), 9)[..118]).unwrap();
    next += 3;
    drop(active);
    let open_before = open_files(&fixture.dir.path());
    for _ in 0..100 {
        let sealed = fixture.open(0);
        let mut active = fixture.reopen(9);
        let segment = active.segment().clone();
        let start = Barrier::new(17);
        thread::scope(|scope| {
            for reader in 0..16 {
                let (sealed, segment, start) = (&sealed, &segment, &start);
                scope.spawn(move || {
                    start.wait();
                    assert_eq!(base_at(sealed, reader % 9), Some(reader % 9 / 3 * 3));
                    assert_eq!(base_at(segment, 9 + reader % 3), Some(9));
                });
            }
            start.wait();
            active.append(&moved(&one_record(), next)).unwrap();
            next += 1;
        });
        assert_eq!(fixture.dir.pool().open_files(), 2);
    }
    assert_eq!((open_files(&fixture.dir.path()), open_before), (0, 0));
}
