//! Walks over the entries of a log.

use alluvium_record_format::{CorruptClass, Position};
use alluvium_segment::{BatchWalker, SegmentError};
use testkit::three_batches;

use crate::support::{Fixture, LOG, batch_at};

/// Returns the remaining entries and the final position.
fn entries(mut walker: BatchWalker) -> (Vec<Vec<u8>>, u32) {
    let mut entries = Vec::new();
    while let Some(entry) = walker.next_entry().unwrap() {
        entries.push(entry.bytes().to_vec());
    }
    (entries, walker.position().get())
}

/// Reads over 1 MiB in 256 KiB blocks, so that entries span block boundaries.
#[test]
fn a_walk_gives_every_entry_of_a_long_log_from_any_of_them_on() {
    let batches: Vec<_> =
        (0..40).zip(1..).map(|(base, size)| batch_at(base, &[1000], 1500 * size)).collect();
    let log = batches.concat();
    let fixture = Fixture::with_log(&log);
    let segment = fixture.open(0);
    assert!(log.len() > 1024 * 1024);
    for from in [0, 1, 13, 39, 40] {
        let start = u32::try_from(batches[..from].concat().len()).unwrap();
        let (found, end) = entries(segment.walk(Position::new(start)).unwrap());
        assert!(found == batches[from..], "from batch {from}");
        assert_eq!(end, segment.size_bytes());
    }
}

#[test]
fn a_walk_ends_at_a_truncated_entry_and_reports_it() {
    let fixture = Fixture::with_log(&three_batches()[..300]);
    let mut walker = fixture.open(0).walk(Position::new(0)).unwrap();
    for _ in 0..2 {
        assert!(walker.next_entry().unwrap().is_some());
    }
    assert!(walker.next_entry().unwrap().is_none());
    assert_eq!(walker.position(), Position::new(236));
    assert_eq!(walker.tail().unwrap().class(), CorruptClass::Incomplete);
}

#[test]
fn a_walk_fails_and_ends_at_an_invalid_entry() {
    let fixture = Fixture::new();
    let mut log = three_batches();
    log[118 + 16] = 3;
    fixture.put(LOG, &log);
    let mut walker = fixture.open(0).walk(Position::new(0)).unwrap();
    assert!(walker.next_entry().unwrap().is_some());
    let failed = walker.next_entry().map(|entry| entry.is_some());
    assert!(matches!(failed, Err(SegmentError::Corrupt { .. })), "{failed:?}");
    assert!(walker.next_entry().unwrap().is_none());
    assert_eq!((walker.position(), walker.tail()), (Position::new(118), None));
}
