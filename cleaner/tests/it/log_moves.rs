//! Compaction of logs that move between log directories.

use std::fs;
use std::io;
use std::path::PathBuf;

use alluvium_cleaner::Outcome;
use alluvium_log_manager::{Isolation, Log, LogManager};
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_segment::{IoCall, IoVerdict};

use crate::broker::{Broker, append_and_roll, compacted, t, values};
use crate::faults::corrupt;

/// Replicates the log to its future replica up to `end`.
pub(crate) fn copy_to(log: &Log, copy: &Log, end: Offset) {
    while copy.log_end_offset() < end {
        let fetched = log.read(copy.log_end_offset(), 1, Isolation::LogEnd, true).unwrap();
        let mut bytes = Vec::new();
        fetched.slice.unwrap().read_to(&mut bytes).unwrap();
        copy.append_as_follower(&bytes, LeaderEpoch::new(0)).unwrap();
    }
}

/// Writes a value for `k`, a tombstone for `k`, and another key.
pub(crate) fn deleted_key(broker: &Broker) -> Log {
    let log = broker.dirty(0, 1);
    append_and_roll(&log, &[("k", None)]);
    append_and_roll(&log, &[("other", Some("x"))]);
    assert!(!values(&log).contains_key(&b"k"[..]));
    log
}

/// Alternates appends and compaction several times.
fn clean_often(broker: &Broker, log: &Log) {
    for _ in 0..4 {
        append_and_roll(log, &[("other", Some("y"))]);
        broker.clock.advance_ms(1000);
        broker.cleaner.tick();
    }
}

/// If the source were compacted during a move, uncompacted records in the future replica would
/// count as clean. The tombstone would expire and the old value reappear. This must not happen even
/// if the move spans a restart.
#[test]
fn a_deleted_key_does_not_come_back_when_a_cleaning_is_due_during_a_move() {
    for copied_before in 0..=3 {
        for is_restarted in [false, true] {
            let case = format!("{copied_before} copied before, restarted: {is_restarted}");
            let mut broker = Broker::new(2);
            let mut log = deleted_key(&broker);
            let to = other_dir(&broker.logs);
            let mut copy = broker.logs.create_future(&t(0), &to).unwrap();
            copy_to(&log, &copy, Offset::new(copied_before));
            if is_restarted {
                drop((log, copy));
                broker = broker.restart();
                log = broker.logs.log(&t(0)).unwrap();
                copy = broker.logs.create_future(&t(0), &to).unwrap();
            }
            clean_often(&broker, &log);
            assert!(broker.cleaner.tick().is_idle(), "{case}");
            copy_to(&log, &copy, log.log_end_offset());
            let moved = broker.logs.promote_future(&t(0)).unwrap();
            clean_often(&broker, &moved);
            assert!(!values(&moved).contains_key(&b"k"[..]), "{case}");
            assert_eq!(values(&moved)[&b"other"[..]], b"y", "{case}");
            assert!(moved.segments().len() < 4, "cleaned again: {case}");
        }
    }
}

/// Moves a log to the other disk.
pub(crate) fn move_away(logs: &LogManager, log: &Log) -> Log {
    let copy = logs.create_future(&t(0), other_dir(logs)).unwrap();
    copy.truncate_fully_and_start_at(log.log_end_offset(), None).unwrap();
    logs.promote_future(&t(0)).unwrap()
}

/// Returns a log directory that does not contain `t-0`.
pub(crate) fn other_dir(logs: &LogManager) -> PathBuf {
    let home = logs.dir_of(&t(0)).unwrap();
    logs.live_dirs().into_iter().find(|dir| *dir != home).unwrap()
}

/// An I/O error belongs to the directory that was read, not the partition's current one.
#[test]
fn a_disk_that_fails_while_a_log_leaves_it_goes_offline_and_not_the_other_one() {
    let broker = Broker::with(2, compacted().max_compaction_lag_ms(1));
    let log = broker.dirty(0, 2);
    let home = broker.logs.dir_of(&t(0)).unwrap();
    let old = log.dir().path();
    broker.faults.set(move |call| match call {
        IoCall::Read { path, .. } if path.starts_with(&old) => {
            IoVerdict::Fail(io::Error::other("bad sector"))
        }
        _ => IoVerdict::Proceed,
    });
    let logs = broker.logs.clone();
    broker.faults.before_failure(move || drop(move_away(&logs, &log)));
    broker.cleaner.tick();
    let offline: Vec<_> = broker.logs.offline_dirs().into_iter().map(|(dir, _)| dir).collect();
    assert_eq!(offline, [home]);
    assert!(broker.logs.log(&t(0)).is_ok());
    assert!(broker.cleaner.uncleanable().is_empty());
}

#[test]
fn an_uncleanable_log_is_reported_in_its_new_directory() {
    let broker = Broker::new(2);
    let log = broker.dirty(0, 2);
    corrupt(&log);
    assert!(matches!(broker.cleaner.tick().outcome, Outcome::Failed(_)));
    let before = broker.cleaner.uncleanable()[0].dir.clone();
    assert_eq!(before, broker.logs.dir_of(&t(0)).unwrap());
    move_away(&broker.logs, &log);
    let after = broker.cleaner.uncleanable()[0].dir.clone();
    assert_ne!(before, after);
    assert_eq!(after, broker.logs.dir_of(&t(0)).unwrap());
}

/// An abandoned future replica pauses compaction until it is deleted.
#[test]
fn a_log_is_cleaned_again_once_its_copy_is_given_up_or_removed_while_the_broker_is_down() {
    for is_by_hand in [false, true] {
        let broker = Broker::new(2);
        let log = broker.dirty(0, 2);
        let to = other_dir(&broker.logs);
        let copy = broker.logs.create_future(&t(0), to).unwrap().dir().path();
        drop(log);
        // The move is not resumed after the restart.
        let mut broker = broker.restart();
        assert!(broker.cleaner.tick().is_idle());
        if is_by_hand {
            broker = broker.restart_after(|| fs::remove_dir_all(&copy).unwrap());
        } else {
            assert!(broker.logs.delete_future(&t(0)).unwrap());
        }
        assert!(matches!(broker.cleaner.tick().outcome, Outcome::Cleaned(_)));
    }
}
