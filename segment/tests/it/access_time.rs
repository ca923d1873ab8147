//! Reads change no access time. An update would wait for the file system's journal.
#![cfg(target_os = "linux")]

use std::fs::{File, FileTimes};
use std::time::UNIX_EPOCH;

use alluvium_record_format::{Offset, ProducerId, Timestamp};
use alluvium_segment::Segment;
use alluvium_sparse_index::AbortedTxn;

use crate::support::{Fixture, LOG, base_at, batch, every_batch};

/// Runs `work`, and returns the names of the files whose access time it changed.
fn accessed<T>(fixture: &Fixture, work: impl FnOnce() -> T) -> Vec<String> {
    let mut names = fixture.names();
    for name in &names {
        // Even `relatime` updates an access time that is this old.
        let times = FileTimes::new().set_accessed(UNIX_EPOCH);
        File::open(fixture.path(name)).unwrap().set_times(times).unwrap();
    }
    work();
    names.retain(|it| fixture.path(it).metadata().unwrap().accessed().unwrap() != UNIX_EPOCH);
    names
}

fn read(segment: &Segment) {
    assert_eq!(base_at(segment, 2), Some(2));
    assert!(segment.find_by_timestamp(Timestamp::new(2), Offset::new(0), 1000).unwrap().is_some());
    assert_eq!(segment.aborted().unwrap().len(), 1);
}

#[test]
fn reading_a_new_sealed_or_reopened_segment_changes_no_access_time() {
    let test = "access_time::reading_a_new_sealed_or_reopened_segment_changes_no_access_time";
    if alluvium_platform::is_portable() || testkit::child::delegate_on("tmpfs", "relatime", test) {
        return;
    }
    let none: [&str; 0] = [];
    // A sealed segment reads a small index, and maps a large one.
    for count in [3, 1000] {
        let (fixture, config) = (Fixture::new(), every_batch().max_index_bytes(1 << 20));
        let mut active = fixture.create(0, config);
        for offset in 0..count {
            active.append(&batch(offset, 1, offset)).unwrap();
        }
        let zero = Offset::new(0);
        let aborted = AbortedTxn::new(ProducerId::new(7), zero, zero, zero);
        active.segment().append_aborted(aborted).unwrap();
        assert_eq!(accessed(&fixture, || read(active.segment())), none);
        drop(active.seal().unwrap());
        assert_eq!(accessed(&fixture, || read(&fixture.open_with(0, config))), none);
        assert_eq!(accessed(&fixture, || read(fixture.reopen(0).segment())), none);
        assert_eq!(accessed(&fixture, || fixture.bytes(LOG)), [LOG]);
    }
}
