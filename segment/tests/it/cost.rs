//! System call and memory costs of reads and idle segments.

use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{ActiveSegment, FilePool, Io, IoCall, SegmentConfig};
use testkit::heap::retained_by;
use testkit::one_record;

use crate::support::{Counter, Fixture, base_at, batch_at, moved, read};
use crate::times::find;

/// Creates an empty active segment whose reads are counted.
fn counted_segment() -> (Arc<Counter>, Fixture, ActiveSegment) {
    let counter = Counter::of(|call| matches!(call, IoCall::Read { .. }));
    let fixture = Fixture::with_io(Io::with_hook(counter.clone()));
    let active = fixture.create(0, SegmentConfig::new());
    (counter, fixture, active)
}

/// A read costs at most one `pread` for any uniform batch size.
#[test]
fn a_read_costs_no_more_than_one_pread() {
    for value_bytes in [100, 1000, 3000, 16 * 1024, 100 * 1024] {
        let (counter, _fixture, mut active) = counted_segment();
        for base in (0..200).step_by(2) {
            active.append(&batch_at(base, &[1000, 1001], value_bytes / 2)).unwrap();
        }
        for segment in [active.segment().clone(), active.seal().unwrap()] {
            for offset in 0..200 {
                counter.take();
                assert_eq!(base_at(&segment, offset), Some(offset / 2 * 2));
                let reads = counter.count();
                assert!(reads <= 1, "{reads} reads for {offset}, batches of {value_bytes} bytes");
            }
        }
    }
}

/// A verified index entry saves the `pread` until a truncation invalidates it.
#[test]
fn a_read_of_a_batch_that_was_read_before_costs_no_pread() {
    let (counter, _fixture, mut active) = counted_segment();
    let append = |active: &mut ActiveSegment, size: usize| {
        let base = active.next_offset().get();
        active.append(&batch_at(base, &[1000, 1001, 1002], size)).unwrap();
    };
    for _ in 0..20 {
        append(&mut active, 5000);
    }
    let segment = active.segment().clone();
    let reads_for = |offset: i64, size: usize| {
        counter.take();
        let slice = read(&segment, offset).unwrap();
        let batch = segment.batch_of(Offset::new(offset)).unwrap().unwrap();
        let found = (slice.base_offset(), slice.position(), slice.first_batch_bytes());
        assert_eq!(found, (batch.base_offset, batch.position, batch.size_bytes));
        assert!(
            usize::try_from(slice.first_batch_bytes()).unwrap() > 3 * size,
            "a batch of this size"
        );
        counter.count() - 1
    };
    assert_eq!([30, 31, 32].map(|offset| reads_for(offset, 5000)), [1, 0, 0]);
    // The first batch has no entry, and the last has no following entry.
    for edge in [1, 58] {
        assert_eq!([edge, edge].map(|offset| reads_for(offset, 5000)), [1, 1]);
    }
    active.truncate_to(Offset::new(30), Timestamp::new(0)).unwrap();
    for _ in 0..5 {
        append(&mut active, 9000);
    }
    // The first batch after a truncation has no entry, so the second has no preceding one.
    assert_eq!([36, 37, 38].map(|offset| reads_for(offset, 9000)), [1, 0, 0]);
    // Earlier entries are unchanged but must be verified again.
    assert_eq!([9, 10].map(|offset| reads_for(offset, 5000)), [1, 0]);
}

/// A timestamp before the segment resolves to the first record, which is then cached.
#[test]
fn a_time_before_the_first_one_costs_one_pread_and_none_from_then_on() {
    for value_bytes in [100, 6_000] {
        let (counter, _fixture, mut active) = counted_segment();
        for base in (0..40).step_by(2) {
            active.append(&batch_at(base, &[1000 + base, 1001 + base], value_bytes / 2)).unwrap();
        }
        let segment = active.seal().unwrap();
        for (time, most) in [(0, 1 + usize::from(value_bytes > 1000)), (999, 0), (1000, 0)] {
            counter.take();
            assert_eq!(find(&segment, time, 0), Some((0, 1000)));
            let reads = counter.count();
            assert!(reads <= most, "{reads} reads for {time}");
        }
    }
}

#[test]
fn a_first_record_that_was_truncated_is_not_found() {
    let fixture = Fixture::new();
    let mut active = fixture.create(0, SegmentConfig::new());
    let found = |active: &ActiveSegment| find(active.segment(), 5, 0);
    active.append(&batch_at(0, &[1000], 10)).unwrap();
    assert_eq!([found(&active), found(&active)], [Some((0, 1000)); 2]);
    active.truncate_to(Offset::new(0), Timestamp::new(0)).unwrap();
    assert_eq!(found(&active), None);
    active.append(&batch_at(3, &[1, 7], 10)).unwrap();
    assert_eq!([found(&active), found(&active)], [Some((4, 7)); 2]);
    active.append(&batch_at(5, &[5], 10)).unwrap();
    assert_eq!(found(&active), Some((4, 7)));
}

