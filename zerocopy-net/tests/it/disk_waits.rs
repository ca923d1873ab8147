//! The steps of a fetch that may wait for the disk reach the blocking handler, and no others do.

use std::cell::Cell;

use alluvium_platform::blocking::with_handler;
use alluvium_zerocopy_net::ReadAhead;

use crate::fetches::{Partition, batch_of, read};
use crate::support::{cold_file_of, pattern, slice};

/// Returns the number of disk waits that `work` announces.
fn waits<T>(work: impl FnOnce() -> T) -> u32 {
    thread_local!(static WAITS: Cell<u32> = const { Cell::new(0) });
    let count = |wait: &mut dyn FnMut()| {
        WAITS.set(WAITS.get() + 1);
        wait();
    };
    with_handler(count, work);
    WAITS.take()
}

#[test]
fn tail_appends_and_reads_need_no_handoff() {
    let partition = Partition::new();
    let mut active = partition.active(0, &[batch_of(0, 1, b"v"), batch_of(1, 1, b"v")]);
    for offset in 2..20 {
        assert_eq!(waits(|| active.append(&batch_of(offset, 1, b"v")).unwrap()), 0);
        assert_eq!(waits(|| read(active.segment(), offset, 1000).unwrap()), 0);
    }
}

#[test]
fn opening_a_log_file_and_an_index_is_announced() {
    let partition = Partition::new();
    drop(partition.active(0, &[batch_of(0, 1, b"v"), batch_of(1, 1, b"v")]).seal().unwrap());
    let segment = partition.open(0);
    assert_eq!(waits(|| read(&segment, 1, 1000).unwrap()), 2);
    assert_eq!(waits(|| read(&segment, 1, 1000).unwrap()), 0);
}

#[test]
fn prefetching_is_announced() {
    let file = cold_file_of(&pattern(1 << 20));
    let mut ahead = ReadAhead::new();
    assert_eq!(waits(|| [0, 100].map(|position| ahead.note(&slice(&file, position, 100)))), 1);
}

#[test]
fn under_a_filter_an_index_is_announced_once_a_second() {
    if testkit::child::delegate("disk_waits::under_a_filter_an_index_is_announced_once_a_second") {
        return;
    }
    testkit::seccomp::forbid_cache_queries();
    let (partition, began) = (Partition::new(), std::time::Instant::now());
    let batches: Vec<_> = (0..1500).map(|offset| batch_of(offset, 1, b"v")).collect();
    let active = partition.active(0, &batches);
    // This verifies the index entry, so that later reads need no header.
    read(active.segment(), 9, 1000).unwrap();
    let count = waits(|| (0..1000).for_each(|_| drop(read(active.segment(), 9, 1000))));
    assert!((1..=began.elapsed().as_secs() + 2).contains(&count.into()), "{count} waits");
}
