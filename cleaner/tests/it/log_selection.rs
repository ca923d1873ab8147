//! Log selection, the cleanable range and the cleaner checkpoint.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use alluvium_cleaner::Outcome;
use alluvium_log_manager::ManagerError;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::hosting::CompactionGuard;
use alluvium_log_manager::lifecycle::CleaningGate;
use alluvium_record_format::Offset;
use alluvium_segment::{IoCall, IoVerdict};

use crate::broker::{Broker, append, append_and_roll, bases, compacted, t, values};
use crate::log_moves::move_away;
use crate::support::NOW;

#[test]
fn the_filthiest_log_is_cleaned_first() {
    let broker = Broker::new(1);
    broker.dirty(0, 4);
    while !broker.cleaner.tick().is_idle() {}
    // Now a part of log 0 is clean, and log 1 is all dirty.
    broker.dirty(0, 1);
    broker.dirty(1, 2);
    assert_eq!(broker.cleaner.tick().partition, Some(t(1)));
    assert_eq!(broker.cleaner.tick().partition, Some(t(0)));
    assert!(broker.cleaner.tick().is_idle());
}

#[test]
fn the_checkpoint_moves_to_the_active_segment_and_is_found_after_a_restart() {
    let (broker, log) = Broker::with_dirty_log(3);
    let round = broker.cleaner.tick();
    assert_eq!(round.report().unwrap().next_dirty_offset, Offset::new(3));
    assert_eq!(broker.checkpoint(1, &t(0)), Some(3));
    assert_eq!(bases(&log), [0, 3]);
    assert_eq!(values(&log)[&b"k"[..]], b"2");
    drop(log);

    let broker = broker.restart();
    assert!(broker.cleaner.tick().is_idle());
    let log = broker.logs.log(&t(0)).unwrap();
    assert_eq!(values(&log)[&b"k"[..]], b"2");
    assert_eq!(log.log_end_offset(), Offset::new(3));
}

#[test]
fn a_log_is_left_alone_until_it_is_dirty_enough() {
    let broker = Broker::with(1, compacted().min_cleanable_dirty_ratio(0.5));
    let log = broker.dirty(0, 4);
    assert!(!broker.cleaner.tick().is_idle());
    // One clean and one dirty record give a ratio of exactly 0.5, which is not enough.
    append_and_roll(&log, &[("k", Some("9"))]);
    assert!(broker.cleaner.tick().is_idle());
    append_and_roll(&log, &[("k", Some("9"))]);
    assert!(!broker.cleaner.tick().is_idle());
}

#[test]
fn the_minimum_lag_protects_recent_records() {
    let broker = Broker::with(1, compacted().min_compaction_lag_ms(NOW.unsigned_abs()));
    // The records have timestamp 1000.
    broker.dirty(0, 2);
    assert!(broker.cleaner.tick().is_idle());
    broker.clock.advance_ms(1000);
    assert!(!broker.cleaner.tick().is_idle());
}

#[test]
fn records_beyond_the_longest_lag_are_cleaned_however_little_they_are() {
    let lag = NOW.unsigned_abs() - 1000;
    let lagging = compacted().min_cleanable_dirty_ratio(1.0).max_compaction_lag_ms(lag);
    let broker = Broker::with(1, lagging);
    broker.dirty(0, 2);
    assert!(broker.cleaner.tick().is_idle());
    broker.clock.advance_ms(1);
    assert!(!broker.cleaner.tick().is_idle());
    assert_eq!(broker.cleaner.stats().max_compaction_delay_ms, 1);
}

#[test]
fn logs_that_are_not_compacted_are_never_cleaned() {
    let broker = Broker::with(1, compacted().cleanup_policy(CleanupPolicy::DELETE));
    broker.dirty(0, 3);
    assert!(broker.cleaner.tick().is_idle());
}

#[test]
fn the_cleaner_runs_the_retention_of_compacted_logs() {
    let both = CleanupPolicy::COMPACT_AND_DELETE;
    let broker = Broker::with(1, compacted().cleanup_policy(both).retention_ms(Some(1)));
    let log = broker.dirty(0, 3);
    let round = broker.cleaner.tick();
    assert!(!round.is_idle());
    assert_eq!(round.segments_deleted, 1); // the three segments were merged first
    assert_eq!(bases(&log), [3]);
    assert_eq!(log.log_start_offset(), Offset::new(3));
}

#[test]
fn a_cleaner_that_does_not_work_leaves_retention_to_the_log_manager() {
    let both = CleanupPolicy::COMPACT_AND_DELETE;
    let broker = Broker::with(1, compacted().cleanup_policy(both).retention_ms(Some(1)));
    let log = broker.dirty(0, 3);
    broker.clock.advance_ms(3_600_000);
    broker.logs.tick();
    assert_eq!(bases(&log), [3]);
}

/// The segment that contains the high watermark is not cleanable.
#[test]
fn an_uncommitted_record_replaces_nothing() {
    let (broker, log) = Broker::with_dirty_log(1);
    append(&log, &[("k", Some("1")), ("x", Some("1"))]);
    log.update_high_watermark(Offset::new(2)).unwrap();
    log.roll().unwrap();
    assert_eq!(log.high_watermark(), Offset::new(2));
    broker.cleaner.tick();
    assert_eq!(bases(&log), [0, 1, 3]);
    assert_eq!(broker.checkpoint(1, &t(0)), Some(1));
}

