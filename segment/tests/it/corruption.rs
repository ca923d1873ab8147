//! Corrupt files must not cause a panic, a hang or an unbounded allocation.

use std::fs::File;

use alluvium_record_format::{CorruptKind, Offset, Position, Timestamp};
use alluvium_segment::{
    ActiveSegment, BatchWalker, FilePool, PartitionDir, Segment, SegmentConfig, SegmentError,
};
use testkit::heap::peak_of;
use testkit::hex;
use testkit::three_batches;

use crate::support::{Fixture, INDEX, LOG, birth, every_batch};

/// Exercises every operation on a segment, ignoring errors.
fn use_all(segment: &Segment) {
    let _ = segment.tail();
    let _ = segment.max_timestamp();
    for raw in -1..11 {
        let offset = Offset::new(raw);
        let end = Some(Position::new(segment.size_bytes()));
        if let Ok(Some(slice)) = segment.read(offset, 100, end, raw % 2 == 0) {
            slice.read_to(&mut Vec::new()).unwrap();
        }
        let _ = segment.find_by_timestamp(Timestamp::new(998 + raw), offset, 1000);
    }
    let _ = segment.find_largest_timestamp(1000);
    let _ = segment.collect_aborted(Offset::new(0), Offset::new(9));
}

/// Corrupts each byte and truncates at each length. Recovery must keep a prefix of the original
/// batches, unless the checksum does not cover the byte.
#[test]
fn any_changed_byte_and_any_truncation_is_survived() {
    let log = three_batches();
    let changes = (0..log.len()).flat_map(|byte| {
        [1 << (byte % 8), 0xff].map(|mask| {
            let mut changed = three_batches();
            changed[byte] ^= mask;
            (changed, Some(byte))
        })
    });
    let cuts = (0..log.len()).map(|len| (log[..len].to_vec(), None));
    let fixture = Fixture::new();
    for (damaged, byte) in changes.chain(cuts) {
        fixture.put(LOG, &damaged);
        for end in ["index", "timeindex"] {
            fixture.put(&format!("00000000000000000000.{end}"), b"");
        }
        let segment = fixture.open(0);
        use_all(&segment);
        if let Err(error) = segment.recover() {
            assert!(matches!(error, SegmentError::Refused { .. }) && byte.is_some(), "{error}");
            assert_eq!(fixture.bytes(LOG), damaged);
            continue;
        }
        let kept = fixture.bytes(LOG);
        assert_eq!(kept.len() as u64, u64::from(segment.size_bytes()));
        assert!(byte.is_none() || kept.len() >= 236, "{byte:?}");
        let unprotected = byte.is_some_and(|byte| UNPROTECTED.contains(&(byte % 118)));
        assert!(unprotected || log.starts_with(&kept), "{byte:?}");
        use_all(&segment);
        if let Ok(mut active) = ActiveSegment::reopen(segment, every_batch(), birth()) {
            let _ = active.truncate_to(Offset::new(4), Timestamp::new(0));
        }
    }
}

/// Bytes of a batch that neither its checksum nor its shape protects: the base offset and the
/// leader epoch.
const UNPROTECTED: [usize; 12] = [0, 1, 2, 3, 4, 5, 6, 7, 12, 13, 14, 15];

/// Every offset is found whatever the index contains.
#[test]
fn any_bytes_as_an_index_leave_every_offset_readable() {
    let mut state = 12345_u64;
    for round in 0..300 {
        let len = round % 50;
        let bytes: Vec<u8> = (0..len)
            .map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                u8::try_from(state >> 33 & 0x07).unwrap()
            })
            .collect();
        let fixture = Fixture::with_log(&three_batches());
        fixture.put(INDEX, &bytes);
        let segment = fixture.open(0);
        for offset in 0..9 {
            let found = crate::support::base_at(&segment, offset);
            assert_eq!(found, Some(offset / 3 * 3), "{bytes:?}");
        }
        assert_eq!(segment.next_offset().unwrap(), Offset::new(9), "{bytes:?}");
    }
}

