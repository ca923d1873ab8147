//! The durable offset and recovery point under concurrent commits and truncation.

use alluvium_record_format::Offset;
use shuttle::thread;

use super::explore;
use super::fixture::{Fixture, append};
use crate::{Durability, Log};

#[test]
fn every_commit_returns_with_its_own_offset_durable() {
    explore(|| {
        let Fixture { log, .. } = &Fixture::with(Durability::GroupCommit);
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let appended = append(log, b"x");
                    assert!(appended.durable_offset > appended.last_offset.unwrap());
                    assert!(appended.durable_offset <= log.log_end_offset());
                });
            }
        });
        assert_eq!(log.durable_offset(), Offset::new(3));
    });
}

/// Asserts that neither the durable offset nor the recovery point exceeds the log end offset.
fn check_bounds(log: &Log) {
    assert!(log.durable_offset() <= log.log_end_offset());
    assert!(log.recovery_point() <= log.log_end_offset());
}

#[test]
fn truncated_offsets_are_never_reported_durable() {
    explore(|| {
        let Fixture { log, tasks, .. } = &Fixture::new();
        append(log, b"0");
        append(log, b"1");
        log.roll().unwrap();
        append(log, b"2");
        thread::scope(|scope| {
            scope.spawn(|| {
                log.truncate_to(Offset::new(1)).unwrap();
                append(log, b"1 again");
            });
            scope.spawn(|| log.commit_all().unwrap());
            scope.spawn(|| tasks.run_due());
            scope.spawn(|| log.flush(false).unwrap());
        });
        check_bounds(log);
        log.flush(false).unwrap();
        assert_eq!(log.recovery_point(), log.log_end_offset());
    });
}

#[test]
fn the_recovery_point_never_passes_the_log_end_during_a_truncation() {
    explore(|| {
        let Fixture { log, .. } = &Fixture::new();
        append(log, b"0");
        append(log, b"1");
        thread::scope(|scope| {
            scope.spawn(|| log.flush(false).unwrap());
            scope.spawn(|| log.truncate_to(Offset::new(1)).unwrap());
        });
        check_bounds(log);
        assert!(log.recovery_point() <= Offset::new(1));
    });
}