/// `DeleteRecords` can move the log start offset into the active segment.
#[test]
fn a_log_start_in_the_active_segment_leaves_nothing_to_clean() {
    let both = CleanupPolicy::COMPACT_AND_DELETE;
    let broker = Broker::with(1, compacted().cleanup_policy(both));
    let log = broker.dirty(0, 2);
    append(&log, &[("k", Some("2"))]);
    append(&log, &[("k", Some("3"))]);
    log.delete_records(Some(Offset::new(3))).unwrap();
    for _ in 0..3 {
        assert!(matches!(broker.cleaner.tick().outcome, Outcome::Idle));
    }
    assert!(broker.cleaner.uncleanable().is_empty());
}

/// A checkpoint past the last sealed segment is valid and must not be reset.
#[test]
fn a_checkpoint_in_the_active_segment_leaves_nothing_to_clean() {
    let (broker, log) = Broker::with_dirty_log(2);
    // The records are old, so a maximum lag would roll the segment.
    log.alter_config([("max.compaction.lag.ms", Some(&*i64::MAX.to_string()))]).unwrap();
    append(&log, &[("k", Some("2"))]);
    append(&log, &[("k", Some("3"))]);
    drop(log);
    broker.write_checkpoint(&[(t(0), 3)]);
    let broker = broker.restart();
    for _ in 0..3 {
        assert!(broker.cleaner.tick().is_idle());
    }
    assert_eq!(broker.checkpoint(1, &t(0)), Some(3));
}

#[test]
fn a_checkpoint_outside_of_the_log_starts_again_at_its_start() {
    let broker = Broker::new(1);
    broker.dirty(0, 2);
    broker.write_checkpoint(&[(t(0), 77), (t(9), 5)]);
    let broker = broker.restart();
    let round = broker.cleaner.tick();
    assert_eq!(round.report().unwrap().next_dirty_offset, Offset::new(2));
    assert_eq!(broker.checkpoint(1, &t(0)), Some(2));
    // There is no such log.
    assert_eq!(broker.checkpoint(1, &t(9)), None);
}

#[test]
fn a_malformed_checkpoint_is_ignored() {
    let (broker, log) = Broker::with_dirty_log(2);
    let path = log.dir().path().parent().unwrap().join("cleaner-offset-checkpoint");
    drop(log);
    std::fs::write(path, "7\nwhat").unwrap();
    let broker = broker.restart();
    assert!(!broker.cleaner.tick().is_idle());
    assert_eq!(broker.checkpoint(1, &t(0)), Some(2));
}

#[test]
fn a_paused_log_waits_until_it_is_resumed() {
    let broker = Broker::new(1);
    broker.dirty(0, 2);
    broker.gate.pause(&t(0));
    broker.gate.abort_and_pause(&t(0));
    assert!(broker.cleaner.tick().is_idle());
    broker.gate.resume(&t(0));
    assert!(broker.cleaner.tick().is_idle());
    broker.gate.resume(&t(0));
    assert!(!broker.cleaner.tick().is_idle());
}

#[test]
fn a_truncation_lowers_the_checkpoint_to_the_base_of_the_active_segment() {
    let (broker, log) = Broker::with_dirty_log(3);
    for offset in 3..6 {
        assert_eq!(log.log_end_offset(), Offset::new(offset));
        append(&log, &[("k", Some("old"))]);
    }
    log.roll().unwrap();
    broker.cleaner.tick();
    assert_eq!(broker.checkpoint(1, &t(0)), Some(6));
    broker.logs.truncate_to(&t(0), Offset::new(5)).unwrap();
    // The merged segment is now the active segment.
    assert_eq!(log.segments().last().unwrap().0, Offset::new(0));
    assert_eq!(broker.checkpoint(1, &t(0)), Some(0));
    append_and_roll(&log, &[("k", Some("new"))]);
    assert!(!broker.cleaner.tick().is_idle());
    assert_eq!(values(&log)[&b"k"[..]], b"new");
}

/// In the opposite order, a crash in between would make new records below the old checkpoint count
/// as clean.
#[test]
fn the_checkpoint_is_lowered_before_truncating() {
    let (broker, log) = Broker::with_dirty_log(3);
    broker.cleaner.tick();
    assert_eq!(broker.checkpoint(1, &t(0)), Some(3));
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&calls);
    broker.faults.set(move |call| {
        match call {
            IoCall::Rename { to, .. } if to.ends_with("cleaner-offset-checkpoint") => {
                seen.lock().unwrap().push("lowered");
            }
            IoCall::SyncDir { path, .. } if path.ends_with("d1") => {
                seen.lock().unwrap().push("durable");
            }
            IoCall::SetLen { path, .. } | IoCall::Rename { from: path, .. }
                if path.extension().is_some_and(|it| it == "log") =>
            {
                seen.lock().unwrap().push("cut");
            }
            _ => {}
        }
        IoVerdict::Proceed
    });
    broker.logs.truncate_to(&t(0), Offset::new(1)).unwrap();
    assert_eq!(log.log_end_offset(), Offset::new(1));
    let calls = calls.lock().unwrap();
    let place = |wanted: &str| calls.iter().position(|call| *call == wanted).unwrap();
    assert!(calls.starts_with(&["lowered", "durable"]), "{calls:?}");
    assert!(place("durable") < place("cut"), "{calls:?}");
}

