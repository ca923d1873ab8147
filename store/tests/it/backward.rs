//! Backward reads, lookups by key, and scans that stop early.

use std::ops::ControlFlow::{Break, Continue};

use alluvium_store::{Config, ErrorKind, Record};

use crate::support::{kind, numbered, offsets, open, small_segments};

#[test]
fn both_ends_of_a_range_meet() {
    let (_dir, _store, log) = open();
    for first in (0..300).step_by(30) {
        log.append(numbered(first..first + 30)).unwrap();
        let mut aborted = log.transaction();
        aborted.append(numbered(0..first / 3)).unwrap();
    }
    log.trim(7).unwrap();
    for range in [7..9_999, 20..21, 25..500, 40..40] {
        let forward = offsets(log.records(range.clone()));
        for count in [0, 1, 17, 999] {
            let mut records = log.records(range.clone());
            let mut front = offsets(records.by_ref().take(count));
            let back = offsets(records.by_ref().rev().take(count + 20));
            front.extend(offsets(records).into_iter().chain(back.into_iter().rev()));
            assert_eq!(front, forward);
        }
    }
    let mut too_early = log.records(5..9).rev();
    assert_eq!(offsets(too_early.by_ref().take(2)), [8, 7]);
    assert_eq!(kind(too_early.next().unwrap()), ErrorKind::OutOfRange);
    assert!(too_early.next().is_none());
}

#[test]
fn records_larger_than_a_window_are_read_backwards() {
    let (_dir, _store, log) = open();
    for _ in 0..5 {
        log.append([Record::unkeyed(vec![0; 12 << 20])]).unwrap();
    }
    assert_eq!(offsets(log.records(..).rev()), [4, 3, 2, 1, 0]);
}

#[test]
fn latest_finds_a_key_before_and_after_compaction() {
    let (_dir, store, _) = open();
    let table = store.log_with("table", small_segments(Config::compacted())).unwrap();
    table.append([Record::new("old", "1"), Record::new("gone", "1")]).unwrap();
    for round in 0..40 {
        table
            .append([Record::new("hot", format!("{round:1000}")), Record::tombstone("gone")])
            .unwrap();
    }
    for _ in 0..2 {
        let found = ["old", "hot", "gone", "never"].map(|key| table.latest(key).unwrap());
        assert_eq!(found.map(|it| it.map(|it| it.offset)), [Some(0), Some(80), None, None]);
        store.run_maintenance().unwrap();
    }
}

#[test]
fn a_scan_stops_at_a_break_or_an_error() {
    let (_dir, _store, log) = open();
    log.append(numbered(0..10)).unwrap();
    let scan = |stop: u64, fail: u64| {
        let mut count = 0;
        let result = log.try_scan(2.., |record| {
            count += 1;
            if record.offset == fail {
                return Err(Box::<dyn std::error::Error>::from("failed"));
            }
            Ok(if record.offset == stop { Break(stop) } else { Continue(()) })
        });
        (count, result.ok())
    };
    assert_eq!(
        [scan(4, 9), scan(9, 3), scan(0, 0)],
        [(3, Some(Some(4))), (2, None), (8, Some(None))]
    );
}
