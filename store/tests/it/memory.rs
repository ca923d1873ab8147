//! Heap use of a scan, measured in a child process so that other tests do not contribute.

use std::alloc::System;
use std::iter;

use alluvium_store::{Record, Store};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

use crate::support::{child_argument, run_child};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Runs `read`, which must call back `records` times, and returns the peak heap growth.
fn peak_bytes(records: u64, read: impl FnOnce(&mut dyn FnMut())) -> usize {
    let (region, mut peak, mut count) = (Region::new(ALLOCATOR), 0, 0);
    read(&mut || {
        let change = region.change();
        peak = change.bytes_allocated.saturating_sub(change.bytes_deallocated).max(peak);
        count += 1;
    });
    assert_eq!(count, records);
    peak
}

#[test]
fn ten_times_the_data_needs_the_same_memory() {
    if child_argument().is_none() {
        let dir = tempfile::tempdir().unwrap();
        print!(
            "{}",
            run_child("memory::ten_times_the_data_needs_the_same_memory", dir.path(), "measure")
        );
        return;
    }
    let log = Store::open(".").unwrap().log("log").unwrap();
    let [small, large] = [40, 360].map(|batches| {
        for _ in 0..batches {
            log.append(iter::repeat_n(Record::unkeyed([7; 1000]), 100)).unwrap();
        }
        let count = log.end_offset();
        [
            peak_bytes(count, |sample| log.records(..).map(Result::unwrap).for_each(|_| sample())),
            peak_bytes(count, |sample| log.scan(.., |_| sample()).unwrap()),
        ]
    });
    println!("peak bytes [records, scan]: {small:?} for 4 MB, {large:?} for 40 MB");
    for (small, large) in small.into_iter().zip(large) {
        assert!(large <= small + small / 10 && large < 4 << 20);
    }
}
