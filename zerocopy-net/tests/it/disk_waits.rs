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