#[test]
fn truncation_fails_if_the_checkpoint_cannot_be_lowered() {
    let (broker, log) = Broker::with_dirty_log(3);
    broker.cleaner.tick();
    broker.faults.set(|call| match call {
        IoCall::Rename { to, .. } if to.ends_with("cleaner-offset-checkpoint") => {
            IoVerdict::Fail(std::io::Error::from(std::io::ErrorKind::Other))
        }
        _ => IoVerdict::Proceed,
    });
    let refused = broker.logs.truncate_to(&t(0), Offset::new(1)).unwrap_err();
    assert!(matches!(refused, ManagerError::Offline { .. }), "{refused:?}");
    assert_eq!(broker.logs.offline_dirs().len(), 1);
    broker.faults.clear();
    drop(log);
    let broker = broker.restart();
    assert_eq!(broker.logs.log(&t(0)).unwrap().log_end_offset(), Offset::new(3));
    assert_eq!(broker.checkpoint(1, &t(0)), Some(3));
}

#[test]
fn a_rejected_truncation_keeps_the_checkpoint() {
    let broker = Broker::new(1);
    broker.dirty(0, 2);
    broker.cleaner.tick();
    broker.logs.truncate_to(&t(0), Offset::new(-1)).unwrap_err();
    let (end, start) = (Offset::new(1), Some(Offset::new(2)));
    broker.logs.truncate_fully_and_start_at(&t(0), end, start).unwrap_err();
    assert_eq!(broker.checkpoint(1, &t(0)), Some(2));
}

#[test]
fn a_deleted_log_is_forgotten() {
    let broker = Broker::new(1);
    broker.dirty(0, 2);
    broker.cleaner.tick();
    assert_eq!(broker.checkpoint(1, &t(0)), Some(2));
    broker.logs.delete(&t(0)).unwrap();
    assert_eq!(broker.checkpoint(1, &t(0)), None);
    assert!(broker.cleaner.tick().is_idle());
}

#[test]
fn a_log_that_moves_to_another_disk_takes_its_checkpoint_along() {
    let broker = Broker::new(2);
    let log = broker.dirty(0, 2);
    broker.cleaner.tick();
    let home = broker.logs.dir_of(&t(0)).unwrap();
    let from = if home.ends_with("d1") { 1 } else { 2 };
    assert_eq!(broker.checkpoint(from, &t(0)), Some(2));

    let moved = move_away(&broker.logs, &log);
    append_and_roll(&moved, &[("k", Some("2"))]);
    assert!(!broker.cleaner.tick().is_idle());
    assert_eq!(broker.checkpoint(3 - from, &t(0)), Some(3));
    broker.dirty(1, 1);
    broker.cleaner.tick();
    broker.cleaner.tick();
    assert_eq!(broker.checkpoint(from, &t(0)), None);
}

/// Counts how often the cleaner computes a dirty range.
#[derive(Debug, Default)]
struct Inspections(AtomicUsize);

impl CompactionGuard for Inspections {
    fn compactable_below(&self, _first_dirty: Offset) -> Offset {
        self.0.fetch_add(1, Ordering::Relaxed);
        Offset::MAX
    }

    fn may_remove_tombstones(&self, _last_offset: Offset, _bytes: u64) -> bool {
        true
    }
}

#[test]
fn many_due_logs_share_their_inspections_and_keep_their_order() {
    let (broker, inspections) = (Broker::new(1), Arc::<Inspections>::default());
    for number in 0..64 {
        broker
            .dirty(number, 1)
            .hosting()
            .set_compaction_guard(Arc::<Inspections>::downgrade(&inspections));
    }
    for number in 0..64 {
        assert_eq!(broker.cleaner.tick().partition, Some(t(number)));
    }
    // Each log is inspected once more after it is claimed.
    assert_eq!(inspections.0.load(Ordering::Relaxed), 64 * (16 + 1));
    assert!(broker.cleaner.tick().is_idle());
}

#[test]
fn a_shared_inspection_expires_with_time_or_a_pause() {
    let expire: [fn(&Broker); 2] =
        [|it| it.clock.advance_ms(15_000), |it| drop(it.cleaner.pause_threads())];
    for expire in expire {
        let broker = Broker::new(1);
        for number in 0..33 {
            broker.dirty(number, usize::from(number >= 30));
        }
        assert_eq!(broker.cleaner.tick().partition, Some(t(30)));
        broker.dirty(0, 1);
        assert_eq!(broker.cleaner.tick().partition, Some(t(31)));
        expire(&broker);
        assert_eq!(broker.cleaner.tick().partition, Some(t(0)));
    }
}