/// A length field that claims most of a sparse file costs a block of memory.
#[test]
fn a_wrong_length_costs_no_memory() {
    for magic in [0_u8, 1, 2] {
        let fixture = Fixture::new();
        let mut log = three_batches()[..118].to_vec();
        let mut giant = three_batches()[118..].to_vec();
        giant[8..12].copy_from_slice(&200_000_000_i32.to_be_bytes());
        giant[16] = magic;
        if magic != 2 {
            log.clear();
        }
        log.extend_from_slice(&giant);
        fixture.put(LOG, &log);
        File::options()
            .write(true)
            .open(fixture.path(LOG))
            .and_then(|file| file.set_len(1 << 28))
            .unwrap();
        let (peak, ()) = peak_of(|| {
            let mut walker = BatchWalker::open(&fixture.path(LOG)).unwrap();
            let damage = loop {
                match walker.next_entry() {
                    Ok(Some(_)) => {}
                    Ok(None) => panic!("{:?}", walker.tail()),
                    Err(SegmentError::Corrupt { source, .. }) => break source.kind(),
                    Err(error) => panic!("{error}"),
                }
            };
            let expected =
                matches!(damage, CorruptKind::Crc { .. } | CorruptKind::BatchTooLarge { .. });
            assert!(expected, "{damage}");
            let segment = fixture.open(0);
            let _ = segment.find_by_timestamp(Timestamp::new(1007), Offset::new(3), 1000);
            // The third batch is valid.
            assert!(matches!(segment.recover(), Err(SegmentError::Refused { .. })));
        });
        assert!(peak < 2 << 20, "{peak} bytes for magic {magic}");
    }
}

/// In a read-only directory, the log's size bounds how much of an index is read.
#[test]
fn a_giant_index_for_a_small_log_costs_no_memory() {
    let fixture = Fixture::with_log(&three_batches());
    for end in ["index", "timeindex"] {
        let file = File::create(fixture.path(&format!("00000000000000000000.{end}"))).unwrap();
        file.set_len(1 << 40).unwrap();
    }
    let dir = PartitionDir::read_only(&fixture.dir.path(), &FilePool::new(1));
    let segment = Segment::open(&dir, Offset::new(0), SegmentConfig::new()).unwrap();
    let (peak, ()) = peak_of(|| use_all(&segment));
    assert!(peak < 2 << 20, "{peak} bytes");
    assert_eq!(segment.next_offset().unwrap(), Offset::new(9));
}

/// In a locked directory, an oversized index is rebuilt.
#[test]
fn a_giant_index_in_a_writable_directory_is_rebuilt() {
    let fixture = Fixture::with_log(&three_batches());
    let file = File::create(fixture.path(INDEX)).unwrap();
    file.set_len(1 << 40).unwrap();
    let segment = fixture.open(0);
    assert_eq!(crate::support::base_at(&segment, 8), Some(6));
    assert_eq!(fixture.bytes(INDEX), hex("00000005 00000076 | 00000008 000000ec"));
}

#[test]
fn a_log_above_two_gigabytes_is_not_opened() {
    let fixture = Fixture::new();
    let file = File::create(fixture.path(LOG)).unwrap();
    file.set_len(1 << 31).unwrap();
    let result = Segment::open(&fixture.dir, Offset::new(0), every_batch());
    assert!(matches!(result, Err(SegmentError::TooLarge { .. })));
    file.set_len((1 << 31) - 1).unwrap();
    let segment = fixture.open(0);
    assert_eq!(segment.tail().unwrap().end, Position::new(0));
}

/// A directory named like a segment file fails only that segment.
#[test]
fn a_directory_in_the_place_of_a_file_is_an_error() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.path("00000000000000000003.log")).unwrap();
    let result = Segment::open(&fixture.dir, Offset::new(3), every_batch());
    assert!(matches!(result, Err(SegmentError::Io { .. })));
    fixture.put(LOG, &three_batches());
    std::fs::create_dir(fixture.path(INDEX)).unwrap();
    let segment = fixture.open(0);
    let end = Some(Position::new(354));
    let result = segment.read(Offset::new(3), 100, end, true);
    assert!(matches!(result, Err(SegmentError::Index { .. })), "{result:?}");
}