/// Batches of mixed sizes may need two.
#[test]
fn a_read_among_batches_of_all_sizes_costs_two_preads_at_most() {
    let (counter, _fixture, mut active) = counted_segment();
    let sizes = [10, 20_000, 30, 500, 9000, 100, 100, 4000, 70_000, 1];
    for (offset, size) in (0..).zip(sizes.iter().cycle().take(300)) {
        active.append(&batch_at(offset, &[1000], *size)).unwrap();
    }
    let mut all = 0;
    for offset in 0..300 {
        counter.take();
        assert_eq!(base_at(active.segment(), offset), Some(offset));
        let reads = counter.count();
        assert!(reads <= 2, "{reads} reads for {offset}");
        all += reads;
    }
    assert!(all <= 450, "{all} reads for 300 offsets");
}

/// An idle segment holds no descriptor, no mapping and little memory.
#[test]
fn an_idle_segment_takes_less_than_a_kilobyte() {
    let fixture = Fixture::with_pool(&FilePool::new(10));
    for number in 0..1000 {
        fixture.put(&format!("{number:020}.log"), &moved(&one_record(), number));
    }
    let (kept, segments) =
        retained_by(|| (0..1000).map(|base| fixture.open(base)).collect::<Vec<_>>());
    assert!(kept < 1024 * 1000, "{} bytes a segment", kept / 1000);
    assert_eq!((fixture.dir.pool().open_files(), fixture.dir.pool().open_indexes()), (0, 0));
    assert_eq!(segments[7].base_offset(), Offset::new(7));
}

/// An index over 4 KiB needs a mapping, and the default limit is 65,530 per process.
#[test]
fn no_more_indexes_are_mapped_than_the_pool_allows_and_lookups_stay_right() {
    const BATCHES: i64 = 600;
    let pool = FilePool::with_bounds(1000, 8, Io::new());
    assert_eq!((pool.max_open_files(), pool.max_open_indexes()), (1000, 8));
    let fixture = Fixture::with_pool(&pool);
    let config = SegmentConfig::new().index_interval_bytes(1).max_index_bytes(16 << 10);
    let bases: Vec<i64> = (0..100).map(|number| number * BATCHES).collect();
    for base in &bases {
        let offsets = *base..base + BATCHES;
        let batches: Vec<u8> =
            offsets.flat_map(|offset| batch_at(offset, &[offset * 10], 10)).collect();
        let mut active = fixture.create(*base, config);
        active.append(&batches).unwrap();
        drop(active.seal().unwrap());
        for index in ["index", "timeindex"] {
            assert!(fixture.bytes(&format!("{base:020}.{index}")).len() > 4096, "{index}");
        }
    }
    let segments: Vec<_> = bases.iter().map(|base| fixture.open_with(*base, config)).collect();
    for round in 0..3 {
        for (segment, base) in segments.iter().zip(&bases) {
            let offset = base + 577 + round;
            assert_eq!(base_at(segment, offset), Some(offset));
            let time = Timestamp::new(offset * 10 - 9);
            let found = segment.find_by_timestamp(time, Offset::new(0), usize::MAX).unwrap();
            assert_eq!(found.map(|found| found.offset), Some(Offset::new(offset)));
            assert!(pool.open_indexes() <= 8, "{} indexes are open", pool.open_indexes());
        }
    }
    assert!(pool.open_indexes() > 0, "they are kept as far as the bound allows");
}

/// The whole batch is needed for its CRC, so the distribution of timestamps does not matter.
#[test]
fn a_timestamp_lookup_reads_its_batch_with_one_call() {
    for power in [1, 4] {
        let (counter, _fixture, mut active) = counted_segment();
        let time = |offset: i64| offset / 32 * 32_i64.pow(power) + (offset % 32 + 1).pow(power);
        for base in (0..160).step_by(32) {
            let times: Vec<_> = (base..base + 32).map(time).collect();
            active.append(&batch_at(base, &times, 500)).unwrap();
        }
        let segment = active.seal().unwrap();
        for offset in 64..95 {
            counter.take();
            let target = Timestamp::new(time(offset));
            let found = segment.find_by_timestamp(target, Offset::new(0), usize::MAX).unwrap();
            assert_eq!(found.unwrap().offset.get(), offset);
            let reads = counter.count();
            assert_eq!(reads, 1, "{reads} reads for {offset}, power {power}");
        }
    }
}
