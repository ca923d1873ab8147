//! Many segments under few descriptors.

use std::sync::Arc;
use std::thread;

use alluvium_record_format::Offset;
use alluvium_segment::{ActiveSegment, FilePool, PartitionDir, Segment};
use alluvium_sparse_index::AbortedTxn;
use testkit::one_record;
use testkit::open_files;

use crate::support::{Fixture, base_at, every_batch, moved};

#[test]
fn segments_are_opened_without_a_descriptor_each() {
    let fixture = Fixture::with_pool(&FilePool::new(20));
    let segments: Vec<Arc<Segment>> = (0..1000)
        .map(|number| {
            fixture.put(&format!("{:020}.log", number * 10), &moved(&one_record(), number * 10));
            fixture.open(number * 10)
        })
        .collect();
    assert_eq!(open_files(&fixture.dir.path()), 0, "nothing is open before it is read");
    for round in 0..2 {
        for segment in &segments {
            let base = segment.base_offset().get();
            assert_eq!(base_at(segment, base), Some(base), "round {round}");
        }
        let open = open_files(&fixture.dir.path());
        assert!(open <= 20, "{open} are open");
    }
}

#[test]
fn active_segments_share_few_descriptors_too() {
    let fixture = Fixture::with_pool(&FilePool::new(5));
    let mut active: Vec<ActiveSegment> =
        (0..50).map(|number| fixture.create(number * 1000, every_batch())).collect();
    for round in 0..5 {
        for segment in &mut active {
            let next = segment.next_offset().get();
            segment.append(&moved(&one_record(), next)).unwrap();
        }
        let open = open_files(&fixture.dir.path());
        assert!(open <= 5, "{open} are open in round {round}");
    }
    for segment in active {
        let base = segment.segment().base_offset().get();
        let sealed = segment.seal().unwrap();
        assert_eq!(sealed.next_offset().unwrap(), Offset::new(base + 5));
    }
}

#[test]
fn readers_find_their_files_while_the_pool_closes_them() {
    let fixture = Fixture::with_pool(&FilePool::new(2));
    let segments: Vec<Arc<Segment>> = (0..8)
        .map(|number| {
            let mut active = fixture.create(number * 10, every_batch());
            active.append(&moved(&one_record(), number * 10)).unwrap();
            active.seal().unwrap()
        })
        .collect();
    thread::scope(|scope| {
        for reader in 0..8 {
            let segments = &segments;
            scope.spawn(move || {
                for round in 0..500 {
                    let segment = &segments[(reader * 3 + round) % 8];
                    let base = segment.base_offset().get();
                    assert_eq!(base_at(segment, base), Some(base));
                }
            });
        }
    });
}

/// A reader that must reopen the file finds it despite concurrent renames.
#[test]
fn a_reader_finds_a_renamed_file() {
    let fixture = Fixture::with_pool(&FilePool::new(1));
    fixture.put("00000000000000000000.log", &one_record());
    fixture.put("00000000000000000010.log", &moved(&one_record(), 10));
    let (first, second) = (fixture.open(0), fixture.open(10));
    let suffixes = [alluvium_segment::Suffix::Deleted, alluvium_segment::Suffix::None];
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            for _ in 0..2000 {
                assert_eq!(base_at(&first, 0), Some(0));
                assert_eq!(base_at(&second, 10), Some(10));
            }
        });
        for suffix in suffixes.into_iter().cycle() {
            if reader.is_finished() {
                break;
            }
            first.rename(suffix).unwrap();
        }
    });
}

#[test]
fn an_absent_transaction_index_takes_no_slot_and_is_opened_once() {
    let pool = FilePool::new(8);
    let fixture = Fixture::with_pool(&pool);
    fixture.put("00000000000000000000.log", &one_record());
    let segment = fixture.open(0);
    assert!(segment.aborted().unwrap().is_empty());
    assert_eq!(pool.open_indexes(), 0);

    // Another open would fail on this directory.
    let path = fixture.dir.path().join("00000000000000000000.txnindex");
    std::fs::create_dir(&path).unwrap();
    assert!(segment.close_files());
    assert!(segment.aborted().unwrap().is_empty());
    std::fs::remove_dir(&path).unwrap();

    let txn = AbortedTxn::new(7.into(), 0.into(), 0.into(), 1.into());
    segment.append_aborted(txn).unwrap();
    assert!(segment.close_files());
    assert_eq!(segment.aborted().unwrap(), [txn]);
}

#[test]
fn deferred_aborts_are_visible_in_a_segment_that_had_none() {
    let fixture = Fixture::with_log(&one_record());
    let segment = fixture.open(0);
    assert!(segment.aborted().unwrap().is_empty());
    let txn = AbortedTxn::new(7.into(), 0.into(), 0.into(), 1.into());
    segment.defer_aborted(vec![txn]);
    assert_eq!(segment.aborted().unwrap(), [txn]);
}

#[test]
fn a_read_only_segment_finds_a_transaction_index_that_is_created_later() {
    let (fixture, active) = Fixture::with_three_batches();
    let dir = PartitionDir::read_only(&fixture.dir.path(), &FilePool::new(8));
    let segment = Segment::open(&dir, Offset::new(0), every_batch()).unwrap();
    assert!(segment.aborted().unwrap().is_empty());
    let txn = AbortedTxn::new(7.into(), 0.into(), 2.into(), 3.into());
    active.segment().append_aborted(txn).unwrap();
    assert!(segment.close_files());
    assert_eq!(segment.aborted().unwrap(), [txn]);
}
